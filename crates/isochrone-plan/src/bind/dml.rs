//! Binding of INSERT, UPDATE and DELETE.

use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use isochrone_catalog::relation::Relation;
use isochrone_catalog::routines::Event;
use isochrone_syntax::name::Name;
use isochrone_syntax::parse::marks::OVERRIDING;
use isochrone_types::{Error, SqlState, Type};
use sqlparser::ast::{self, AssignmentTarget, FromTable, OnConflictAction, OnInsert, SetExpr, TableObject};

use super::assign::Parts;
use super::from::check_aliases;
use super::{Binder, Entry, Scope, Stored, ident, name_parts};
use crate::expr::{ColId, Expr};
use crate::rel::{JoinKind, Rel};

/// INSERT. Expressions over the new row refer to `cols`.
pub struct BoundInsert {
    /// Into what.
    pub table: Arc<TableDescriptor>,
    /// A column id for each of its columns: the new row.
    pub cols: Vec<ColId>,
    /// Where rows come from.
    pub source: Rel,
    /// Its columns, already of the targets' types.
    pub source_cols: Vec<ColId>,
    /// Positions of the columns they go to.
    pub targets: Vec<usize>,
    /// Defaults for the other columns, the row id among them: position and value.
    pub defaults: Vec<(usize, Expr)>,
    /// CHECK constraints.
    pub checks: Vec<(String, Expr)>,
    /// ON CONFLICT.
    pub conflict: Option<BoundConflict>,
    /// The system column `xmax` in RETURNING: 0 for a row that was inserted, and not updated.
    pub xmax: ColId,
    /// RETURNING.
    pub returning: Option<Vec<(String, Expr)>>,
}

/// ON CONFLICT.
pub struct BoundConflict {
    /// The unique index it speaks of: 0 the primary key, n the n-th secondary index; `None`: any.
    pub index: Option<usize>,
    /// What to do.
    pub action: BoundConflictAction,
    /// Under row-level security: one check of the old row, then all checks of the updated one. Else empty.
    pub checks: Vec<(String, Expr)>,
}

/// DO NOTHING or DO UPDATE.
pub enum BoundConflictAction {
    /// Keeps the old row.
    Nothing,
    /// Changes the old row.
    Update {
        /// Column ids of the proposed row (`excluded`); the old row has the statement's `cols`.
        excluded: Vec<ColId>,
        /// Positions and values.
        set: Vec<(usize, Expr)>,
        /// WHERE.
        filter: Option<Expr>,
    },
}

/// UPDATE. `rel` makes the old row's columns (`cols`) and those of FROM.
pub struct BoundUpdate {
    /// What.
    pub table: Arc<TableDescriptor>,
    /// Column ids of the old row.
    pub cols: Vec<ColId>,
    /// Rows to change.
    pub rel: Rel,
    /// What made them qualify: evaluated again when a row has changed.
    pub predicates: Vec<Expr>,
    /// Positions and values.
    pub set: Vec<(usize, Expr)>,
    /// CHECK constraints over `cols`, which then stand for the new row.
    pub checks: Vec<(String, Expr)>,
    /// RETURNING; `cols` stand for the new row.
    pub returning: Option<Vec<(String, Expr)>>,
}

/// DELETE.
pub struct BoundDelete {
    /// From what.
    pub table: Arc<TableDescriptor>,
    /// Column ids of the old row.
    pub cols: Vec<ColId>,
    /// Rows to delete.
    pub rel: Rel,
    /// What made them qualify.
    pub predicates: Vec<Expr>,
    /// RETURNING.
    pub returning: Option<Vec<(String, Expr)>>,
}

/// A table to change, its columns, its name in the statement.
type Target = (Arc<TableDescriptor>, Vec<ColId>, Arc<str>);

