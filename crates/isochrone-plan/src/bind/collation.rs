//! Applies collations to what compares, sorts or groups texts ([`crate::scalar::collated`]).
//!
//! Invariant
//!   CO1  What leaves the binder compares by code points. A value with the collation of a language is
//!        replaced by its sort key wherever it is ordered. If the collation is nondeterministic, that is also
//!        so wherever it is tested for equality.

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::collations::{Collation, applies};
use isochrone_syntax::ast::{self, Direction};
use isochrone_syntax::compile;
use isochrone_types::function::array_sort;
use isochrone_types::strings::collation::{Order, Search};
use isochrone_types::{Datum, Error, Type, resolve_function, upgrade};

use super::Binder;
use super::derivation::{Derived, common};
use super::rows::computed;
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{Aggregate, OutCol, Rel};
use crate::scalar::collated::{self, Collated, keyed, sort_key};

/// What values are compared for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Need {
    Equality,
    Order,
}

fn is_deterministic(collation: &Derived) -> bool {
    match collation {
        Derived::Conflict { both, .. } => both.iter().all(|c| c.locale().is_deterministic()),
        _ => collation.first().is_some_and(|c| c.locale().is_deterministic()),
    }
}

/// The type of the value in the result of an aggregate, if that result is keyed.
pub(super) fn keyed_result(aggregate: &Aggregate) -> Option<Type> {
    match collated::parts(aggregate.args.first()?)? {
        (Collated::Keyed(_), value) if !aggregate.distinct => Some(value.ty.base()),
        _ => None,
    }
}

/// The value of such a result.
pub(super) fn unkeyed(result: Expr, ty: Option<Type>) -> Expr {
    match ty {
        Some(ty) => Collated::Unkeyed.of(result, ty),
        None => result,
    }
}

