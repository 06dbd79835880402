//! Which unique index ON CONFLICT (..) means: the one with exactly these keys, whose predicate follows from the clause's.
//! 42P10 when there is none. An index that is still being built does not count, because it would miss conflicts.

use std::sync::Arc;

use isochrone_catalog::bound;
use isochrone_catalog::collations::{Collation, DEFAULT_OID};
use isochrone_catalog::descriptor::{IndexDescriptor, IndexState, TableDescriptor};
use isochrone_catalog::routines::BodyNames;
use isochrone_syntax::ast;
use isochrone_syntax::compile::check_list;
use isochrone_types::{Error, SqlState, Type};

use super::{Binder, Entry, Scope, Stored};
use crate::expr::{ColId, Expr};
use crate::physical::implies::{implies, normal};

impl Binder<'_> {
    /// A key or the predicate of the clause.
    fn index_expr(
        &mut self,
        e: &ast::Expr,
        table: &TableDescriptor,
        cols: &[ColId],
        alias: &Arc<str>,
    ) -> Result<Expr, Error> {
        if self.through(table).is_some() {
            let entries = self.target_entries(table, cols, alias);
            match self.index_expr_over(e, table, entries) {
                Ok(mut bound) => {
                    if let Some(view) = self.through(table) {
                        view.substitute([&mut bound]);
                    }
                    return Ok(normal(bound));
                }
                // Released versions took the names of the table, and programs may use them.
                Err(error) if error.sqlstate == SqlState::UNDEFINED_COLUMN => {
                    let entries = Self::table_entries(table, cols, alias);
                    return self.index_expr_over(e, table, entries).map(normal).or(Err(error));
                }
                Err(error) => return Err(error),
            }
        }
        self.index_expr_over(e, table, Self::table_entries(table, cols, alias)).map(normal)
    }

    fn index_expr_over(
        &mut self,
        e: &ast::Expr,
        table: &TableDescriptor,
        entries: Vec<Entry>,
    ) -> Result<Expr, Error> {
        // A body that is not bound has no search path. It can only mean what some index uses.
        if self.standard_body().is_some_and(|routine| routine.names == BodyNames::Restricted) {
            let texts = table.indexes.iter().flat_map(|index| index.texts());
            let oids = texts.flat_map(|text| bound::objects_in(text)).collect();
            return self.stored_tree(e, Stored { oids, ..Stored::of(table, false) }, entries);
        }
        let no_aggregates = Some("index expressions");
        self.scopes.push(Scope { entries, no_aggregates, hides_variables: true, ..Scope::default() });
        let bound = self.expr(e);
        self.scopes.pop();
        bound
    }

    /// The index: 0 the primary key, n the n-th secondary one.
    pub(super) fn arbiter(
        &mut self,
        clause: (&[ast::IndexKey], Option<&ast::Expr>),
        table: &TableDescriptor,
        cols: &[ColId],
        alias: &Arc<str>,
    ) -> Result<usize, Error> {
        self.matching_index(clause, table, cols, alias).or_else(|error| {
            self.matches_earlier_index = true;
            let earlier = self.matching_index(clause, table, cols, alias);
            self.matches_earlier_index = false;
            earlier.or(Err(error))
        })
    }

    fn matching_index(
        &mut self,
        (target, predicate): (&[ast::IndexKey], Option<&ast::Expr>),
        table: &TableDescriptor,
        cols: &[ColId],
        alias: &Arc<str>,
    ) -> Result<usize, Error> {
        check_list(target.len())?;
        let bind = |binder: &mut Self, text: &str, alias: &Arc<str>| {
            binder
                .stored_expr(text, Stored::of(table, false), Self::table_entries(table, cols, alias))
                .map(normal)
        };
        let (mut wanted, mut facts) = (Vec::new(), Vec::new());
        for key in target {
            if (key.descending.is_some() || key.nulls_first.is_some()) && !self.is_earlier_text() {
                let message = "ASC, DESC and NULLS are not allowed in ON CONFLICT clause";
                return Err(self.at(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message), key.expr.span));
            }
            let value = match key
                .expr
                .as_ident()
                .filter(|name| !self.through(table).is_some_and(|view| view.computes(name)))
            {
                Some(column) => self.col_expr(cols[self.position(table, column)?]),
                None => self.index_expr(&key.expr, table, cols, alias)?,
            };
            wanted.push(value);
        }
        if let Some(predicate) = predicate {
            self.index_expr(predicate, table, cols, alias)?.into_conjuncts(&mut facts);
        }
        let named = |key: &ast::IndexKey| {
            key.collation
                .as_ref()
                .filter(|_| !self.is_earlier_text())
                .map(|name| self.named_collation(name, Type::Text))
        };
        let collations = target.iter().map(|key| named(key).transpose()).collect::<Result<Vec<_>, _>>()?;
        let name = table.name.as_str().into();
        let mut indexes: Vec<_> = std::iter::once(&table.primary)
            .chain(&table.indexes)
            .enumerate()
            .filter(|(_, i)| i.unique && i.state != IndexState::Building)
            .collect();
        // Of several, the one that finds the most conflicts.
        indexes.sort_by_key(|(_, i)| {
            (
                i.predicate.is_some(),
                !i.nulls_equal,
                (0..i.columns.len()).all(|n| i.nondeterministic_collator(n).is_none()),
            )
        });
        for (number, index) in indexes {
            let (declared, mut keys) = (index.declared(), Vec::new());
            let index = &*declared;
            for (n, (id, _)) in index.columns.iter().enumerate() {
                match index.expression(n) {
                    Some((text, _)) => keys.push(bind(self, text, &name)?),
                    None => {
                        keys.extend(table.position(*id).map(|at| Expr::col(cols[at], table.columns[at].ty)))
                    }
                }
            }
            let predicate = index.predicate.as_ref().map(|text| bind(self, text, &name)).transpose()?;
            let is_key = |(value, written): (&Expr, (&ast::IndexKey, &Option<Collation>))| {
                (0..keys.len()).any(|n| {
                    keys[n] == *value && (self.is_earlier_text() || has_options(table, index, n, written))
                })
            };
            if keys.iter().all(|k| wanted.contains(k))
                && wanted.iter().zip(target.iter().zip(&collations)).all(is_key)
                && predicate.is_none_or(|p| implies(&facts, &p))
            {
                return Ok(number);
            }
        }
        Err(Error::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            "there is no unique or exclusion constraint matching the ON CONFLICT specification",
        ))
    }
}

/// Has the n-th key of the index the collation and the operator class that the clause names?
fn has_options(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    n: usize,
    (key, named): (&ast::IndexKey, &Option<Collation>),
) -> bool {
    let of_column = || table.column(index.columns[n].0)?.collation.as_ref();
    let collation = index.keys.get(&n).and_then(|key| key.collation.as_ref()).or_else(of_column);
    let is_default = |class: &str| {
        let mut classes = isochrone_catalog::builtin::entries("pg_opclass");
        !class.ends_with("_pattern_ops") && classes.any(|c| c.text("opcname") == class)
    };
    let has_class = |class: &str| index.class(n).map_or_else(|| is_default(class), |own| own == class);
    named.iter().all(|c| c.oid() == collation.map_or(DEFAULT_OID, Collation::oid))
        && key.opclass.iter().all(|class| has_class(&class.name))
}
