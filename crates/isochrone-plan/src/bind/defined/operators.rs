//! Users' operators. They compete with the built-in ones by the rules for functions
//! ([`crate::bind::overloads`]).
//!
//! LIKE, BETWEEN and IN with a list find them too. A definition stores these forms as the operators that they
//! stand for, so that each has a place for its binding.

use std::sync::Arc;

use isochrone_catalog::bound::Binding;
use isochrone_catalog::builtin;
use isochrone_catalog::objects::{Definition, SchemaObject};
use isochrone_catalog::routines::Routine;
use isochrone_catalog::schemas::SYSTEM;
use isochrone_syntax::ast::{self, Meaning, ObjectKind};
use isochrone_syntax::compile;
use isochrone_syntax::name::Name;
use isochrone_types::{Category, Error, SqlState, Type, resolve_operator};

use super::equality::repeated;
use crate::bind::Binder;
use crate::bind::overloads::{Argument, Candidate, Fit, best};
use crate::bind::resolution::{agree, wanted_by};
use crate::bind::rows::constructed;
use crate::expr::{Expr, Kind, QuantOp};

/// The built-in operators that can take these types.
fn built_in_candidates(symbol: &str, given: &[Type], rank: usize) -> Vec<Candidate> {
    let candidate = |declared: Vec<u32>| {
        let pairs = || declared.iter().copied().zip(given.iter().copied());
        let wanted = pairs().map(|(oid, ty)| wanted_by(oid, ty)).collect::<Option<_>>()?;
        let fits = declared.len() == given.len() && agree(pairs());
        fits.then_some(Candidate { wanted, declared, gathers: false, rank, fit: None })
    };
    let listed = builtin::entries("pg_operator").filter(|o| o.text("oprname") == symbol);
    let listed =
        listed.map(|o| [o.oid("oprleft"), o.oid("oprright")].into_iter().filter(|oid| *oid != 0).collect());
    let of_extension =
        given.split_last().and_then(|(right, left)| resolve_operator(symbol, left.first(), right).ok());
    let of_extension = of_extension.filter(|f| f.arg_types.iter().any(|ty| ty.extension().is_some()));
    listed
        .chain(of_extension.map(|f| f.arg_types.iter().map(|ty| ty.oid()).collect()))
        .filter_map(candidate)
        .collect()
}

/// Does a candidate have, for each untyped operand, a string type or the category that all have there?
fn suit_literals(all: &[Candidate]) -> bool {
    all.iter().any(|candidate| {
        candidate.wanted.iter().map(|ty| ty.category()).enumerate().all(|(n, own)| {
            own == Category::String || all.iter().all(|other| other.wanted[n].category() == own)
        })
    })
}

