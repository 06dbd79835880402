//! Which unique index ON CONFLICT (..) means: the one with exactly these keys, whose predicate follows from the clause's.
//! 42P10 when there is none.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::stored;
use isochrone_syntax::compile::check_list;
use isochrone_syntax::parse::marks::{KEY, PREDICATE};
use isochrone_types::{Error, SqlState};
use sqlparser::ast;

use super::{Binder, Stored};
use crate::expr::ColId;
use crate::implies::{implies, normal};

impl Binder<'_> {
    /// The index: 0 the primary key, n the n-th secondary one.
    pub(super) fn arbiter(
        &mut self,
        target: &[ast::Ident],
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
        let written = |binder: &mut Self, text: &str| {
            // A stored body has no search path. It can only mean what some index uses.
            if binder.standard_body().is_some() {
                let texts = table.indexes.iter().flat_map(|index| index.texts());
                let oids = texts.flat_map(|text| stored::split(text).0).collect();
                return bind(binder, &stored::join(&oids, text), alias);
            }
            let stored = binder
                .catalog
                .names()
                .map(|names| stored::to_stored(text, &table.schema, names))
                .transpose()?;
            bind(binder, stored.as_deref().unwrap_or(text), alias)
        };
        let (mut wanted, mut facts) = (Vec::new(), Vec::new());
        for item in target {
            if let Some(text) = item.value.strip_prefix(PREDICATE) {
                written(self, text)?.into_conjuncts(&mut facts);
            } else if let Some(text) = item.value.strip_prefix(KEY) {
                wanted.push(written(self, text)?);
            } else {
                wanted.push(self.col_expr(cols[self.position(table, item)?]));
            }
        }
        let name = table.name.as_str().into();
        let mut indexes: Vec<_> = std::iter::once(&table.primary)
            .chain(&table.indexes)
            .enumerate()
            .filter(|(_, i)| i.unique)
            .collect();
        // Of several, the one that finds the most conflicts.
        indexes.sort_by_key(|(_, i)| (i.predicate.is_some(), !i.nulls_equal));
        for (number, index) in indexes {
            let mut keys = Vec::new();
            for (n, (id, _)) in index.columns.iter().enumerate() {
                match index.expression(n) {
                    Some((text, _)) => keys.push(bind(self, text, &name)?),
                    None => keys.extend(
                        table.position(*id).map(|at| crate::expr::Expr::col(cols[at], table.columns[at].ty)),
                    ),
                }
            }
            let predicate = index.predicate.as_ref().map(|text| bind(self, text, &name)).transpose()?;
            if keys.iter().all(|k| wanted.contains(k))
                && wanted.iter().all(|k| keys.contains(k))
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
