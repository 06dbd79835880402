//! The binder: from the parser's tree to typed expressions and relational trees. Every name, type and meaning is
//! settled here, once; nothing later looks at names or infers types.
//!
//! * `expr` operands and subqueries; `operators`; `coercion`; `function` calls; `table_functions` calls in FROM
//! * `resolution` which function a name means; `overloads` which fits best; `parameters` named notation
//! * `query`, `select`; `select_list`; `set_operations`; `locking`; `from` the FROM clause; `with`; `grouping`
//! * `window` window functions; `sets` set-returning functions; `ordered_set` WITHIN GROUP
//! * `dml` INSERT, UPDATE, DELETE; `merge`; `returning`
//! * `sql_json` the functions of SQL/JSON, and JSON_TABLE
//! * [`view`] reading views; [`view_target`] writing through them
//! * `routine` calls of routines; `inline` their bodies in place of the calls
//! * `defined` users' aggregates, operators and casts
//! * `types` type names; `lookup` what names mean in stored definitions; `opening` their trees;
//!   `notes` what is kept of a new one
//!
//! Invariants
//!   BI1  What leaves the binder has no `unknown` type: literals and parameters got one from their context, or text.
//!   BI2  A column id is unique in the statement ([`crate::rel`] REL1).
//!
//! What is not supported is 0A000 with its name.

mod ancestor_rows;
pub(crate) mod assign;
mod changes;
mod coercion;
mod collation;
mod conflict;
mod containers;
mod ctid;
pub(crate) mod ctid_ranges;
pub(crate) mod ctid_versions;
mod defined;
mod derivation;
mod dml;
pub(crate) mod domains;
mod expr;
pub mod formula;
mod from;
mod function;
mod grouping;
mod hash_partition;
mod identity;
mod in_list;
mod inline;
mod json;
pub(crate) mod letter_case;
mod locking;
pub mod log_functions;
mod lookup;
mod merge;
mod notation;
pub(crate) mod notes;
pub mod opening;
pub(crate) mod operands;
mod operators;
mod ordered_set;
mod overloads;
mod parameters;
pub mod past;
mod permissions;
pub mod policies;
pub(crate) mod positional;
mod predicates;
mod query;
mod resolution;
mod returning;
pub mod routine;
mod row_version;
mod rows;
mod sample;
mod search;
mod select;
mod select_list;
pub mod session_names;
mod set_operations;
mod sets;
pub mod signature;
mod sql_json;
mod support;
mod system;
mod table_functions;
mod transitions;
pub mod types;
pub(crate) mod users;
mod variables;
pub mod view;
pub mod view_origins;
pub mod view_target;
mod virtual_columns;
pub mod waiting;
mod window;
mod with;

use std::sync::Arc;

use isochrone_catalog::bound::{Address, Binding, is_bound};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::relation::CatalogView;
use isochrone_syntax::Span;
use isochrone_syntax::ast;
use isochrone_syntax::compile;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_syntax::stack::Depth;
use isochrone_types::containers::record::Fields;
use isochrone_types::{Datum, Error, EvalContext, Settings, SqlState, Type};

use crate::bind::session_names::SessionNames;
use crate::expr::{ColId, Expr};
use crate::rel::{Aggregate, OutCol, Rel, SetCall};

pub use dml::{BoundConflict, BoundConflictAction, BoundDelete, BoundInsert, BoundUpdate};
pub use identity::CURSOR_POSITION;
pub use merge::{BoundMerge, BoundMergeAction, BoundMergeClause};
pub use returning::BoundReturning;
pub(crate) use rows::{COMPOSITE_VALUE, FIELD_OF, RANGE_VALUE};
pub(crate) use rows::{computed, is_expanded};
pub use select_list::output_name;
pub(crate) use {function::failing, row_version::is_xmin};

/// Joins or WITH queries in a row that [`Depth::Shallow`] holds.
const SHALLOW_ROW_MAX: usize = 12;

/// A bound statement.
pub enum Bound {
    /// SELECT, VALUES, TABLE.
    Query(BoundQuery),
    /// INSERT.
    Insert(Box<BoundInsert>),
    /// UPDATE.
    Update(Box<BoundUpdate>),
    /// DELETE.
    Delete(Box<BoundDelete>),
    /// MERGE.
    Merge(Box<BoundMerge>),
}