impl Binder<'_> {
    /// The function of the user's operator that is meant for these operands, if one is.
    fn choose_operator(
        &mut self,
        op: &ast::Operator,
        operands: &[&Expr],
    ) -> Result<Option<Arc<Routine>>, Error> {
        let chosen = match op.meaning {
            Meaning::Object(oid) => {
                self.catalog.names().and_then(|names| names.snapshot.objects.get(oid).cloned())
            }
            Meaning::Unknown if let Some(chosen) = self.best_operator(op, operands)? => Some(chosen),
            _ => return Ok(None),
        };
        match chosen.as_deref() {
            Some(SchemaObject { oid, definition: Definition::Operator(operator), .. })
                if operator.function != 0 =>
            {
                self.note(op.span, Binding::Object(*oid));
                self.part(operator.function, None).map(Some)
            }
            _ => Err(Error::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("operator {} is not defined", op.symbol),
            )),
        }
    }

    fn best_operator(
        &self,
        op: &ast::Operator,
        operands: &[&Expr],
    ) -> Result<Option<Arc<SchemaObject>>, Error> {
        let Some(names) = self.names_with_objects() else { return Ok(None) };
        let name = Name { schema: op.schema.clone(), ..Name::bare(&op.symbol) };
        let visible = names.objects(ObjectKind::Operator, &name);
        let compares_rows = matches!(operands, [l, r] if constructed(l).and(constructed(r)).is_some());
        if visible.is_empty() || compares_rows || self.is_stored_text() {
            return Ok(None);
        }
        self.require_usage(&name)?;
        let stand_in = |e: &&Expr| Argument {
            name: None,
            spread: true,
            declared: self.declared(e),
            field_collations: self.record_fields(self.collations.implied(e).as_ref()),
            value: Expr::new(Kind::Slot(0), e.ty),
        };
        let (arguments, path) = (Vec::from_iter(operands.iter().map(stand_in)), names.schemas(true));
        let rank = |schema: &str| path.iter().position(|s| *s == schema).unwrap_or(0);
        let mut all = Vec::from_iter(visible.into_iter().filter_map(|(object, _)| {
            compile::step();
            let declared = Vec::from_iter(object.definition.operands().into_iter().filter(|oid| *oid != 0));
            let fit = Fit::new(
                Routine::taking(object.oid, "", declared.iter().copied())?.into(),
                &arguments,
                self,
            )?;
            let (wanted, rank) = (fit.wanted().collect(), rank(names.schema_name(object.schema)?));
            Some(Candidate { wanted, declared, gathers: false, rank, fit: Some(fit) })
        }));
        let given = Vec::from_iter(operands.iter().map(|e| e.ty));
        if op.schema.is_none() && !all.is_empty() {
            all.extend(built_in_candidates(&op.symbol, &given, rank(SYSTEM)));
        }
        // An exact match wins, and for that a literal has the type of the other operand.
        for types in [Vec::from_iter(arguments.iter().map(|a| a.declared)), given] {
            let known = types.iter().find(|ty| **ty != Type::Unknown).unwrap_or(&Type::Unknown);
            let exact =
                Vec::from_iter(types.iter().map(|ty| if *ty == Type::Unknown { known } else { ty }.oid()));
            if all.iter().any(|c| c.declared == exact) {
                all.retain(|c| c.declared == exact);
            }
        }
        let is_undecided = operands.iter().all(|e| e.ty == Type::Unknown) && !suit_literals(&all);
        let left = if is_undecided { all } else { best(all, &arguments) };
        match left.iter().find_map(|c| c.fit.as_ref()) {
            Some(_) if left.len() > 1 => {
                Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("operator {name} is not unique"))
                    .with_hint("You might need to add explicit type casts."))
            }
            fit => Ok(fit.and_then(|fit| names.snapshot.objects.get(fit.routine.oid).cloned())),
        }
    }

    /// Whether `l symbol r` means a user's operator.
    pub(super) fn is_defined_operator(&self, symbol: &str, l: &Expr, r: &Expr) -> Result<bool, Error> {
        Ok(self.names_with_objects().is_some()
            && self.best_operator(&ast::Operator::new(symbol), &[l, r])?.is_some())
    }

    /// The value of an operator, if it is a user's. Then the operands are taken.
    pub(in crate::bind) fn defined_operator<const N: usize>(
        &mut self,
        op: &ast::Operator,
        operands: [&mut Expr; N],
    ) -> Result<Option<Expr>, Error> {
        let Some(function) = self.choose_operator(op, &operands.each_ref().map(|e| &**e))? else {
            return Ok(None);
        };
        self.call_part(function, operands.map(|e| std::mem::replace(e, Expr::bool(false))).into()).map(Some)
    }

    /// An operator that LIKE, BETWEEN or IN implies. `subject` is the expression before that word.
    pub(in crate::bind) fn implied_operator(
        &mut self,
        subject: &ast::Expr,
        symbol: &str,
        mut l: Expr,
        mut r: Expr,
    ) -> Result<Expr, Error> {
        if self.names_with_objects().is_some()
            && let Some(value) = self.defined_operator(&ast::Operator::new(symbol), [&mut l, &mut r])?
        {
            self.note_implied_operator(subject.span);
            return self.boolean(value, "LIKE, BETWEEN or IN");
        }
        self.operator(symbol, l, r)
    }

    /// `x [NOT] IN (items)`, if a user's `=` or `<>` is meant for one of them.
    pub(in crate::bind) fn defined_in_list(
        &mut self,
        subject: &ast::Expr,
        x: &Expr,
        items: &[Expr],
        negated: bool,
    ) -> Result<Option<Expr>, Error> {
        let symbol = if negated { "<>" } else { "=" };
        for alike in items.chunk_by(|a, b| a.ty == b.ty) {
            // Several literals take the type of the left side.
            let item = if alike[0].ty == Type::Unknown && items.len() > 1 { x } else { &alike[0] };
            if self.is_defined_operator(symbol, x, item)? {
                let x = if items.len() > 1 { repeated(x, "IN")? } else { x.clone() };
                let each =
                    items.iter().map(|item| self.implied_operator(subject, symbol, x.clone(), item.clone()));
                let each: Vec<Expr> = each.collect::<Result<_, _>>()?;
                return Ok(Some(if negated {
                    Expr::and(each)
                } else {
                    Expr::new(Kind::Or(each), Type::Bool)
                }));
            }
        }
        Ok(None)
    }

    /// For ANY and ALL with a user's operator: how to compare, the left side, and the type of the right.
    pub(in crate::bind) fn defined_quantifier(
        &mut self,
        op: &ast::Operator,
        left: &Expr,
        element: Type,
    ) -> Result<Option<(QuantOp, Expr, Type)>, Error> {
        let mut right = Expr::constant(isochrone_types::Datum::Null, self.plain(element)?);
        if element.has_domain() {
            // A constant cannot stand for a value of a domain.
            let col = self.new_col("", right.ty);
            self.domains.insert(col, element);
            right.kind = Kind::Col(col);
        }
        let Some(function) = self.choose_operator(op, &[left, &right])? else { return Ok(None) };
        let folds = std::mem::replace(&mut self.folds, false);
        let call = self.call_part(function, vec![left.clone(), right]);
        self.folds = folds;
        let Expr { kind, ty: Type::Bool } = call? else {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires operator to yield boolean",
            ));
        };
        let unsupported = || Error::unsupported(format!("ANY or ALL with operator {}", op.symbol));
        let (how, [left, right]) = match kind {
            Kind::Compare(comparison, two) => (QuantOp::Compare(comparison), *two),
            Kind::Call(f, args) => (QuantOp::Call(f), args.try_into().map_err(|_| unsupported())?),
            _ => return Err(unsupported()),
        };
        // The caller converts the values of the right side, and does nothing else to them.
        if matches!(&right.kind, Kind::Call(..)) && crate::bind::domains::conversion(&right).is_none() {
            return Err(unsupported());
        }
        Ok(Some((how, left, self.declared(&right))))
    }
}
