//! Binding of IN with a list of values, which decides the types that they are compared in.

use std::sync::Arc;

use isochrone_catalog::routines::Routine;
use isochrone_syntax::ast;
use isochrone_types::{Datum, Error, Packed, Type};
use rustc_hash::FxHashSet;

use super::Binder;
use super::collation::Need;
use super::operators::comparable;
use crate::expr::{Expr, HashedList, Kind};
use crate::scalar::collated::sort_key;

/// Constant IN lists longer than this are hashed.
const LIST_HASHED_FROM: usize = 8;

/// As in `=`, another number is compared with a `real` in double precision.
fn needs_double(left: Type, list: Type) -> bool {
    list == Type::Float4 && !matches!(left, Type::Float4 | Type::Unknown)
}

/// Is its `=` true for values that differ, such as two boxes of one area?
fn has_loose_equality(ty: Type) -> bool {
    matches!(ty, Type::Packed(Packed::Box | Packed::Circle | Packed::Line | Packed::Lseg | Packed::Path))
}

fn types_of<'e>(x: &'e Expr, items: &'e [Expr]) -> impl Iterator<Item = Type> {
    [x].into_iter().chain(items).map(|operand| operand.ty)
}

/// Could one type for the whole list give another result than a type for each comparison?
fn has_mixed_types(x: &Expr, items: &[Expr]) -> bool {
    let is_lossy = |ty| matches!(ty, Type::Float4 | Type::Name | Type::InternalChar);
    let differ = |a: Type, b: Type| !comparable(a, b) || a != b && (is_lossy(a) || is_lossy(b));
    items.iter().any(|item| match x.ty {
        // A literal on the left gets a type in each comparison, and a parameter only one.
        Type::Unknown => matches!(x.kind, Kind::Const(_)) && differ(item.ty, items[0].ty),
        ty => item.ty != Type::Unknown && differ(item.ty, ty),
    })
}