impl Bound {
    /// Its RETURNING.
    pub(crate) fn returning(&self) -> Option<&BoundReturning> {
        match self {
            Bound::Query(_) => None,
            Bound::Insert(i) => i.returning.as_ref(),
            Bound::Update(u) => u.returning.as_ref(),
            Bound::Delete(d) => d.returning.as_ref(),
            Bound::Merge(m) => m.returning.as_ref(),
        }
    }
}

/// A query and its columns.
pub struct BoundQuery {
    /// What to compute.
    pub rel: Rel,
    /// The columns, in order.
    pub out: Vec<OutCol>,
}

/// Where a column comes from.
#[derive(Clone, Debug)]
pub struct ColInfo {
    /// Name.
    pub name: Arc<str>,
    /// Type.
    pub ty: Type,
    /// Oid of its table, or 0.
    pub table_oid: u32,
    /// Its number there, or 0.
    pub attnum: i16,
    /// Which occurrence of a table in the statement.
    pub instance: Option<usize>,
}

/// A WITH query.
pub struct CteDef {
    /// The query.
    pub rel: Rel,
    /// Its columns.
    pub out: Vec<OutCol>,
    /// Whether it must be computed by itself, if that was said.
    pub materialized: Option<bool>,
    /// How often its name is used.
    pub readers: usize,
    /// Each reader has got a copy, so it needs no plan of its own.
    pub is_inlined: bool,
}

/// A name that expressions may use.
#[derive(Clone)]
pub(crate) struct Entry {
    /// Of a table that has no alias.
    pub schema: Option<Arc<str>>,
    pub qualifier: Option<Arc<str>>,
    pub name: Arc<str>,
    pub col: ColId,
    /// Found without a qualifier, and part of `*`.
    pub bare: bool,
    /// Part of `t.*` and `*`.
    pub visible: bool,
    /// Of a stored table, which has system columns too.
    pub stored: bool,
    pub origin: Option<ColumnOrigin>,
}

/// The column or field of the catalog that an [`Entry`] has its name from.
#[derive(Clone, Copy)]
pub(crate) struct ColumnOrigin {
    pub address: Address,
    /// The entry has the name that the column had when the definition at hand was made.
    pub has_first_name: bool,
}

impl ColumnOrigin {
    fn of(table: &TableDescriptor, column: u32) -> ColumnOrigin {
        ColumnOrigin { address: Address { oid: table.oid, column }, has_first_name: false }
    }

    fn binding(self) -> Binding {
        if self.has_first_name { Binding::Input(self.address) } else { Binding::Column(self.address) }
    }
}

impl Entry {
    /// Is it the alias of a function, which stands for its value where no column has that name?
    fn is_alias(&self) -> bool {
        self.qualifier.is_none() && !self.visible
    }

    /// A column of something that is no table.
    pub fn derived(qualifier: Option<&Arc<str>>, name: &str, col: ColId) -> Entry {
        Entry {
            schema: None,
            qualifier: qualifier.cloned(),
            name: name.into(),
            col,
            bare: true,
            visible: true,
            stored: false,
            origin: None,
        }
    }
}

/// The names and aggregates of one query level.
#[derive(Default)]
pub(crate) struct Scope {
    pub entries: Vec<Entry>,
    pub aggregates: Vec<(ColId, Aggregate)>,
    /// Why aggregates are not allowed here.
    pub no_aggregates: Option<&'static str>,
    pub in_aggregate: bool,
    /// Where columns are named that a grouping would have to keep.
    pub ungrouped: Vec<(ColId, Span)>,
    /// Its GROUP BY has ROLLUP, CUBE or GROUPING SETS.
    pub has_grouping_sets: bool,
    /// The columns of USING that are computed from those of the two sides.
    pub merged: Vec<(ColId, Expr)>,
    /// No name here means a variable of a routine.
    pub hides_variables: bool,
    /// It has a FROM clause, if only of tables without columns.
    pub has_from: bool,
    /// The tables, views and subqueries in FROM, each with the column ids that were made for it.
    pub from_items: Vec<(Arc<str>, std::ops::Range<ColId>)>,
    /// Names of the FROM items to the left of the one that is being bound.
    pub lateral: Vec<Vec<Entry>>,
    /// Calls of GROUPING, and their arguments.
    pub groupings: Vec<(ColId, Vec<Expr>)>,
    /// Functions returning sets that the select list called, inner ones first.
    pub set_functions: Vec<(Vec<ColId>, SetCall)>,
    pub set_functions_allowed: bool,
    pub windows: window::Windows,
}