impl Binder<'_> {
    /// How values of a type compare under a collation; `None` if code points will do.
    pub(super) fn order(&self, of: Option<&Derived>, ty: Type, need: Need) -> Result<Option<Order>, Error> {
        let element = ty.element().unwrap_or(ty);
        match element {
            Type::Composite(_) => self.text_order(self.composite_collation(ty).as_ref(), Type::Text, need),
            Type::Record => Ok(self.record_order(self.text_order(of, Type::Text, need)?, need)),
            // Its strings have the default collation.
            Type::Jsonb => self.text_order(None, Type::Text, need),
            _ if element.is_string() => self.text_order(of, element, need),
            _ => Ok(None),
        }
    }

    /// Adds a check to the order of a `record`, if that may come from a routine.
    fn record_order(&self, expected: Option<Order>, need: Need) -> Option<Order> {
        let has_nondeterministic = || {
            let mut objects = self.catalog.names().into_iter().flat_map(|names| names.snapshot.objects.all());
            objects.any(|object| object.as_collation().is_some_and(|c| !c.locale.is_deterministic()))
        };
        if !self.collations.has_open_record
            || !self.folds
            || need == Need::Equality && !has_nondeterministic()
        {
            return expected;
        }
        Some(Order::Checked { expected: expected.map(Into::into), is_for_equality: need == Need::Equality })
    }

    fn text_order(&self, of: Option<&Derived>, ty: Type, need: Need) -> Result<Option<Order>, Error> {
        if !self.folds || need == Need::Equality && of.is_none_or(is_deterministic) {
            return Ok(None);
        }
        if let Some(Derived::Fields(fields)) = of {
            compile::build(fields.len());
            let orders = fields.iter().map(|field| self.text_order(field.as_ref(), ty, need));
            let orders = orders.collect::<Result<Vec<_>, _>>()?;
            return Ok(orders.iter().any(Option::is_some).then(|| Order::Fields(orders.into())));
        }
        let Some(names) = self.catalog.names() else { return Ok(None) };
        let collator = names.snapshot.collator(self.determined(of, "string comparison")?, ty);
        if collator.is_some() && self.is_new_text() && !names.db.store().has_version(SCHEMA_FEATURES) {
            return Err(upgrade::unsupported("a definition that orders by a language"));
        }
        Ok(collator.map(Order::Text))
    }

    /// The same for the operands of the expression at hand.
    pub(super) fn operand_order(&self, ty: Type, need: Need) -> Result<Option<Order>, Error> {
        self.order(self.collations.operands.as_ref(), ty, need)
    }

    /// The same for those of a built-in operator.
    pub(super) fn operator_order(&self, symbol: &str, types: [Type; 2]) -> Result<Option<Order>, Error> {
        let ty = if matches!(types[0], Type::Record | Type::Name) { types[1] } else { types[0] };
        match symbol {
            "=" | "<>" | "!=" => self.operand_order(ty, Need::Equality),
            "<" | "<=" | ">" | ">=" => self.operand_order(ty, Need::Order),
            "@>" | "<@" | "&&" if ty.element().is_some() => self.operand_order(ty, Need::Equality),
            _ => Ok(None),
        }
    }

    /// The order of a key of ORDER BY.
    pub(super) fn sort_order(
        &self,
        written: &ast::SortKey,
        value: &Expr,
        collation: Option<&Derived>,
    ) -> Result<Option<Order>, Error> {
        if matches!(&written.direction, Direction::Using(op) if op.symbol.starts_with('~')) {
            return Ok(None);
        }
        if !matches!(value.kind, Kind::Col(_)) {
            self.check_conflict(collation)?;
        }
        self.order(collation, value.ty, Need::Order)
    }

    /// The two sides of an equality, as they are compared.
    pub(super) fn equality_keys(&mut self, l: Expr, r: Expr) -> Result<(Expr, Expr), Error> {
        let (l, r) = self.equal_operands(l, r)?;
        let order = self.operator_order("=", [l.ty, r.ty])?;
        Ok((sort_key(l, order.as_ref()), sort_key(r, order.as_ref())))
    }

    /// GREATEST or LEAST.
    pub(super) fn extreme(&self, greatest: bool, items: Vec<Expr>, ty: Type) -> Result<Expr, Error> {
        let Some(order) = self.operand_order(ty, Need::Order)? else {
            return Ok(Expr::new(Kind::Extreme(greatest, items), ty));
        };
        let items = items.into_iter().map(|item| keyed(item, &order)).collect();
        Ok(Collated::Unkeyed.of(Expr::new(Kind::Extreme(greatest, items), Type::Record), ty))
    }

    /// 0A000 if the operands at hand have a nondeterministic collation.
    pub(super) fn require_deterministic(&self, ty: Type, user: &str) -> Result<(), Error> {
        match self.operand_order(ty, Need::Equality)? {
            Some(_) => Err(Error::new(
                isochrone_types::SqlState::FEATURE_NOT_SUPPORTED,
                format!("nondeterministic collations are not supported for {user}"),
            )),
            None => Ok(()),
        }
    }

    /// A built-in function or operator that looks for a text in another, if their collation is nondeterministic.
    pub(super) fn collated_search(
        &self,
        name: &str,
        args: &[Expr],
        result: Type,
    ) -> Result<Option<Expr>, Error> {
        let Some(search) = Search::named(name).filter(|_| args.iter().take(2).all(|a| a.ty.is_string()))
        else {
            return Ok(None);
        };
        let Some(Order::Text(collator)) = self.operand_order(Type::Text, Need::Equality)? else {
            return Ok(None);
        };
        self.require_postgres_18("a search under a nondeterministic collation")?;
        let name = format!("{name} COLLATE \"{}\"", collator.locale());
        Ok(Some(computed(&name, args.to_vec(), result, move |a, c| search.call(&collator, a, c.settings))))
    }

    /// `array_sort` of values that have an order.
    pub(super) fn collated_sort(&mut self, mut args: Vec<Expr>, order: Order) -> Result<Expr, Error> {
        let ty = resolve_function("array_sort", &Vec::from_iter(args.iter().map(|a| a.ty)))?.result;
        for flag in &mut args[1..] {
            *flag = self.coerce(flag.clone(), Type::Bool)?;
        }
        Ok(computed(&format!("array_sort {order:?}"), args, ty, move |a, c| {
            if a.iter().any(Datum::is_null) { Ok(Datum::Null) } else { array_sort(a, Some(&order), c) }
        }))
    }

    /// Applies the collation to the arguments of a built-in function that compares them.
    pub(super) fn compared_arguments(&self, name: &str, mut args: Vec<Expr>) -> Result<Vec<Expr>, Error> {
        let [Expr { ty, .. }, second, ..] = &args[..] else { return Ok(args) };
        let order = match name {
            "array_position" | "array_positions" => self.operand_order(*ty, Need::Equality)?,
            "width_bucket" => self.operand_order(*ty, Need::Order)?,
            "array_remove" | "array_replace" => self.require_deterministic(*ty, name).map(|()| None)?,
            "starts_with" if applies(second.ty) => {
                self.require_deterministic(*ty, "substring searches").map(|()| None)?
            }
            _ => None,
        };
        for arg in args.iter_mut().take(2).filter(|_| order.is_some()) {
            *arg = sort_key(arg.clone(), order.as_ref());
        }
        Ok(args)
    }

    /// Applies the collation of its arguments to `min`, `max` and DISTINCT.
    pub(super) fn collated_aggregate(&self, name: &str, mut call: Aggregate) -> Result<Aggregate, Error> {
        if let ("min" | "max", [value]) = (name, &mut call.args[..]) {
            if let Some(order) = self.operand_order(value.ty, Need::Order)? {
                (*value, call.spec.result, call.distinct) =
                    (keyed(value.clone(), &order), Type::Record, false);
            }
        } else if call.distinct {
            // DISTINCT also sorts, unless ORDER BY has named its only variable argument.
            let varies = |value: &Expr| !matches!(value.kind, Kind::Const(_));
            let sorts = call.spec.depends_on_order()
                && (call.order.is_empty() || call.args.iter().filter(|value| varies(value)).count() > 1);
            let need = if sorts { Need::Order } else { Need::Equality };
            for value in call.args.iter_mut().filter(|value| varies(value)) {
                if let Some(order) = self.operand_order(value.ty, need)? {
                    *value = keyed(value.clone(), &order);
                }
            }
        }
        Ok(call)
    }

    /// Adds the sort key of each of these columns that has an order, and puts it in that column's place.
    pub(super) fn with_key_columns(&mut self, rel: Rel, cols: &mut [ColId], orders: &[Option<Order>]) -> Rel {
        self.with_collated_columns(rel, cols, orders, |value, order, _| sort_key(value, Some(order)))
    }

    /// The same for any function of the column, its order and its position.
    pub(super) fn with_collated_columns(
        &mut self,
        rel: Rel,
        cols: &mut [ColId],
        orders: &[Option<Order>],
        make: impl Fn(Expr, &Order, usize) -> Expr,
    ) -> Rel {
        if orders.iter().all(Option::is_none) {
            return rel;
        }
        let mut exprs = self.passed_on(&rel);
        for (at, (col, order)) in cols.iter_mut().zip(orders).enumerate() {
            let Some(order) = order else { continue };
            let info = self.cols[*col as usize].clone();
            let value = make(Expr::col(*col, info.ty), order, at);
            *col = self.new_col(&info.name, value.ty);
            exprs.push((*col, value));
        }
        Rel::Project { input: Box::new(rel), exprs }
    }

    /// Groups by keyed values where keys have an order, and makes the expressions `above` take them apart.
    pub(super) fn collate_group_keys(
        &mut self,
        keys: &mut [(ColId, Expr)],
        orders: &[Option<Order>],
        above: &mut [&mut Expr],
    ) {
        for ((col, key), order) in keys.iter_mut().zip(orders) {
            let Some(order) = order else { continue };
            let name = self.cols[*col as usize].name.clone();
            let plain = std::mem::replace(col, self.new_col(&name, Type::Record));
            *key = keyed(key.clone(), order);
            for e in above.iter_mut() {
                e.rewrite(&mut |e| {
                    if matches!(e.kind, Kind::Col(c) if c == plain) {
                        *e = Collated::Unkeyed.of(Expr::col(*col, Type::Record), e.ty);
                    }
                });
            }
        }
    }

    /// A column of a recursive query has the collation of its non-recursive term.
    pub(super) fn check_recursive_collation(
        &self,
        first: &OutCol,
        later: &OutCol,
        all: bool,
    ) -> Result<(), Error> {
        let [own, other] = [first, later].map(|out| self.collations.of_column(out.col));
        // Earlier releases let the recursive term add a collation to the default, too.
        self.check_conflict(common(own.clone(), other).as_ref())?;
        if !all && self.order(own.as_ref(), first.ty, Need::Equality)?.is_some() {
            return Err(Error::unsupported(
                "a recursive UNION without ALL under a nondeterministic collation",
            ));
        }
        Ok(())
    }

    /// The collation that a call gives the parameters and variables of a routine.
    pub(super) fn call_collation(&self, keeps_earlier_case: bool) -> Option<Collation> {
        let (Derived::Implicit(collation, _) | Derived::Explicit(collation)) =
            self.collations.operands.as_ref()?
        else {
            return None;
        };
        let catalog = &self.catalog.names()?.snapshot;
        // Such a routine knows all letters, so only another order can change its result.
        let has_effect = !keeps_earlier_case
            || catalog.collator(Some(collation), Type::Text) != catalog.collator(None, Type::Text);
        (has_effect && !collation.is_default() && !self.disregards_collation()).then(|| collation.clone())
    }
}
