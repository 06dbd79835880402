//! Binding of RETURNING, which may also name the old and the new version of the row.
//!
//! A table, an alias or a routine's variable keeps the name `old` or `new` if it has it.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::ast;
use isochrone_syntax::compile;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Error, SqlState, Type};

use super::{Binder, Entry, Scope};
use crate::expr::{ColId, Expr};

/// RETURNING.
pub struct BoundReturning {
    /// Names and values.
    pub items: Vec<(String, Expr)>,
    /// If it may name them: the columns of the old row, one that is NULL where there is no such row, and the
    /// same for the new row. Else empty.
    pub versions: Vec<ColId>,
}

impl BoundReturning {
    pub(crate) fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.items.iter().map(|(_, e)| e)
    }

    pub(crate) fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.items.iter_mut().map(|(_, e)| e)
    }
}

const DEFAULT_NAMES: [&str; 2] = ["old", "new"];

fn mentions_versions(items: &[ast::SelectItem]) -> bool {
    struct Search(bool);
    impl Visitor for Search {
        fn ident(&mut self, name: &mut ast::Ident) {
            self.0 |= DEFAULT_NAMES.contains(&&**name);
        }
    }
    let mut search = Search(false);
    compile::build(items.len());
    items.to_vec().walk(&mut search);
    search.0
}

impl Binder<'_> {
    pub(super) fn returning(
        &mut self,
        clause: &ast::Returning,
        table: &Arc<TableDescriptor>,
        mut entries: Vec<Entry>,
    ) -> Result<Option<BoundReturning>, Error> {
        if clause.items.is_empty() {
            return Ok(None);
        }
        let mut versions = Vec::new();
        let is_renamed = clause.names.iter().any(Option::is_some);
        if is_renamed || mentions_versions(&clause.items) {
            for name in self.version_names(clause, &entries)? {
                let (cols, found) = (self.table_cols(table), self.new_col("found", Type::Bool));
                entries.extend(name.iter().flat_map(|name| self.version_entries(table, &cols, found, name)));
                versions.extend(cols.into_iter().chain([found]));
            }
        }
        self.scopes.push(Scope { entries, no_aggregates: Some("RETURNING"), ..Scope::default() });
        let mut collations = Vec::new();
        let items = self.collated_items(&clause.items, false, &mut collations);
        self.collations.returned = collations;
        self.scopes.pop();
        let returning = BoundReturning { items: items?, versions };
        if returning.items.is_empty() {
            return Err(Error::syntax("RETURNING must have at least one column"));
        }
        if is_renamed || returning.exprs().any(|e| e.refers_to(&returning.versions)) {
            self.require_postgres_18("RETURNING with OLD or NEW")?;
        }
        Ok(Some(returning))
    }

    fn version_names(
        &self,
        clause: &ast::Returning,
        entries: &[Entry],
    ) -> Result<[Option<Arc<str>>; 2], Error> {
        let mut taken = Vec::from_iter(entries.iter().filter_map(|e| e.qualifier.as_deref()));
        for name in clause.names.iter().flatten() {
            if taken.contains(&&**name) {
                let message = format!("table name \"{}\" specified more than once", name.value);
                return Err(self.at(Error::new(SqlState::DUPLICATE_ALIAS, message), name.span));
            }
            taken.push(name);
        }
        let variables = self.variables().into_iter().flat_map(|all| all.visible.iter());
        taken.extend(variables.flat_map(|v| [&*v.name, &*v.label]));
        let name = |at: usize| {
            clause.names[at].as_deref().or(Some(DEFAULT_NAMES[at]).filter(|n| !taken.contains(n)))
        };
        Ok([0, 1].map(|at| name(at).map(Arc::from)))
    }

    /// A version is like the side of an outer join: where there is none, all of it is NULL.
    fn version_entries(
        &mut self,
        table: &TableDescriptor,
        cols: &[ColId],
        found: ColId,
        name: &Arc<str>,
    ) -> Vec<Entry> {
        let mut entries = self.target_entries(table, cols, name);
        if let Some(through) = &mut self.through {
            through.make_nullable(entries.iter().map(|e| e.col), found);
        }
        self.outer_joined.extend(entries.iter().map(|e| e.col));
        self.markers.cols.insert(found);
        entries.push(Entry { visible: false, ..Entry::derived(Some(name), "", found) });
        entries.into_iter().map(|e| Entry { bare: false, schema: None, ..e }).collect()
    }
}