/// Binds one statement.
pub struct Binder<'a> {
    pub(crate) catalog: &'a dyn CatalogView,
    pub(crate) settings: &'a Settings,
    /// The text that errors point into. It is empty while a stored definition is bound.
    source: &'a str,
    /// The strings of that text, by the address of their value, which copies of a literal share.
    strings: rustc_hash::FxHashMap<usize, Span>,
    /// What those that are dates, times or intervals were read as, by their first byte.
    pub(crate) constants: Vec<(u32, Binding)>,
    pub(crate) params: Vec<Option<Type>>,
    /// Each time that a parameter without a type got one: its number, and that type with its modifier.
    pub(crate) inferred: Vec<(usize, Type)>,
    /// By column id.
    pub cols: Vec<ColInfo>,
    pub(crate) scopes: Vec<Scope>,
    /// Columns that an outer join fills with NULL where it finds no row.
    outer_joined: std::collections::BTreeSet<ColId>,
    markers: rows::Markers,
    /// The declared types of columns that have a domain.
    domains: std::collections::BTreeMap<ColId, Type>,
    /// The fields of columns that hold row values.
    row_fields: std::collections::BTreeMap<ColId, Fields>,
    /// The columns of the subqueries that run once for several assignments.
    pub(crate) shared_rows: Vec<ColId>,
    /// All WITH queries, by number.
    pub ctes: Vec<CteDef>,
    /// Changes beside the main statement, each with its number as a WITH query.
    pub(crate) changes: Vec<(usize, Bound)>,
    /// The next WITH clause is that of the whole statement.
    at_top: bool,
    /// Those in sight, innermost last.
    cte_scope: Vec<(String, with::Source)>,
    /// Work tables that a WITH query inside the recursive term reads.
    work_readers: with::WorkReaders,
    /// WITH queries so far, shared or not.
    cte_count: usize,
    collations: derivation::Collations,
    /// The expression is to match an index of an earlier release, and so follows its rules.
    matches_earlier_index: bool,
    /// While a definition is bound to learn what it means.
    pub(crate) notes: Option<std::cell::RefCell<notes::Notes>>,
    views: view::Views,
    permissions: permissions::Permissions,
    /// Constants are computed; not so for an expression that is only printed.
    folds: bool,
    pub(crate) calls: routine::Calls,
    inlining: inline::Inlining,
    /// The view that the statement changes a table through.
    through: Option<view_target::Through>,
    /// Tables by instance: descriptor and column ids.
    pub(crate) instances: Vec<(Arc<TableDescriptor>, Vec<ColId>)>,
    /// Oids of the other tables of the foreign keys that the statement concerns.
    pub(crate) linked: Vec<u32>,
    /// Oids of the sequences that it uses.
    pub(crate) sequences: Vec<u32>,
    /// Oids of the tables that its queries AS OF SYSTEM TIME read.
    pub(crate) read_in_the_past: Vec<u32>,
    /// Oids of the views, topics and system tables that it reads.
    pub(crate) computed: Vec<u32>,
    /// Oids of the tables that referential actions may change.
    pub(crate) cascades: Vec<u32>,
    /// The columns that stored expressions name.
    pub(crate) references: Vec<ColId>,
    /// A literal was read whose meaning depends on settings or the time.
    pub settings_dependent: bool,
    /// Joins of the queries that are being bound.
    pub(crate) joins: usize,
    /// The stored expression that is being bound, if one is.
    pub(crate) stored: Option<Stored>,
    /// The stack that it runs on.
    pub(crate) depth: Depth,
    /// It is not enough: nothing was bound.
    pub(crate) needs_depth: bool,
}

