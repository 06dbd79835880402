//! Binding of WITH, recursive or not.
//!
//! A WITH query is shared by its readers, unless the planner inlines it. One that depends on an enclosing query is copied to each
//! of them instead. Recursion of a form that has no meaning is 42P19.
//!
//! Missing (0A000): queries that read each other, as in PostgreSQL.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_syntax::ast::{self, QueryBody, SetOperator};
use isochrone_syntax::compile;
use isochrone_types::{Error, SqlState, Type};

use super::{Binder, BoundQuery, CteDef, search, too_many};
use crate::expr::{ColId, Expr};
use crate::rel::{JoinKind, OutCol, Rel, SetOpKind};

/// WITH queries of a statement, each of which may read the one before it; more are 54001.
const CTES_MAX: usize = 2_000;

/// For a work table that a WITH query reads: the query level of that one, and what [`reads_work`] says of it.
/// That query may itself be read anywhere in the recursive term.
pub(super) type WorkReaders = BTreeMap<ColId, (usize, Result<bool, &'static str>)>;

/// What the name of a WITH query stands for.
pub(super) enum Source {
    /// The query of this number.
    Shared(usize),
    /// A correlated query, and whether it was read.
    Copied(Box<BoundQuery>, bool),
    /// Inside its own recursive term: the column that stands for the work table, and that table's columns.
    /// So many of the last ones are those of SEARCH and CYCLE.
    Work(ColId, Vec<OutCol>, usize),
    /// Inside itself, where it must not appear.
    Misplaced(&'static str),
    /// It comes later in a WITH RECURSIVE; and whether an earlier one has asked for it.
    Later(bool),
    /// A change without RETURNING.
    Silent,
}

fn misplaced(name: &str, place: &str) -> Error {
    Error::new(
        SqlState::INVALID_RECURSION,
        format!("recursive reference to query \"{name}\" must not appear {place}"),
    )
}

fn name_columns(out: &mut [OutCol], cte: &ast::Cte) -> Result<(), Error> {
    let (name, available, given) = (&cte.name.value, out.len(), cte.columns.len());
    if given > available {
        let message =
            format!("WITH query \"{name}\" has {available} columns available but {given} columns specified");
        return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    out.iter_mut().zip(&cte.columns).for_each(|(o, c)| o.name.clone_from(&c.value));
    Ok(())
}

/// Does the tree read the work table? The error says where it must not.
fn reads_work(rel: &Rel, work: ColId) -> Result<bool, &'static str> {
    let (mut here, mut inputs) = (false, Vec::new());
    rel.exprs(&mut |e| here |= e.refers_to(&[work]));
    rel.inputs(&mut |input| inputs.push(reads_work(input, work)));
    let inputs = inputs.into_iter().collect::<Result<Vec<bool>, _>>()?;
    match (rel, &inputs[..]) {
        (Rel::WorkTable { .. }, _) => Ok(here),
        _ if here => Err("within a subquery"),
        _ if !inputs.contains(&true) => Ok(false),
        (Rel::Join { kind: JoinKind::Full, .. }, _)
        | (Rel::Join { kind: JoinKind::Left, .. } | Rel::Lateral { kind: JoinKind::Left, .. }, [_, true]) => {
            Err("within an outer join")
        }
        (Rel::SetOp { op: SetOpKind::Except, all, .. }, [_, right]) if *all || *right => Err("within EXCEPT"),
        (Rel::SetOp { op: SetOpKind::Intersect, all: true, .. }, _) => Err("within INTERSECT"),
        (Rel::Aggregate { aggregates, .. }, _) if !aggregates.is_empty() => {
            Err("below an aggregate function")
        }
        _ => Ok(true),
    }
}

impl Binder<'_> {
    /// Brings the WITH queries in sight.
    pub(crate) fn with_clause(&mut self, with: Option<&ast::With>) -> Result<(), Error> {
        let at_top = std::mem::take(&mut self.at_top);
        let Some(with) = with else { return Ok(()) };
        self.cte_count += with.queries.len();
        if self.cte_count > CTES_MAX {
            return Err(too_many(format!("more than {CTES_MAX} WITH queries")));
        }
        self.stands_on(self.cte_count)?;
        let (first, mut names) = (self.cte_scope.len(), BTreeSet::new());
        let queries = &with.queries;
        for ast::Ident { value: name, span, .. } in queries.iter().map(|q| &q.name) {
            if !names.insert(name) {
                let message = format!("WITH query name \"{name}\" specified more than once");
                return Err(self.at(Error::new(SqlState::DUPLICATE_ALIAS, message), *span));
            }
            if with.recursive {
                self.cte_scope.push((name.clone(), Source::Later(false)));
            }
        }
        // A query that reads a later one is bound again after it.
        let (mut waiting, mut begun) = (Vec::from_iter((0..queries.len()).rev()), BTreeSet::new());
        while let Some(n) = waiting.pop() {
            let (cte, place) = (&queries[n], first + n);
            if with.recursive {
                if !matches!(self.cte_scope[place].1, Source::Later(_)) {
                    continue;
                }
                self.cte_scope[place].1 = Source::Misplaced("outside the recursive term of a UNION");
            }
            begun.insert(n);
            let scopes = self.scopes.len();
            let source = match &cte.statement {
                ast::Dml::Query(query) => self.with_select(cte, query, with.recursive.then_some(place)),
                ast::Dml::Call(_) => Err(Error::unsupported("CALL in a WITH query")),
                _ if is_searched(cte) => Err(Error::syntax("WITH query is not recursive")),
                _ if at_top => self.with_change(cte),
                _ => {
                    let message =
                        "WITH clause containing a data-modifying statement must be at the top level";
                    Err(self.at(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message), cte.name.span))
                }
            };
            if !with.recursive {
                self.cte_scope.push((cte.name.value.clone(), source?));
                continue;
            }
            self.scopes.truncate(scopes);
            self.cte_scope.truncate(first + queries.len());
            let asked = self.cte_scope[first..].iter().position(|(_, s)| matches!(s, Source::Later(true)));
            self.cte_scope[place].1 = match asked.filter(|later| !begun.contains(later)) {
                Some(later) => {
                    waiting.extend([n, later]);
                    Source::Later(false)
                }
                None => source?,
            };
        }
        Ok(())
    }

    fn with_change(&mut self, cte: &ast::Cte) -> Result<Source, Error> {
        let visible = self.cte_scope.len();
        if let ast::Dml::Merge(_) = cte.statement {
            self.require_postgres_18("MERGE in a WITH query")?;
        }
        let change = self.dml(&cte.statement)?;
        self.cte_scope.truncate(visible);
        let Some(id) = self.add_change(change) else { return Ok(Source::Silent) };
        name_columns(&mut self.ctes[id].out, cte).map(|()| Source::Shared(id))
    }

    /// `recursive`: its place among those in sight, if it may read itself.
    fn with_select(
        &mut self,
        cte: &ast::Cte,
        q: &ast::Query,
        recursive: Option<usize>,
    ) -> Result<Source, Error> {
        let union = matches!(q.body, QueryBody::SetOperation { op: SetOperator::Union, .. });
        let mut query = self.query_of(q, false, recursive.zip(union.then_some(cte)))?;
        if is_searched(cte) && !matches!(query.rel, Rel::Recursive { .. }) {
            return Err(Error::syntax("WITH query is not recursive"));
        }
        name_columns(&mut query.out, cte)?;
        let source = if query.rel.free().is_empty() {
            let materialized = cte.materialized;
            let BoundQuery { rel, out } = query;
            self.ctes.push(CteDef { rel, out, materialized, readers: 0, is_inlined: false });
            Source::Shared(self.ctes.len() - 1)
        } else {
            query.rel.visit_rels(&mut |rel| {
                if let Rel::WorkTable { work, .. } = rel
                    && let Some(work) = work.as_column()
                {
                    self.work_readers
                        .entry(work)
                        .or_insert_with(|| (self.scopes.len(), reads_work(&query.rel, work)));
                }
            });
            Source::Copied(Box::new(query), false)
        };
        Ok(source)
    }

    /// How many last columns of this WITH query its recursive term may name, although `*` leaves them out.
    pub(super) fn carried_columns(&self, name: &str) -> usize {
        match self.cte_scope.iter().rfind(|(n, _)| n == name) {
            Some((_, Source::Work(.., carried))) => *carried,
            _ => 0,
        }
    }

    /// The rows of the WITH query of this name, if one is in sight.
    pub(super) fn with_query(&mut self, name: &str, alias: &Arc<str>) -> Result<Option<BoundQuery>, Error> {
        let Some(place) = self.cte_scope.iter().rposition(|(n, _)| n == name) else { return Ok(None) };
        let mut out = match &self.cte_scope[place].1 {
            Source::Shared(id) => self.ctes[*id].out.clone(),
            Source::Copied(query, _) => query.out.clone(),
            Source::Work(_, out, _) => out.clone(),
            Source::Silent => {
                return Err(Error::unsupported(format!(
                    "reading WITH query \"{name}\", which has no RETURNING,"
                )));
            }
            Source::Misplaced(place) => return Err(misplaced(name, place)),
            Source::Later(_) => {
                self.cte_scope[place].1 = Source::Later(true);
                return Err(Error::unsupported("mutual recursion between WITH items"));
            }
        };
        let sources = Vec::from_iter(out.iter().map(|o| o.col));
        let cols = self.renumber(&mut out);
        self.pass_origins(&sources, &cols);
        let source = &mut self.cte_scope[place].1;
        let rel = match source {
            Source::Shared(id) => {
                self.ctes[*id].readers += 1;
                Rel::Cte { id: *id, cols, alias: alias.clone() }
            }
            Source::Work(work, ..) => {
                let work = Box::new(Expr::col(*work, Type::Bool));
                *source = Source::Misplaced("more than once");
                Rel::WorkTable { work, cols }
            }
            Source::Copied(query, read) => {
                let (mut nodes, mut volatile) = (0, false);

                query.rel.visit_rels(&mut |r| {
                    nodes += 1;
                    r.exprs(&mut |e| volatile = volatile || *read && e.is_volatile())
                });
                if volatile {
                    return Err(Error::unsupported("reading a correlated, volatile WITH query twice"));
                }
                *read = true;
                let exprs = cols.into_iter().zip(query.out.iter().map(|o| Expr::col(o.col, o.ty))).collect();
                let input = Box::new(query.rel.clone());
                compile::build(nodes);
                Rel::Project { input, exprs }
            }
            Source::Misplaced(_) | Source::Silent | Source::Later(_) => return Ok(None),
        };
        Ok(Some(BoundQuery { rel, out }))
    }

    /// Gives the columns new ids.
    fn renumber(&mut self, out: &mut [OutCol]) -> Vec<ColId> {
        out.iter_mut().for_each(|o| o.col = self.col_for(&o.name, &self.col_expr(o.col)));
        out.iter().map(|o| o.col).collect()
    }

    /// A UNION whose right side may read the WITH query at `place`, which is the union itself.
    pub(super) fn recursive_union(
        &mut self,
        q: &ast::Query,
        place: usize,
        cte: &ast::Cte,
    ) -> Result<BoundQuery, Error> {
        let QueryBody::SetOperation { left, right, all, .. } = &q.body else {
            return Err(Error::internal("a recursive query is a UNION"));
        };
        let (name, all) = (&*cte.name, *all);
        let mut left = self.query(left, !is_searched(cte))?;
        let mut out = left.out.clone();
        name_columns(&mut out, cte)?;
        out.iter_mut().filter(|o| o.ty == Type::Unknown).for_each(|o| o.ty = Type::Text);
        let work = self.new_col(name, Type::Bool);
        let own = out.len();
        if is_searched(cte) {
            left = self.searched(left.rel, &out, &[], cte)?;
            out = left.out.clone();
        }
        let carrying = is_searched(cte).then(|| search::carrying(right, name, &out[own..])).transpose()?;
        let work_table = Source::Work(work, out.clone(), out.len() - own);
        let outside = std::mem::replace(&mut self.cte_scope[place].1, work_table);
        let right = self.query(carrying.as_ref().unwrap_or(right), true)?;
        self.cte_scope[place].1 = outside;
        let reads = match self.work_readers.get(&work) {
            Some((level, verdict)) if *level == self.scopes.len() => {
                verdict.map(|_| right.rel.free().contains(&work))
            }
            _ => reads_work(&right.rel, work),
        };
        if !reads.map_err(|place| misplaced(name, place))? {
            return self.set_operation(SetOpKind::Union, all, vec![left, right]);
        }
        if !q.order_by.is_empty() || q.limit.is_some() || q.offset.is_some() || !q.locks.is_empty() {
            return Err(Error::unsupported("ORDER BY, LIMIT, OFFSET or FOR UPDATE in a recursive query"));
        }
        if right.out.len() != out.len() {
            return Err(Error::syntax("each UNION query must have the same number of columns"));
        }
        for ((first, later), n) in out.iter().zip(&right.out).zip(1..) {
            self.check_recursive_collation(first, later, all)?;
            let (ty, overall) = (first.ty, self.common_type(&[first.ty, later.ty], "UNION")?);
            if ty != later.ty && ty != overall.base() {
                let message = format!(
                    "recursive query \"{name}\" column {n} has type {ty} in non-recursive term but type {overall} overall"
                );
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
        }
        let types: Vec<Type> = out.iter().map(|o| o.ty).collect();
        let (left, left_cols) = self.cast_columns(left, &types)?;
        let (mut right, mut right_cols) = self.cast_columns(right, &types)?;
        if is_searched(cte) {
            let term: Vec<_> =
                out.iter().zip(right_cols).map(|(o, col)| OutCol { col, ..o.clone() }).collect();
            let term = self.searched(right, &term[..own], &term[own..], cte)?;
            (right, right_cols) = self.cast_columns(term, &types)?;
        }
        let (left, right, cols) = (Box::new(left), Box::new(right), self.renumber(&mut out));
        Ok(BoundQuery {
            rel: Rel::Recursive { all, left, right, sides: [left_cols, right_cols], work, cols },
            out,
        })
    }
}

/// Has it a SEARCH or a CYCLE clause?
fn is_searched(cte: &ast::Cte) -> bool {
    cte.search.is_some() || cte.cycle.is_some()
}
