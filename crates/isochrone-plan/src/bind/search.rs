//! SEARCH and CYCLE: columns that a recursive WITH query gets besides its own, each computed from the row and from the
//! same column of the row that it came from. Failure: 42601 where they do not fit the query, 42701 for a column named twice.

use std::collections::BTreeSet;

use isochrone_syntax::ast::{self, ExprKind, Ident, QueryBody, Source};
use isochrone_syntax::compile::check_list;
use isochrone_types::{Datum, Error, SqlState, Type, common_type};

use super::collation::Need;
use super::rows::{computed, construct};
use super::{Binder, BoundQuery};
use crate::expr::{Comparison, Expr, Kind, QuantOp};
use crate::rel::{OutCol, Rel};
use crate::scalar::collated::sort_key;

/// What an item of FROM calls the WITH query of this name, if it reads that directly.
fn alias_in<'q>(item: &'q ast::FromItem, query: &'q str) -> Option<&'q str> {
    match &item.source {
        Source::Table(ast::Relation { name, .. }, _) if name.schema.is_none() && name.name == query => {
            item.alias.as_deref().or(Some(query))
        }
        Source::Join(join) if item.alias.is_none() => {
            alias_in(&join.left, query).or_else(|| alias_in(&join.right, query))
        }
        _ => None,
    }
}

/// The recursive term of a WITH query, passing on these columns of the work table behind its own.
pub(super) fn carrying(term: &ast::Query, query: &str, columns: &[OutCol]) -> Result<ast::Query, Error> {
    let is_hidden = term.with.iter().flat_map(|with| &with.queries).any(|cte| cte.name.value == query);
    let mut term = term.clone();
    let QueryBody::Select(select) = &mut term.body else {
        return Err(Error::syntax(
            "with a SEARCH or CYCLE clause, the right side of the UNION must be a SELECT",
        ));
    };
    let alias = select.from.iter().find_map(|item| alias_in(item, query)).filter(|_| !is_hidden).ok_or_else(
        || {
            Error::unsupported(
                "SEARCH or CYCLE without a recursive reference at the top level of the right SELECT",
            )
        },
    )?;
    for column in columns {
        let expr = ExprKind::Column(vec![Ident::new(alias), Ident::new(&column.name)]).into();
        select.items.push(ast::SelectItem { expr, alias: None });
    }
    Ok(term)
}

/// The values of the columns that a clause lists.
fn keys(names: &[Ident], own: &[OutCol]) -> Result<Vec<Expr>, Error> {
    check_list(own.len() + names.len())?;
    if BTreeSet::from_iter(names.iter().map(|name| &name.value)).len() < names.len() {
        let message = "a column of SEARCH or CYCLE is specified more than once";
        return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
    }
    let key = |Ident { value: name, .. }: &Ident| {
        let found = own.iter().find(|o| o.name == *name).map(|o| Expr::col(o.col, o.ty));
        found.ok_or_else(|| Error::syntax(format!("column \"{name}\" not in WITH query column list")))
    };
    names.iter().map(key).collect()
}

impl Binder<'_> {
    /// Adds the columns of the clauses to a term with the columns `own`. The recursive term has their last values behind those.
    pub(super) fn searched(
        &mut self,
        mut rel: Rel,
        own: &[OutCol],
        carried: &[OutCol],
        cte: &ast::Cte,
    ) -> Result<BoundQuery, Error> {
        let value = |o: &OutCol| Expr::col(o.col, o.ty);
        let (mut carried, mut added) = (carried.iter().map(value), Vec::new());
        if let Some(search) = &cte.search {
            let mut row = keys(&search.by, own)?;
            let order = if search.breadth_first {
                row.insert(
                    0,
                    computed("depth", carried.next().into_iter().collect(), Type::Int8, |a, _| {
                        let last = if let [Datum::Record(r)] = a {
                            r.values().first().and_then(Datum::as_i64)
                        } else {
                            None
                        };
                        Ok(Datum::Int8(last.map_or(0, |depth| depth.saturating_add(1))))
                    }),
                );
                construct(row)?
            } else {
                self.path(carried.next(), construct(row)?)?
            };
            added.push((search.set.value.clone(), order));
        }
        if let Some(clause) = &cte.cycle {
            let ([cycle, mut mark], row) =
                (self.cycle_marks(clause)?, construct(keys(&clause.columns, own)?)?);
            let (last_mark, path) = (carried.next(), carried.next());
            if let (Some(last_mark), Some(path)) = (last_mark, path.clone()) {
                rel = Rel::Filter {
                    input: Box::new(rel),
                    predicates: vec![self.under(None, |b| b.operator("<>", last_mark, cycle.clone()))?],
                };
                let order = self.order(self.collations.implied(&row).as_ref(), row.ty, Need::Equality)?;
                let sides = [row.clone(), path].map(|side| sort_key(side, order.as_ref()));
                let seen = Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, Box::new(sides));
                let ty = mark.ty;
                mark = Expr::new(
                    Kind::Case(vec![(Expr::new(seen, Type::Bool), cycle)], Some(Box::new(mark))),
                    ty,
                );
            }
            added.extend([
                (clause.set.value.clone(), mark),
                (clause.using.value.clone(), self.path(path, row)?),
            ]);
        }
        let (mut out, mut exprs) = (Vec::<OutCol>::new(), Vec::new());
        for (name, e) in own.iter().map(|o| (o.name.clone(), value(o))).chain(added) {
            if out.len() >= own.len() && out.iter().any(|o| o.name == name) {
                return Err(Error::syntax(format!(
                    "column name \"{name}\" already used in WITH query column list"
                )));
            }
            let col = self.col_for(&name, &e);
            out.push(OutCol { name, col, ty: e.ty });
            exprs.push((col, e));
        }
        Ok(BoundQuery { rel: Rel::Project { input: Box::new(rel), exprs }, out })
    }

    fn path(&mut self, so_far: Option<Expr>, row: Expr) -> Result<Expr, Error> {
        self.call("array_append", vec![so_far.unwrap_or(Expr::constant(Datum::Null, Type::Unknown)), row])
    }

    /// The values of TO and DEFAULT.
    fn cycle_marks(&mut self, clause: &ast::Cycle) -> Result<[Expr; 2], Error> {
        let Some((to, default)) = &clause.marks else { return Ok([Expr::bool(true), Expr::bool(false)]) };
        self.scopes.push(super::Scope { no_aggregates: Some("CYCLE"), ..Default::default() });
        let (to, default) = (self.expr(to)?, self.expr(default)?);
        self.scopes.pop();
        let ty = common_type(&[to.ty, default.ty], "CYCLE")?;
        Ok([self.coerce(to, ty)?, self.coerce(default, ty)?])
    }
}