impl<'a> Binder<'a> {
    /// Calls `bind` with a binder for a tree whose locations are those of `source`: on a stack for that depth, and within the
    /// bounds of `isochrone_syntax::compile`. Calls it again on a larger stack if a stored expression is deeper than the statement.
    pub fn run<R>(
        catalog: &'a dyn CatalogView,
        settings: &'a Settings,
        source: &'a str,
        param_types: &[Option<Type>],
        depth: Depth,
        bind: impl Fn(&mut Binder<'a>) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let on = |depth: Depth| {
            depth.run(|| {
                let mut binder = Binder::new(catalog, settings, source, param_types, depth);
                let mut result = compile::bounded(source, settings, || bind(&mut binder));
                if let Some(markers) = binder.markers.for_next_pass().filter(|_| result.is_ok()) {
                    binder = Binder { markers, ..Binder::new(catalog, settings, source, param_types, depth) };
                    result = compile::bounded(source, settings, || bind(&mut binder));
                }
                (result, binder.needs_depth)
            })
        };
        match on(depth) {
            (Err(_), true) => on(Depth::Deep).0,
            (result, _) => result,
        }
    }

    fn new(
        catalog: &'a dyn CatalogView,
        settings: &'a Settings,
        source: &'a str,
        param_types: &[Option<Type>],
        depth: Depth,
    ) -> Binder<'a> {
        // Settings that are no session's know no labels of enums yet.
        if let Some(names) = catalog.names().filter(|_| !settings.catalog.is_set()) {
            settings.catalog.set((0, 0), || SessionNames(names.clone()));
        }
        Binder {
            catalog,
            settings,
            source,
            strings: Default::default(),
            constants: Vec::new(),
            params: param_types.iter().map(|t| t.filter(|t| *t != Type::Unknown)).collect(),
            inferred: Vec::new(),
            cols: Vec::new(),
            scopes: Vec::new(),
            outer_joined: Default::default(),
            markers: Default::default(),
            domains: Default::default(),
            row_fields: Default::default(),
            shared_rows: Vec::new(),
            ctes: Vec::new(),
            changes: Vec::new(),
            at_top: false,
            cte_scope: Vec::new(),
            work_readers: Default::default(),
            cte_count: 0,
            notes: None,
            collations: Default::default(),
            matches_earlier_index: false,
            views: view::Views::default(),
            permissions: Default::default(),
            folds: true,
            calls: routine::Calls::default(),
            inlining: Default::default(),
            through: None,
            instances: Vec::new(),
            linked: Vec::new(),
            sequences: Vec::new(),
            read_in_the_past: Vec::new(),
            computed: Vec::new(),
            cascades: Vec::new(),
            references: Vec::new(),
            settings_dependent: false,
            joins: 0,
            stored: None,
            depth,
            needs_depth: false,
        }
    }

    /// [`Binder::statement`] before its scalar calls are inlined.
    fn statement_as_written(&mut self, statement: &ast::Dml) -> Result<Bound, Error> {
        self.at_top = true;
        self.dml(statement)
    }

    /// A statement, or one of its WITH clause.
    fn dml(&mut self, statement: &ast::Dml) -> Result<Bound, Error> {
        match statement {
            ast::Dml::Query(q) => self.query(q, false).map(Bound::Query),
            ast::Dml::Insert(i) => {
                self.with_clause(i.with.as_ref())?;
                self.change(|b| Ok(Bound::Insert(Box::new(b.insert(i)?))))
            }
            ast::Dml::Update(u) => {
                self.with_clause(u.with.as_ref())?;
                self.change(|b| Ok(Bound::Update(Box::new(b.update(u)?))))
            }
            ast::Dml::Delete(d) => {
                self.with_clause(d.with.as_ref())?;
                self.change(|b| Ok(Bound::Delete(Box::new(b.delete(d)?))))
            }
            ast::Dml::Merge(m) => {
                self.with_clause(m.with.as_ref())?;
                let merge = Bound::Merge(Box::new(self.merge(m)?));
                self.expand_virtual_in_change(merge)
            }
            ast::Dml::Call(call) => {
                self.at_top = false;
                self.call_statement(call).map(Bound::Query).map_err(|error| self.at(error, call.name.span))
            }
        }
    }

    /// The parameters' types: those nothing decided are text.
    pub fn param_types(&self) -> Vec<Type> {
        self.params.iter().map(|t| t.unwrap_or(Type::Text)).collect()
    }

    pub(crate) fn new_col(&mut self, name: &str, ty: Type) -> ColId {
        compile::build(1);
        self.cols.push(ColInfo { name: name.into(), ty, table_oid: 0, attnum: 0, instance: None });
        (self.cols.len() - 1) as ColId
    }

    pub(crate) fn col_expr(&self, col: ColId) -> Expr {
        self.note_column(col);
        self.note_field_use(col);
        self.unrecorded_col(col)
    }

    /// As [`Binder::col_expr`], but a definition does not come to depend on the column.
    fn unrecorded_col(&self, col: ColId) -> Expr {
        self.note_use(col);
        Expr::col(col, self.cols[col as usize].ty)
    }

    /// Column ids for a table's columns.
    pub(crate) fn table_cols(&mut self, table: &Arc<TableDescriptor>) -> Vec<ColId> {
        compile::build(table.columns.len());
        let instance = self.instances.len();
        let cols: Vec<ColId> = table
            .columns
            .iter()
            .map(|c| {
                self.cols.push(ColInfo {
                    name: c.name.as_str().into(),
                    ty: c.ty,
                    table_oid: table.oid,
                    attnum: c.id as i16,
                    instance: Some(instance),
                });
                (self.cols.len() - 1) as ColId
            })
            .collect();
        self.note_domains(table, &cols);
        self.note_collations(table, &cols);
        self.instances.push((table.clone(), cols.clone()));
        cols
    }

    /// Entries for a table's columns under a name.
    pub(crate) fn table_entries(table: &TableDescriptor, cols: &[ColId], alias: &Arc<str>) -> Vec<Entry> {
        let schema: Option<Arc<str>> = (**alias == *table.name).then(|| table.schema.as_str().into());
        table
            .columns
            .iter()
            .zip(cols)
            .map(|(c, &col)| Entry {
                schema: schema.clone(),
                qualifier: Some(alias.clone()),
                name: c.name.as_str().into(),
                col,
                bare: true,
                visible: !c.hidden,
                stored: table.plain_view().is_none(),
                origin: Some(ColumnOrigin::of(table, c.id)),
            })
            .collect()
    }

    /// A new row of a table under a name: the entries that users can see, and the ids of all columns.
    pub(crate) fn row_entries(
        &mut self,
        table: &Arc<TableDescriptor>,
        name: &str,
    ) -> (Vec<Entry>, Vec<ColId>) {
        let cols = self.table_cols(table);
        let mut entries = Self::table_entries(table, &cols, &name.into());
        entries.retain(|entry| entry.visible);
        (entries, cols)
    }

    /// Gives an error this position, unless it has one.
    pub(crate) fn at(&self, error: Error, span: Span) -> Error {
        // These are no faults of the text. PostgreSQL raises them only when the statement runs.
        let is_late =
            matches!(error.sqlstate, SqlState::STRING_DATA_RIGHT_TRUNCATION | SqlState::QUERY_CANCELED);
        if is_late { error } else { span.locate(error, self.source) }
    }

    pub(crate) fn scope(&mut self) -> &mut Scope {
        self.scopes.last_mut().expect("a scope is open while expressions are bound")
    }

    /// Finds a column by name, from the innermost query outwards.
    pub(crate) fn resolve(
        &self,
        schema: Option<&str>,
        qualifier: Option<&str>,
        name: &str,
    ) -> Result<ColId, Error> {
        compile::step();
        let mut qualifier_seen = false;
        for scope in self.scopes.iter().rev() {
            let mut found: Option<ColId> = None;
            for e in &scope.entries {
                let fits = match qualifier {
                    None => e.bare && !e.is_alias(),
                    Some(q) => {
                        let same = e.qualifier.as_deref() == Some(q)
                            && schema.is_none_or(|s| e.schema.as_deref() == Some(s));
                        qualifier_seen |= same;
                        same
                    }
                };
                if fits && &*e.name == name {
                    if found.is_some_and(|f| f != e.col) {
                        let error = Error::new(
                            SqlState::AMBIGUOUS_COLUMN,
                            format!("column reference \"{name}\" is ambiguous"),
                        );
                        return Err(error);
                    }
                    found = Some(e.col);
                }
            }
            if let Some(col) = found {
                return Ok(col);
            }
        }
        let mut entries = self.scopes.iter().rev().flat_map(|s| &s.entries);
        if qualifier.is_none()
            && let Some(e) = entries.find(|e| e.is_alias() && *e.name == *name)
        {
            return Ok(e.col);
        }
        let error = match qualifier {
            Some(q) if !qualifier_seen => {
                Error::new(SqlState::UNDEFINED_TABLE, format!("missing FROM-clause entry for table \"{q}\""))
            }
            Some(q) => Error::new(SqlState::UNDEFINED_COLUMN, format!("column {q}.{name} does not exist")),
            None => Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")),
        };
        let is_hidden = |table: &TableDescriptor| {
            table.hidden_region_position().is_some_and(|at| table.columns[at].name == name)
        };
        match self.instances.iter().any(|(table, _)| is_hidden(table)) {
            true => Err(error.with_hint(isochrone_catalog::descriptor::OWN_REGION_COLUMN)),
            false => Err(error),
        }
    }

    /// Runs `f` with a context for folding.
    pub(crate) fn fold<R>(&self, f: impl FnOnce(&EvalContext<'_>) -> R) -> R {
        EvalContext::with_settings(self.settings, f)
    }

    /// An error that ends the binding if it must begin anew on another stack ([`Binder::needs_depth`]).
    fn needs(&mut self, depth: Depth) -> Result<(), Error> {
        if depth <= self.depth {
            return Ok(());
        }
        self.needs_depth = true;
        Err(Error::internal("the statement is deeper than its text tells"))
    }

    /// What is bound stands on so many joins or WITH queries, which a comma may part in the text.
    pub(crate) fn stands_on(&mut self, others: usize) -> Result<(), Error> {
        if others > SHALLOW_ROW_MAX { self.needs(Depth::Deep) } else { Ok(()) }
    }

    /// Binds the text of a stored expression over a table's columns.
    pub(crate) fn stored_expr(
        &mut self,
        text: &str,
        stored: Stored,
        entries: Vec<Entry>,
    ) -> Result<Expr, Error> {
        let tree = opening::open(text, parse_stored_expression, self.catalog.names(), &entries)?;
        self.needs(tree.depth())?;
        let source = std::mem::take(&mut self.source);
        let bound = self.stored_tree(&tree, stored.of_text(text), entries);
        self.source = source;
        bound
    }

    /// Binds an expression that is to be stored. Its literals are read as its place will read them.
    pub(crate) fn define_expression(
        &mut self,
        tree: &ast::Expr,
        stored: Stored,
        entries: Vec<Entry>,
    ) -> Result<(), Error> {
        let ty = self.plain(stored.yields)?;
        let value = self.stored_tree(tree, stored, entries)?;
        if value.ty == Type::Unknown || ty.is_row() && rows::constructed(&value).is_some() {
            // The fields of an interval say what its numbers mean. Other modifiers apply at each use.
            let ty = if matches!(ty, Type::Interval(_)) { ty } else { ty.base() };
            self.cast_to(value, ty, isochrone_types::CastContext::Assignment)?;
        }
        Ok(())
    }

    fn stored_tree(&mut self, tree: &ast::Expr, stored: Stored, entries: Vec<Entry>) -> Result<Expr, Error> {
        let scopes = std::mem::take(&mut self.scopes);
        self.scopes.push(Scope { entries, no_aggregates: Some(stored.plural()), ..Scope::default() });
        let wanted = self.plain(stored.yields).ok().filter(|ty| lookup::follows_path(*ty));
        let outer = self.stored.replace(stored);
        // A bare literal that names an object is read here, where the session's search path does not count.
        let bound = self.expr(tree).and_then(|e| match wanted {
            Some(ty) if e.ty == Type::Unknown => self.coerce(e, ty),
            _ => Ok(e),
        });
        self.scopes = scopes;
        self.stored = outer;
        bound
    }

    fn check_table(&mut self, table: &Arc<TableDescriptor>) -> Result<(), Error> {
        for position in 0..table.columns.len() {
            match self.default_of(table, position) {
                // What a column's type is too narrow for is refused when it is used, as in PostgreSQL.
                Err(e)
                    if e.sqlstate == SqlState::STRING_DATA_RIGHT_TRUNCATION
                        || e.sqlstate == SqlState::NUMERIC_VALUE_OUT_OF_RANGE => {}
                other => drop(other?),
            }
        }
        let cols = self.table_cols(table);
        self.checks(table, &cols).map(drop)
    }

    /// The default of a column, as an expression of its type; NULL without one.
    pub(crate) fn default_of(&mut self, table: &TableDescriptor, position: usize) -> Result<Expr, Error> {
        let column = &table.columns[position];
        if let Some((view, position)) = self.through(table).and_then(|t| t.default_of(position)) {
            if column.is_generated() {
                return Err(dml::not_insertable(column));
            }
            return self.default_of(&view, position);
        }
        // A generated column is computed when its row is whole.
        let default = self.catalog.names().map_or(column.default.as_ref(), |names| names.default_of(column));
        match default.filter(|_| !column.is_generated()) {
            None if default.is_none() && table.region_position() == Some(position) => {
                Ok(Expr::constant(crate::regions::default_region(table, column, self.catalog)?, column.ty))
            }
            None if column.domain.is_some() && default.is_none() => {
                self.coerce(Expr::constant(Datum::Null, column.ty), column.declared())
            }
            None => Ok(Expr::constant(Datum::Null, column.ty)),
            Some(text) => {
                let allowed = self.permissions.denied.is_none();
                let e = self.stored_expr(text, Stored::of(table, true).yielding(column.ty), Vec::new())?;
                // These sequences are part of the table.
                self.permissions.denied.take_if(|_| allowed && (column.hidden || column.is_identity()));
                self.assign(e, column.declared(), &column.name)
            }
        }
    }
}