impl Binder<'_> {
    fn target(
        &mut self,
        name: &ast::ObjectName,
        aliased: bool,
        event: Option<Event>,
    ) -> Result<Arc<TableDescriptor>, Error> {
        let (table, source) = self.present_name(Name::of(name)?)?;
        self.note_place(name, aliased)?;
        self.note_target(name);
        self.views.targets.extend(source);
        match self.catalog.relation(&table)? {
            Some(Relation::Table(t)) => self.target_for(t, event),
            Some(Relation::Virtual(_)) => Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{table}\" is a system catalog"),
            )),
            None => {
                let error =
                    Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{table}\" does not exist"));
                Err(self.at(error, sqlparser::ast::Spanned::span(name)))
            }
        }
    }

    pub(super) fn position(&self, table: &TableDescriptor, name: &ast::Ident) -> Result<usize, Error> {
        if let Some(view) = self.through(table) {
            return view.position(name);
        }
        let n = ident(name);
        table.position_of(&n).filter(|&p| !table.columns[p].hidden).ok_or_else(|| {
            let error = Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{n}\" of relation \"{}\" does not exist", table.name),
            );
            self.at(error, name.span)
        })
    }

    pub(crate) fn checks(
        &mut self,
        table: &TableDescriptor,
        cols: &[ColId],
    ) -> Result<Vec<(String, Expr)>, Error> {
        let alias: Arc<str> = table.name.as_str().into();
        let mut out = Vec::new();
        for c in &table.checks {
            let entries = Self::table_entries(table, cols, &alias);
            let e = self.stored_expr(&c.expr, Stored::of(table, false), entries)?;
            out.push((c.name.clone(), self.boolean(e, "CHECK")?));
        }
        Ok(out)
    }

    fn returning(
        &mut self,
        items: Option<&Vec<ast::SelectItem>>,
        entries: Vec<Entry>,
    ) -> Result<Option<Vec<(String, Expr)>>, Error> {
        let Some(items) = items else { return Ok(None) };
        self.scopes.push(Scope { entries, no_aggregates: Some("RETURNING"), ..Scope::default() });
        let bound = self.select_items(items, false);
        self.scopes.pop();
        bound.map(Some)
    }

    pub(super) fn insert(&mut self, i: &ast::Insert) -> Result<BoundInsert, Error> {
        if i.or.is_some() || i.ignore || i.overwrite || i.replace_into || i.partitioned.is_some() {
            return Err(Error::unsupported("this form of INSERT"));
        }
        if i.output.is_some() || i.insert_alias.is_some() || !i.assignments.is_empty() {
            return Err(Error::unsupported("this form of INSERT"));
        }
        let TableObject::TableName(name) = &i.table else {
            return Err(Error::unsupported("INSERT into this"));
        };
        let table = self.target(name, i.table_alias.is_some(), Some(Event::Insert))?;
        if table.view.is_some() && i.on.is_some() {
            return Err(Error::unsupported("ON CONFLICT on a view with INSTEAD OF triggers"));
        }
        let cols = self.table_cols(&table);
        let mut targets: Vec<usize> = Vec::new();
        let mut overriding = None;
        let mut parts = Parts::of(&table);
        for c in &i.columns {
            if let [ast::ObjectNamePart::Identifier(id)] = c.0.as_slice()
                && let Some(whose) = id.value.strip_prefix(OVERRIDING)
            {
                overriding = Some(whose);
                continue;
            }
            let p = self.target_position(&mut parts, c)?;
            if targets.contains(&p) {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{}\" specified more than once", table.columns[p].name),
                ));
            }
            targets.push(p);
        }
        let explicit = !targets.is_empty();
        if !explicit {
            let all = || (0..table.columns.len()).filter(|&p| !table.columns[p].hidden).collect();
            targets = self.through(&table).map_or_else(all, |view| view.targets());
        }
        let (source, mut source_cols) = match &i.source {
            None => {
                targets.clear();
                (Rel::One, Vec::new())
            }
            Some(q) => self.insert_source(q, &parts.table, &mut targets, explicit)?,
        };
        for n in (0..targets.len()).rev() {
            let column = &parts.table.columns[targets[n]];
            let defaulted = || matches!(i.source.as_ref().map(|q| &*q.body), Some(SetExpr::Values(v)) if v.rows.iter().all(|r| r.content.get(n).is_some_and(is_default)));
            match (column.generated, overriding) {
                (Generated::Always, None) | (Generated::Stored, _) if !defaulted() => {
                    return Err(generated(
                        format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name),
                        column,
                    ));
                }
                (Generated::Always | Generated::ByDefault, Some("user")) if !defaulted() => {
                    targets.remove(n);
                    source_cols.remove(n);
                }
                _ => {}
            }
        }
        let source = self.join_inserted(parts, source, &mut source_cols, &mut targets)?;
        let mut defaults = Vec::new();
        for p in 0..table.columns.len() {
            if !targets.contains(&p) {
                defaults.push((p, self.default_of(&table, p)?));
            }
        }
        let alias: Arc<str> = match &i.table_alias {
            Some(a) => ident(&a.alias).into(),
            None => self.target_name(&table),
        };
        let checks = self.checks(&table, &cols)?;
        let conflict = match &i.on {
            None => None,
            Some(OnInsert::OnConflict(c)) => Some(self.on_conflict(c, &table, &cols, &alias)?),
            Some(_) => return Err(Error::unsupported("ON DUPLICATE KEY UPDATE")),
        };
        let mut entries = self.target_entries(&table, &cols, &alias);
        let xmax = self.new_col("xmax", Type::Int8);
        entries.extend(entries.first().cloned().map(|e| Entry {
            name: "xmax".into(),
            col: xmax,
            visible: false,
            ..e
        }));
        let returning = self.returning(i.returning.as_ref(), entries)?;
        Ok(BoundInsert {
            xmax,
            table,
            cols,
            source,
            source_cols,
            targets,
            defaults,
            checks,
            conflict,
            returning,
        })
    }

    fn insert_source(
        &mut self,
        q: &ast::Query,
        table: &Arc<TableDescriptor>,
        targets: &mut Vec<usize>,
        explicit: bool,
    ) -> Result<(Rel, Vec<ColId>), Error> {
        let too_many = |n: usize, targets: usize| {
            Error::syntax(if n > targets {
                "INSERT has more expressions than target columns"
            } else {
                "INSERT has more target columns than expressions"
            })
        };
        let plain = q.with.is_none() && q.order_by.is_none() && q.limit_clause.is_none() && q.fetch.is_none();
        if let (SetExpr::Values(v), true) = (q.body.as_ref(), plain)
            && !self.spreads(v)
        {
            let width = v.rows.first().map_or(0, |r| r.content.len());
            if v.rows.iter().any(|r| r.content.len() != width) {
                return Err(Error::syntax("VALUES lists must all be the same length"));
            }
            if width > targets.len() || (explicit && width < targets.len()) {
                return Err(too_many(width, targets.len()));
            }
            targets.truncate(width);
            self.scopes.push(Scope {
                no_aggregates: Some("VALUES"),
                set_functions_allowed: v.rows.len() == 1 && self.scopes.is_empty(),
                ..Scope::default()
            });
            let rows = self.insert_rows(v, table, targets);
            let sets = self.scopes.pop().unwrap_or_default().set_functions;
            let rows = rows?;
            let cols = targets
                .iter()
                .map(|&p| self.new_col(&table.columns[p].name, table.columns[p].ty))
                .collect::<Vec<_>>();
            if !sets.is_empty() {
                super::sets::refuse_conditional(&sets, &rows[0])?;
                let exprs = cols.iter().copied().zip(rows.into_iter().flatten()).collect();
                return Ok((
                    Rel::Project { input: Box::new(self.expand_sets(Rel::One, sets)?), exprs },
                    cols,
                ));
            }
            return Ok((Rel::Values { cols: cols.clone(), rows }, cols));
        }
        let mut query = self.query(q, true)?;
        let width = query.out.len();
        if width > targets.len() || (explicit && width < targets.len()) {
            return Err(too_many(width, targets.len()));
        }
        targets.truncate(width);
        let mut exprs = Vec::new();
        let mut cols = Vec::new();
        for (o, &p) in query.out.iter_mut().zip(targets.iter()) {
            let column = &table.columns[p];
            if o.ty == Type::Unknown {
                self.retype(&mut query.rel, o.col, column.ty.base())?;
                o.ty = column.ty.base();
            }
            let e = self.assign(Expr::col(o.col, o.ty), column.declared(), &column.name)?;
            let col = self.new_col(&column.name, column.ty);
            exprs.push((col, e));
            cols.push(col);
        }
        Ok((Rel::Project { input: Box::new(query.rel), exprs }, cols))
    }

    fn insert_rows(
        &mut self,
        v: &ast::Values,
        table: &Arc<TableDescriptor>,
        targets: &[usize],
    ) -> Result<Vec<Vec<Expr>>, Error> {
        let mut rows = Vec::with_capacity(v.rows.len());
        for r in &v.rows {
            let mut row = Vec::with_capacity(targets.len());
            for (e, &p) in r.content.iter().zip(targets) {
                row.push(self.value_or_default(e, table, p)?);
            }
            rows.push(row);
        }
        Ok(rows)
    }

    /// An expression assigned to a column, or DEFAULT.
    fn value_or_default(
        &mut self,
        e: &ast::Expr,
        table: &Arc<TableDescriptor>,
        p: usize,
    ) -> Result<Expr, Error> {
        if is_default(e) {
            if table.columns[p].id == 0 {
                return Err(Error::unsupported("DEFAULT for a part of a column"));
            }
            return self.default_of(table, p);
        }
        let column = &table.columns[p];
        let bound = self.expr(e)?;
        self.assign(bound, column.declared(), &column.name)
            .map_err(|err| self.at(err, sqlparser::ast::Spanned::span(e)))
    }

    fn on_conflict(
        &mut self,
        c: &ast::OnConflict,
        table: &Arc<TableDescriptor>,
        cols: &[ColId],
        alias: &Arc<str>,
    ) -> Result<BoundConflict, Error> {
        let index = match &c.conflict_target {
            None => None,
            Some(ast::ConflictTarget::Columns(names)) => Some(self.arbiter(names, table, cols, alias)?),
            Some(ast::ConflictTarget::OnConstraint(name)) => {
                let name = name_parts(name)?.pop().unwrap_or_default();
                let found = if table.primary.name == name && !table.has_row_id() {
                    Some(0)
                } else {
                    table.indexes.iter().position(|i| i.unique && i.name == name).map(|i| i + 1)
                };
                Some(found.ok_or_else(|| {
                    Error::new(
                        SqlState::UNDEFINED_OBJECT,
                        format!("constraint \"{name}\" for table \"{}\" does not exist", table.name),
                    )
                })?)
            }
        };
        if let Some(index) = index {
            // Whether there is a conflict tells what the key's columns hold.
            self.target_entries(table, cols, alias);
            let key = index.checked_sub(1).map_or(&table.primary, |n| &table.indexes[n]);
            key.columns
                .iter()
                .filter_map(|(id, _)| table.position(*id))
                .for_each(|at| self.note_use(cols[at]));
        }
        let action = match &c.action {
            OnConflictAction::DoNothing => BoundConflictAction::Nothing,
            OnConflictAction::DoUpdate(u) => {
                if index.is_none() {
                    return Err(Error::syntax(
                        "ON CONFLICT DO UPDATE requires inference specification or constraint name",
                    ));
                }
                let excluded = self.table_cols(table);
                let mut entries = self.target_entries(table, cols, alias);
                entries.extend(self.target_entries(table, &excluded, &"excluded".into()).into_iter().map(
                    |mut e| {
                        e.bare = false;
                        e
                    },
                ));
                self.scopes.push(Scope { entries, no_aggregates: Some("UPDATE"), ..Scope::default() });
                let set = self.assignments(&u.assignments, table, cols);
                let filter = match &u.selection {
                    Some(f) => self.condition(f, "WHERE").map(Some),
                    None => Ok(None),
                };
                self.scopes.pop();
                BoundConflictAction::Update { excluded, set: set?, filter: filter? }
            }
        };
        Ok(BoundConflict { index, action, checks: Vec::new() })
    }

    pub(super) fn assignments(
        &mut self,
        list: &[ast::Assignment],
        table: &Arc<TableDescriptor>,
        cols: &[ColId],
    ) -> Result<Vec<(usize, Expr)>, Error> {
        let mut set: Vec<(usize, Expr)> = Vec::new();
        let mut parts = Parts::of(table);
        for a in list {
            let mut selected = Vec::new().into_iter();
            let pairs: Vec<(&ast::ObjectName, &ast::Expr)> = match &a.target {
                AssignmentTarget::ColumnName(name) => vec![(name, &a.value)],
                AssignmentTarget::Tuple(names) => {
                    let values: Vec<&ast::Expr> = match &a.value {
                        ast::Expr::Tuple(values) => values.iter().collect(),
                        ast::Expr::Nested(v) if names.len() == 1 => vec![v],
                        ast::Expr::Function(f) if f.name.to_string().eq_ignore_ascii_case("row") => {
                            match &f.args {
                                ast::FunctionArguments::List(l) => {
                                    l.args.iter().map(super::function::argument).collect::<Result<_, _>>()?
                                }
                                _ => Vec::new(),
                            }
                        }
                        ast::Expr::Subquery(query) => {
                            selected = self.subquery_values(query)?.into_iter();
                            vec![&a.value; selected.len()]
                        }
                        _ => return Err(Error::unsupported("this source of several columns")),
                    };
                    if values.len() != names.len() {
                        return Err(Error::syntax("number of columns does not match number of values"));
                    }
                    names.iter().zip(values).collect()
                }
            };
            for (name, value) in pairs {
                let p = self.target_position(&mut parts, name)?;
                let table = &parts.table;
                if set.iter().any(|(q, _)| *q == p) {
                    return Err(Error::syntax(format!(
                        "multiple assignments to same column \"{}\"",
                        table.columns[p].name
                    )));
                }
                let column = &table.columns[p];
                let is_fixed = column.generated == Generated::Stored
                    || column.generated == Generated::Always && !self.catalog.is_applying();
                if is_fixed && !is_default(value) {
                    return Err(generated(
                        format!("column \"{}\" can only be updated to DEFAULT", column.name),
                        column,
                    ));
                }
                let e = match selected.next() {
                    Some(e) => self.assign(e, column.declared(), &column.name)?,
                    None => self.value_or_default(value, table, p)?,
                };
                set.push((p, e));
            }
        }
        self.join_parts(parts, set, Some(cols))
    }

    /// The table to change, its alias, and the relation of it alone.
    pub(super) fn changed(&mut self, t: &ast::TableWithJoins, event: Option<Event>) -> Result<Target, Error> {
        let ast::TableFactor::Table { name, alias, args: None, .. } = &t.relation else {
            return Err(Error::unsupported("changing this"));
        };
        if !t.joins.is_empty() {
            return Err(Error::syntax("a join is not allowed here"));
        }
        let table = self.target(name, alias.is_some(), event)?;
        let cols = self.table_cols(&table);
        let alias: Arc<str> =
            alias.as_ref().map_or_else(|| self.target_name(&table), |a| ident(&a.name).into());
        Ok((table, cols, alias))
    }

    fn changed_rows(
        &mut self,
        target: (&Arc<TableDescriptor>, &[ColId], &Arc<str>),
        others: Option<&[ast::TableWithJoins]>,
        selection: Option<&ast::Expr>,
    ) -> Result<(Rel, Vec<Expr>), Error> {
        let (table, cols, alias) = target;
        let mut rel = Rel::Table { table: table.clone(), cols: cols.to_vec(), alias: alias.clone() };
        if table.view.is_some() {
            let (input, shown) = self.read(table, alias)?;
            rel = Rel::Project {
                input: Box::new(input),
                exprs: cols.iter().zip(shown).map(|(col, shown)| (*col, self.col_expr(shown))).collect(),
            };
        }
        let mut entries = self.target_entries(table, cols, alias);
        if let Some(others) = others {
            let (right, more) = self.bind_from(others)?;
            check_aliases(&entries, &more)?;
            entries.extend(more);
            rel = Rel::Join {
                kind: JoinKind::Inner,
                left: Box::new(rel),
                right: Box::new(right),
                on: Vec::new(),
            };
        }
        self.scope().entries = entries;
        let mut predicates = Vec::new();
        if let Some(w) = selection {
            self.changed_where(w, table, cols)?.into_conjuncts(&mut predicates);
        }
        if !predicates.is_empty() {
            rel = Rel::Filter { input: Box::new(rel), predicates: predicates.clone() };
        }
        Ok((rel, predicates))
    }

    pub(super) fn update(&mut self, u: &ast::Update) -> Result<BoundUpdate, Error> {
        if u.or.is_some() || u.limit.is_some() || u.output.is_some() || !u.order_by.is_empty() {
            return Err(Error::unsupported("this form of UPDATE"));
        }
        let (table, cols, alias) = self.changed(&u.table, Some(Event::Update))?;
        let others = match &u.from {
            None => None,
            Some(ast::UpdateTableFromKind::AfterSet(t)) => Some(t.as_slice()),
            Some(ast::UpdateTableFromKind::BeforeSet(_)) => {
                return Err(Error::unsupported("FROM before SET"));
            }
        };
        self.scopes.push(Scope { no_aggregates: Some("UPDATE"), ..Scope::default() });
        let result = self.changed_rows((&table, &cols, &alias), others, u.selection.as_ref()).and_then(
            |(rel, predicates)| {
                let set = self.assignments(&u.assignments, &table, &cols)?;
                let entries = self.scope().entries.clone();
                let returning = self.returning(u.returning.as_ref(), entries)?;
                Ok((rel, predicates, set, returning))
            },
        );
        self.scopes.pop();
        let (rel, predicates, set, returning) = result?;
        let checks = self.checks(&table, &cols)?;
        Ok(BoundUpdate { table, cols, rel, predicates, set, checks, returning })
    }

    pub(super) fn delete(&mut self, d: &ast::Delete) -> Result<BoundDelete, Error> {
        if !d.tables.is_empty() || d.limit.is_some() || d.output.is_some() || !d.order_by.is_empty() {
            return Err(Error::unsupported("this form of DELETE"));
        }
        let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &d.from;
        let [target] = from.as_slice() else {
            return Err(Error::syntax("DELETE changes exactly one table"));
        };
        let (table, cols, alias) = self.changed(target, Some(Event::Delete))?;
        self.scopes.push(Scope { no_aggregates: Some("DELETE"), ..Scope::default() });
        let result = self
            .changed_rows((&table, &cols, &alias), d.using.as_deref(), d.selection.as_ref())
            .and_then(|(rel, predicates)| {
                let entries = self.scope().entries.clone();
                let returning = self.returning(d.returning.as_ref(), entries)?;
                Ok((rel, predicates, returning))
            });
        self.scopes.pop();
        let (rel, predicates, returning) = result?;
        Ok(BoundDelete { table, cols, rel, predicates, returning })
    }
}

fn is_default(e: &ast::Expr) -> bool {
    matches!(e, ast::Expr::Identifier(i) if i.quote_style.is_none() && i.value.eq_ignore_ascii_case("default"))
}

/// 428C9.
fn generated(message: String, column: &ColumnDescriptor) -> Error {
    let kind = if column.is_identity() {
        "an identity column defined as GENERATED ALWAYS"
    } else {
        "a generated column"
    };
    Error::new(SqlState::GENERATED_ALWAYS, message)
        .with_detail(format!("Column \"{}\" is {kind}.", column.name))
}
