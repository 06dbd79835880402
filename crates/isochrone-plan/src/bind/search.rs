//! SEARCH and CYCLE: columns that a recursive WITH query gets besides its own, each computed from the row and from the
//! same column of the row that it came from. Failure: 42601 where they do not fit the query, 42701 for a column named twice.

use std::collections::BTreeSet;

use isochrone_syntax::compile::check_list;
use isochrone_syntax::parse::tables::{BREADTH, CYCLE, DEPTH};
use isochrone_types::{Datum, Error, SqlState, Type, common_type};
use sqlparser::ast::{self, SelectItem, SetExpr};
use sqlparser::tokenizer::Span;

use super::rows::{computed, construct};
use super::{Binder, BoundQuery, Entry, ident};
use crate::expr::{Comparison, Expr, Kind, QuantOp};
use crate::rel::{OutCol, Rel};

/// In front of the names of these columns in the work table.
pub(super) const CARRIED: &str = "\u{1}";

/// Does this item of a WITH list stand for a clause of the query before it?
pub(super) fn is_clause(cte: &ast::Cte) -> bool {
    [BREADTH, CYCLE, DEPTH].contains(&&*cte.alias.name.value)
}

/// The recursive term may name these columns, but its `*` leaves them out.
pub(super) fn hide(entries: &mut Vec<Entry>) {
    let mut plain = Vec::new();
    for e in entries.iter_mut() {
        if let Some(name) = e.name.strip_prefix(CARRIED) {
            e.visible = false;
            plain.push(Entry { name: name.into(), ..e.clone() });
        }
    }
    entries.extend(plain);
}

/// The recursive term, passing on these columns of the work table behind its own.
pub(super) fn carrying(term: &SetExpr, columns: &[OutCol]) -> Result<SetExpr, Error> {
    let mut term = term.clone();
    let mut at = &mut term;
    while let SetExpr::Query(q) = at {
        at = &mut q.body;
    }
    let SetExpr::Select(select) = at else {
        return Err(Error::syntax(
            "with a SEARCH or CYCLE clause, the right side of the UNION must be a SELECT",
        ));
    };
    select.projection.extend(
        columns
            .iter()
            .map(|c| SelectItem::UnnamedExpr(ast::Expr::Identifier(ast::Ident::with_quote('"', &c.name)))),
    );
    Ok(term)
}

impl Binder<'_> {
    /// Adds the columns of the clauses to a term with the columns `own`. The recursive term has their last values behind those.
    pub(super) fn searched(
        &mut self,
        mut rel: Rel,
        own: &[OutCol],
        carried: &[OutCol],
        clauses: &[ast::Cte],
    ) -> Result<BoundQuery, Error> {
        let value = |o: &OutCol| Expr::col(o.col, o.ty);
        let (mut carried, mut added) = (carried.iter().map(value), Vec::new());
        for clause in clauses {
            check_list(own.len() + clause.alias.columns.len() + added.len())?;
            let kind = &*clause.alias.name.value;
            let mut keys: Vec<String> = clause.alias.columns.iter().map(|c| ident(&c.name)).collect();
            let names = keys.split_off(keys.len().saturating_sub(1 + usize::from(kind == CYCLE)));
            if BTreeSet::from_iter(&keys).len() < keys.len() {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    "a column of SEARCH or CYCLE is specified more than once",
                ));
            }
            let key = |name: &String| {
                own.iter()
                    .find(|o| o.name == *name)
                    .map(value)
                    .ok_or_else(|| Error::syntax(format!("column \"{name}\" not in WITH query column list")))
            };
            let mut row = keys.iter().map(key).collect::<Result<Vec<_>, _>>()?;
            let values = match kind {
                DEPTH => vec![self.path(carried.next(), construct(row)?)?],
                BREADTH => {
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
                    vec![construct(row)?]
                }
                _ => {
                    let ([cycle, mut mark], row) = (self.cycle_marks(&clause.query)?, construct(row)?);
                    let (last_mark, path) = (carried.next(), carried.next());
                    if let (Some(last_mark), Some(path)) = (last_mark, path.clone()) {
                        rel = Rel::Filter {
                            input: Box::new(rel),
                            predicates: vec![self.operator("<>", last_mark, cycle.clone(), None)?],
                        };
                        let seen = Kind::Quantified(
                            QuantOp::Compare(Comparison::Eq),
                            false,
                            Box::new([row.clone(), path]),
                        );
                        let ty = mark.ty;
                        mark = Expr::new(
                            Kind::Case(vec![(Expr::new(seen, Type::Bool), cycle)], Some(Box::new(mark))),
                            ty,
                        );
                    }
                    vec![mark, self.path(path, row)?]
                }
            };
            added.extend(names.into_iter().zip(values));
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
        self.call(
            "array_append",
            vec![so_far.unwrap_or(Expr::constant(Datum::Null, Type::Unknown)), row],
            Span::empty(),
        )
    }

    /// The values of TO and DEFAULT.
    fn cycle_marks(&mut self, values: &ast::Query) -> Result<[Expr; 2], Error> {
        if let Rel::Values { rows, .. } = self.query(values, true)?.rel
            && let Some([a, b]) = rows.first().map(Vec::as_slice)
        {
            let ty = common_type(&[a.ty, b.ty], "CYCLE")?;
            return Ok([self.coerce(a.clone(), ty)?, self.coerce(b.clone(), ty)?]);
        }
        Err(Error::syntax("TO and DEFAULT of CYCLE take constants"))
    }
}