/// A DEFAULT or a CHECK of a table.
pub(crate) struct Stored {
    /// The schema of the table: where names are looked up.
    schema: String,
    /// The oid of the table or routine that it belongs to.
    holder: u32,
    pub is_default: bool,
    is_bound: bool,
    /// The type that its value is assigned to, if that is known.
    yields: Type,
    /// The routines and types that its text names (NS2), while that is bound.
    oids: std::collections::BTreeSet<u32>,
    /// The users' casts that a bound text has recorded.
    casts: Vec<u32>,
}

impl Stored {
    pub fn of(table: &TableDescriptor, is_default: bool) -> Stored {
        Stored::in_schema(&table.schema, table.oid, is_default)
    }

    pub fn in_schema(schema: &str, holder: u32, is_default: bool) -> Stored {
        Stored {
            schema: schema.to_owned(),
            holder,
            is_default,
            is_bound: false,
            yields: Type::Unknown,
            oids: Default::default(),
            casts: Vec::new(),
        }
    }

    /// With the oids that a text of cluster version 2 lists.
    pub fn of_text(self, text: &str) -> Stored {
        let casts = isochrone_catalog::bound::casts_in(text);
        Stored { oids: isochrone_catalog::stored::split(text).0, casts, is_bound: is_bound(text), ..self }
    }

    pub fn yielding(self, yields: Type) -> Stored {
        Stored { yields, ..self }
    }

    pub fn singular(&self) -> &'static str {
        if self.is_default { "DEFAULT expression" } else { "check constraint, index or generated column" }
    }

    pub fn plural(&self) -> &'static str {
        if self.is_default {
            "DEFAULT expressions"
        } else {
            "check constraints, indexes or generated columns"
        }
    }
}

/// Do the defaults and checks of the table mean something? Each is bound once, as INSERT will.
pub fn check_stored(
    catalog: &dyn CatalogView,
    settings: &Settings,
    table: &Arc<TableDescriptor>,
) -> Result<(), Error> {
    Binder::run(catalog, settings, "", &[], Depth::Shallow, |binder| binder.check_table(table))
}

/// 54001.
pub fn too_many(message: String) -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, message)
}