impl Binder<'_> {
    pub(super) fn in_list(
        &mut self,
        expr: &ast::Expr,
        list: &[ast::Expr],
        negated: bool,
    ) -> Result<Expr, Error> {
        let x = self.expr(expr)?;
        let items = self.exprs(list)?;
        if let Some(value) = self.defined_in_list(expr, &x, &items, negated)? {
            return Ok(value);
        }
        self.note_operator(expr.span.end, "=", Some(x.ty), items.iter().map(|item| item.ty));
        if x.ty.is_row() || list.len() == 1 {
            return self.among(x, items, negated);
        }
        let is_split = has_mixed_types(&x, &items) && items.iter().any(|item| self.has_own_column(item));
        let ty = match self.earlier_list_type(&x, &items, is_split) {
            Some(ty) => ty,
            None if !is_split => return self.among(x, items, negated),
            None => match self.split_list(&x, &items) {
                // Released versions accept a literal that fits only the common type (ADR 67).
                Err(e) if types_of(&x, &items).any(|ty| ty == Type::Unknown) => {
                    self.list_type(&x, &items).ok_or(e)?.base()
                }
                any => return Ok(any?.negated(negated)),
            },
        };
        // A stored definition gets these conversions as casts, with which both rules agree.
        let mut convert = |(written, operand): (&ast::Expr, Expr)| {
            if !operand.ty.same_base(ty) {
                self.note_list_type(written.span, ty);
            }
            self.coerce(operand, ty)
        };
        let x = convert((expr, x))?;
        let items = list.iter().zip(items).map(convert).collect::<Result<_, _>>()?;
        self.among(x, items, negated)
    }

    /// Does it read a column of this query level?
    fn has_own_column(&self, item: &Expr) -> bool {
        let is_outer = |col| {
            let mut scopes = self.scopes.iter().rev();
            scopes.position(|scope| scope.entries.iter().any(|e| e.col == col)).is_some_and(|up| up > 0)
        };
        item.any(&|e| matches!(e.kind, Kind::Col(col) if !is_outer(col)))
    }

    /// PostgreSQL's rule: each item with such a column has its own `=`, and only the others get a common type.
    fn split_list(&mut self, x: &Expr, items: &[Expr]) -> Result<Expr, Error> {
        let (with_columns, others): (Vec<_>, Vec<_>) =
            items.iter().cloned().partition(|item| self.has_own_column(item));
        let each = with_columns.into_iter().map(|item| self.operator("=", x.clone(), item));
        let mut any = each.collect::<Result<Vec<_>, _>>()?;
        if !others.is_empty() {
            match self.among(x.clone(), others, false)? {
                Expr { kind: Kind::Or(more), .. } => any.extend(more),
                one => any.insert(0, one),
            }
        }
        Ok(Expr::new(Kind::Or(any), Type::Bool))
    }

    /// Earlier releases converted all operands to one type, and indexes store the results. This is that type,
    /// if the text at hand follows their rule and today's could give another result.
    fn earlier_list_type(&self, x: &Expr, items: &[Expr], is_split: bool) -> Option<Type> {
        if !self.keeps_earlier_lists()
            || types_of(x, items).all(|ty| ty.is_integer() || matches!(ty, Type::Numeric(_)))
        {
            return None;
        }
        self.list_type(x, items).map(Type::base).filter(|ty| is_split || needs_double(x.ty, *ty))
    }

    fn keeps_earlier_lists(&self) -> bool {
        self.is_earlier_text() && !self.views.system
            || self.matches_earlier_index && self.stored.is_none()
            || self.routine_at_hand().is_some_and(Routine::keeps_earlier_results)
    }

    /// The common type of all operands, if they have one.
    fn list_type(&self, x: &Expr, items: &[Expr]) -> Option<Type> {
        let fits = |item: &Expr| item.ty == x.ty || self.common_type(&[x.ty, item.ty], "IN").is_ok();
        if x.ty.is_row() || !items.iter().all(fits) {
            return None;
        }
        self.common_type(&Vec::from_iter(types_of(x, items)), "IN").ok()
    }

    fn among(&mut self, x: Expr, mut items: Vec<Expr>, negated: bool) -> Result<Expr, Error> {
        let Some(mut ty) = self.list_type(&x, &items) else {
            // Here, unlike in `=`, rows that are cast to a composite type still compare field by field.
            let each = items.into_iter().map(|item| match (&x.kind, &item.kind) {
                (Kind::Call(f, l), Kind::Call(g, r))
                    if [f.name(), g.name()] == [super::COMPOSITE_VALUE; 2] =>
                {
                    self.under(self.composite_collation(x.ty), |b| b.row_comparison(&l[1..], "=", &r[1..]))
                }
                _ => self.operator("=", x.clone(), item),
            });
            return Ok(Expr::new(Kind::Or(each.collect::<Result<_, _>>()?), Type::Bool).negated(negated));
        };
        if items.len() == 1 && items[0].ty != Type::Unknown {
            let item = items.into_iter().next().expect("there is one");
            return Ok(self.operator("=", x, item)?.negated(negated));
        }
        if has_loose_equality(ty) && !self.keeps_earlier_lists() {
            let x = self.coerce(x, ty)?;
            let each = items.into_iter().map(|item| {
                let item = self.coerce(item, ty)?;
                self.operator("=", x.clone(), item)
            });
            return Ok(Expr::new(Kind::Or(each.collect::<Result<_, _>>()?), Type::Bool).negated(negated));
        }
        if needs_double(x.ty, ty) {
            items = items.into_iter().map(|item| self.coerce(item, ty)).collect::<Result<_, _>>()?;
            ty = Type::Float8;
        }
        let same = |e: &Expr| comparable(e.ty, ty) && ty.is_integer();
        let x = if same(&x) { x } else { self.coerce(x, ty)? };
        let order = self.operand_order(ty, Need::Equality)?;
        let x = sort_key(x, order.as_ref());
        let mut coerced = Vec::with_capacity(items.len());
        for i in items {
            let i = if same(&i) { i } else { self.coerce(i, ty)? };
            coerced.push(sort_key(i, order.as_ref()));
        }
        if self.folds
            && coerced.len() > LIST_HASHED_FROM
            && coerced.iter().all(|i| matches!(i.kind, Kind::Const(_)))
        {
            let mut hashed = HashedList { values: FxHashSet::default(), has_null: false };
            for i in coerced {
                match i.kind {
                    Kind::Const(Datum::Null) => hashed.has_null = true,
                    Kind::Const(d) => {
                        hashed.values.insert(d);
                    }
                    _ => {}
                }
            }
            return Ok(Expr::new(Kind::InSet(Box::new(x), Arc::new(hashed)), Type::Bool).negated(negated));
        }
        Ok(Expr::new(Kind::InList(Box::new(x), coerced), Type::Bool).negated(negated))
    }
}
