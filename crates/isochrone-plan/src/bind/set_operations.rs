//! Binding of UNION, INTERSECT and EXCEPT. Each column gets the common type of its arms (42804 if there is none).

use std::collections::BTreeSet;

use isochrone_syntax::ast;
use isochrone_types::{Error, Type};

use super::collation::Need;
use super::derivation::common;
use super::{Binder, BoundQuery};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{OutCol, Rel, SetOpKind};
use crate::scalar::collated::{Collated, keyed};

impl Binder<'_> {
    /// Set operations in a row, from the left. Those of one kind become a tree as shallow as can be.
    pub(super) fn set_operations(&mut self, top: &ast::Query) -> Result<BoundQuery, Error> {
        let (mut steps, mut at) = (Vec::new(), top);
        while let ast::QueryBody::SetOperation { op, all, left, right } = &at.body
            && (steps.is_empty() || at.is_bare())
        {
            let op = match op {
                ast::SetOperator::Union => SetOpKind::Union,
                ast::SetOperator::Intersect => SetOpKind::Intersect,
                ast::SetOperator::Except => SetOpKind::Except,
            };
            steps.push((op, *all, right.as_ref()));
            at = left;
        }
        let mut bound = self.query(at, true)?;
        while let Some((op, all, right)) = steps.pop() {
            let mut arms = vec![bound, self.query(right, true)?];
            while op != SetOpKind::Except
                && let Some((_, _, next)) = steps.pop_if(|(o, a, _)| *o == op && *a == all)
            {
                arms.push(self.query(next, true)?);
            }
            bound = self.set_operation(op, all, arms)?;
        }
        Ok(bound)
    }

    /// One operation over all arms, in pairs, in pairs of pairs and so on.
    pub(super) fn set_operation(
        &mut self,
        op: SetOpKind,
        all: bool,
        arms: Vec<BoundQuery>,
    ) -> Result<BoundQuery, Error> {
        let name = match op {
            SetOpKind::Union => "UNION",
            SetOpKind::Intersect => "INTERSECT",
            SetOpKind::Except => "EXCEPT",
        };
        let names: Vec<String> = arms[0].out.iter().map(|o| o.name.clone()).collect();
        // Types are settled from the left: each arm has those of all before it, and then the last ones.
        let mut types: Vec<Type> = arms[0].out.iter().map(|o| o.ty).collect();
        let mut settled = Vec::with_capacity(arms.len());
        for arm in &arms[1..] {
            if arm.out.len() != types.len() {
                return Err(Error::syntax(format!("each {name} query must have the same number of columns")));
            }
            for (t, o) in types.iter_mut().zip(&arm.out) {
                *t = self.common_type(&[*t, o.ty], name)?;
            }
            settled.push(types.clone());
        }
        if !all || op != SetOpKind::Union {
            types.iter().copied().try_for_each(super::query::check_comparable)?;
        }
        let domains = Vec::from_iter((0..types.len()).map(|n| {
            let of = |arm: &BoundQuery| self.domains.get(&arm.out[n].col).copied();
            of(&arms[0]).filter(|first| arms.iter().all(|arm| of(arm) == Some(*first)))
        }));
        let collations =
            Vec::from_iter((0..types.len()).map(|n| {
                arms.iter().map(|arm| self.collations.of_output(arm.out[n].col)).fold(None, common)
            }));
        let mut orders = Vec::new();
        for (collation, ty) in collations.iter().zip(&types).filter(|_| !all || op != SetOpKind::Union) {
            self.check_conflict(collation.as_ref())?;
            orders.push(self.order(collation.as_ref(), *ty, Need::Equality)?);
        }
        let mut sides = Vec::with_capacity(arms.len());
        for (i, arm) in arms.into_iter().enumerate() {
            let first = &settled[i.saturating_sub(1)];
            let (rel, cols) = self.cast_columns(arm, first)?;
            let out = names.iter().zip(cols).zip(first);
            let out = out.map(|((name, col), ty)| OutCol { name: name.clone(), col, ty: *ty }).collect();
            let (rel, mut cols) = self.cast_columns(BoundQuery { rel, out }, &types)?;
            let rel =
                self.with_collated_columns(rel, &mut cols, &orders, |value, order, _| keyed(value, order));
            sides.push((rel, cols));
        }
        while sides.len() > 1 {
            let last = sides.len() == 2;
            let mut pairs = Vec::with_capacity(sides.len().div_ceil(2));
            let mut rest = sides.into_iter();
            while let Some((left, left_cols)) = rest.next() {
                let Some((right, right_cols)) = rest.next() else {
                    pairs.push((left, left_cols));
                    break;
                };
                let ty =
                    |at: usize| if let Some(Some(_)) = orders.get(at) { Type::Record } else { types[at] };
                let cols = Vec::from_iter((0..names.len()).map(|at| self.new_col(&names[at], ty(at))));
                let (left, right) = (Box::new(left), Box::new(right));
                // The last UNION finds what others leave twice.
                let all = all || op == SetOpKind::Union && !last;
                let rel = Rel::SetOp { op, all, left, left_cols, right, right_cols, cols: cols.clone() };
                pairs.push((rel, cols));
            }
            sides = pairs;
        }
        let (rel, mut cols) = sides.pop().ok_or_else(|| Error::internal("a set operation has arms"))?;
        let rel = self
            .with_collated_columns(rel, &mut cols, &orders, |e, _, at| Collated::Unkeyed.of(e, types[at]));
        self.domains.extend(cols.iter().zip(domains).filter_map(|(col, domain)| Some((*col, domain?))));
        cols.iter().zip(collations).for_each(|(col, collation)| self.collations.set_column(*col, collation));
        let out = names.into_iter().zip(cols).zip(types);
        Ok(BoundQuery { rel, out: out.map(|((name, col), ty)| OutCol { name, col, ty }).collect() })
    }

    /// Gives a query's columns these types.
    pub(crate) fn cast_columns(&mut self, q: BoundQuery, types: &[Type]) -> Result<(Rel, Vec<ColId>), Error> {
        let mut rel = q.rel;
        if q.out.iter().zip(types).all(|(o, t)| o.ty == *t) {
            return Ok((rel, q.out.iter().map(|o| o.col).collect()));
        }
        // Literals of VALUES and of select lists are converted where they stand, now that their type is known.
        let mut exprs = Vec::new();
        let mut cols = Vec::new();
        for (o, ty) in q.out.iter().zip(types) {
            if o.ty == *ty {
                exprs.push((o.col, Expr::col(o.col, o.ty)));
                cols.push(o.col);
                continue;
            }
            if o.ty == Type::Unknown {
                self.retype(&mut rel, o.col, *ty)?;
                exprs.push((o.col, Expr::col(o.col, *ty)));
                cols.push(o.col);
                continue;
            }
            let e = self.coerce(Expr::col(o.col, o.ty), *ty)?;
            let col = self.new_col(&o.name, *ty);
            self.collations.set_column(col, self.collations.implied(&e));
            exprs.push((col, e));
            cols.push(col);
        }
        let mut seen = BTreeSet::new();
        exprs.retain(|(c, _)| seen.insert(*c));
        Ok((Rel::Project { input: Box::new(rel), exprs }, cols))
    }

    /// Gives an `unknown` column a type, where it is made.
    pub(crate) fn retype(&mut self, rel: &mut Rel, col: ColId, ty: Type) -> Result<(), Error> {
        self.cols[col as usize].ty = ty;
        match rel {
            Rel::Project { input, exprs } => {
                for (c, e) in exprs.iter_mut().filter(|(c, _)| *c == col) {
                    if let Kind::Col(inner) = e.kind
                        && inner == *c
                    {
                        e.ty = ty;
                        return self.retype(input, col, ty);
                    }
                    let taken = std::mem::replace(e, Expr::bool(false));
                    *e = self.coerce(taken, ty)?;
                }
                Ok(())
            }
            Rel::Values { cols, rows } => {
                if let Some(i) = cols.iter().position(|c| *c == col) {
                    for r in rows {
                        let taken = std::mem::replace(&mut r[i], Expr::bool(false));
                        r[i] = self.coerce(taken, ty)?;
                    }
                }
                Ok(())
            }
            other => {
                let mut result = Ok(());
                other.inputs_mut(&mut |r| {
                    if result.is_ok() {
                        result = self.retype(r, col, ty);
                    }
                });
                other.exprs_mut(&mut |e| {
                    e.rewrite(&mut |e| {
                        if matches!(e.kind, Kind::Col(c) if c == col) {
                            e.ty = ty;
                        }
                    })
                });
                result
            }
        }
    }
}
