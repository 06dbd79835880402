//! Binding of FROM: tables, derived tables, WITH queries, functions, joins.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::bound::Binding;
use isochrone_catalog::relation::Relation;
use isochrone_syntax::ast::{self, JoinCondition, Source};
use isochrone_types::{Error, SqlState};

use super::{Binder, Entry, too_many};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};

/// Joins of a query and those around it; more are 54001.
const JOINS_MAX: usize = 2_000;

/// A relation and the names it brings.
pub(crate) type Item = (Rel, Vec<Entry>);

impl Binder<'_> {
    /// Binds a list of FROM items, cross joined.
    pub(crate) fn bind_from(&mut self, from: &[ast::FromItem]) -> Result<Item, Error> {
        let Some((first, others)) = from.split_first() else { return Ok((Rel::One, Vec::new())) };
        let (mut rel, mut entries) = self.table_with_joins(first)?;
        for t in others {
            let (right, more) = self.right_of(&mut entries, |b| b.table_with_joins(t))?;
            self.one_more_join()?;
            check_aliases(&entries, &more)?;
            let lateral = refers_to(&right, &entries);
            entries.extend(more);
            rel = joined(JoinKind::Inner, lateral, rel, right, Vec::new());
        }
        Ok((rel, entries))
    }

    /// Binds an item to whose lateral parts these names are visible.
    fn right_of(
        &mut self,
        left: &mut Vec<Entry>,
        bind: impl FnOnce(&mut Self) -> Result<Item, Error>,
    ) -> Result<Item, Error> {
        self.scope().lateral.push(std::mem::take(left));
        let item = bind(self);
        *left = self.scope().lateral.pop().unwrap_or_default();
        item
    }

    /// Binds something with the names of the items to its left in sight.
    pub(super) fn laterally<R>(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let entries = self.scope().lateral.concat();
        self.with_entries(entries, "FROM clause of their own query level", bind)
    }

    /// Each join stands on those before it, and a subquery's on those around it.
    pub(super) fn one_more_join(&mut self) -> Result<(), Error> {
        self.joins += 1;
        if self.joins > JOINS_MAX {
            return Err(too_many(format!("more than {JOINS_MAX} joins in a query")));
        }
        self.stands_on(self.joins)
    }

    /// Walks down the left side of a chain of joins without recursion.
    pub(crate) fn table_with_joins(&mut self, mut t: &ast::FromItem) -> Result<Item, Error> {
        let mut joins = Vec::new();
        let mut item = loop {
            match &t.source {
                Source::Join(join) => {
                    joins.push((t, join));
                    t = &join.left;
                }
                Source::Table(relation, sample) if let Some(time) = &t.system_time => {
                    if sample.is_some() {
                        return Err(Error::unsupported("TABLESAMPLE with FOR SYSTEM_TIME"));
                    }
                    let (rel, mut entries) = self.past_table(relation, t.alias.as_deref(), time)?;
                    break rename(&mut entries, t).map(|()| (rel, entries));
                }
                Source::Table(relation, sample) => {
                    break self.table_item(t, &relation.name, sample.as_deref());
                }
                Source::Query(query) => break self.derived_table(t, query),
                Source::Functions { .. } if let Some((item, view)) = self.function_as_view(t) => {
                    break self.named_table(&view, &item);
                }
                Source::Functions { functions, ordinality } => {
                    break self.function_item(t, functions, *ordinality);
                }
                Source::JsonTable(table) => break self.json_table(t, table),
                Source::Unsupported(feature) => break Err(self.at(feature.error(), t.span)),
            }
        }?;
        while let Some((t, join)) = joins.pop() {
            let right = self.right_of(&mut item.1, |b| b.table_with_joins(&join.right))?;
            item = self.join(item, right, join)?;
            if let Some(alias) = t.alias.as_deref().map(Arc::<str>::from) {
                item.1.retain(|e| e.bare && e.visible);
                item.1.iter_mut().for_each(|e| e.qualifier = Some(alias.clone()));
                // These aliases would move to other columns if a field were dropped.
                item.1.iter().take(t.columns.len()).for_each(|e| self.note_field_use(e.col));
                rename(&mut item.1, t)?;
            }
        }
        Ok(item)
    }

    fn join(&mut self, left: Item, right: Item, join: &ast::Join) -> Result<Item, Error> {
        let (kind, swap) = match join.kind {
            ast::JoinKind::Inner => (JoinKind::Inner, false),
            ast::JoinKind::Left => (JoinKind::Left, false),
            ast::JoinKind::Right => (JoinKind::Left, true),
            ast::JoinKind::Full => (JoinKind::Full, false),
        };
        let (mut left_rel, mut left_entries) = left;
        let (mut right_rel, mut right_entries) = right;
        self.one_more_join()?;
        check_aliases(&left_entries, &right_entries)?;
        let lateral = refers_to(&right_rel, &left_entries);
        if lateral && (swap || kind == JoinKind::Full) {
            return Err(Error::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                "a LATERAL reference needs an INNER or LEFT join",
            ));
        }
        if kind == JoinKind::Full || swap {
            self.make_nullable(&mut left_rel, &mut left_entries);
        }
        if kind != JoinKind::Inner && !swap {
            self.make_nullable(&mut right_rel, &mut right_entries);
        }
        let mut merged = Vec::new();
        let mut on = Vec::new();
        let mut projected = Vec::new();
        let mut hidden: BTreeSet<Arc<str>> = BTreeSet::new();
        match &join.condition {
            JoinCondition::Cross => {}
            JoinCondition::On(e) => {
                let mut entries = left_entries.clone();
                entries.extend(right_entries.iter().cloned());
                let pred = self.with_entries(entries, "JOIN conditions", |b| b.condition(e, "JOIN/ON"))?;
                pred.into_conjuncts(&mut on);
            }
            JoinCondition::Using { .. } | JoinCondition::Natural => {
                let (names, alias): (Vec<&str>, _) = match &join.condition {
                    JoinCondition::Using { columns, alias } => {
                        (columns.iter().map(|name| &**name).collect(), alias.as_deref().map(Arc::from))
                    }
                    _ => (common_names(&left_entries, &right_entries), None),
                };
                self.note_joined(join.right.span, &names);
                for name in names {
                    let l = join_column(&left_entries, name, "left")?;
                    let r = join_column(&right_entries, name, "right")?;
                    let (le, re) = (self.col_expr(l), self.col_expr(r));
                    let both =
                        super::derivation::common(self.collations.of_column(l), self.collations.of_column(r));
                    on.push(self.under(both, |b| b.implied_equality("JOIN/USING", le.clone(), re.clone()))?);
                    let value = self.merged_value(join.kind, le, re)?;
                    let same = value.as_column().filter(|col| self.cols[*col as usize].ty == value.ty);
                    let col = same.unwrap_or_else(|| self.col_for(name, &value));
                    self.note_merged(join, name, [(&left_entries, l), (&right_entries, r)], col);
                    projected.extend(same.is_none().then_some((col, value)));
                    if !hidden.insert(name.into()) {
                        return Err(Error::new(
                            SqlState::DUPLICATE_COLUMN,
                            format!("column name \"{name}\" appears more than once in USING clause"),
                        ));
                    }
                    merged.push(Entry::derived(alias.as_ref(), name, col));
                }
                check_aliases(&merged, &left_entries).and(check_aliases(&merged, &right_entries))?;
            }
        }
        let mut outputs: Vec<_> = left_entries.iter().chain(&right_entries).map(|e| e.col).collect();
        if !projected.is_empty() {
            // System columns are computed from hidden ones, for which a view has no entries.
            let tables = BTreeSet::from_iter(outputs.iter().filter_map(|c| self.cols[*c as usize].instance));
            outputs.extend(tables.into_iter().flat_map(|instance| &self.instances[instance].1));
        }
        let mut entries = merged;
        entries.extend(left_entries.into_iter().chain(right_entries).map(|mut e| {
            if hidden.contains(&e.name) {
                e.bare = false;
            }
            e
        }));
        let (l, r) = if swap { (right_rel, left_rel) } else { (left_rel, right_rel) };
        let mut rel = joined(kind, lateral, l, r, on);
        if !projected.is_empty() {
            // A view still has entries for the columns that were dropped.
            let mut present = BTreeSet::from_iter(rel.output());
            let mut exprs: Vec<_> = outputs
                .into_iter()
                .filter(|c| present.remove(c))
                .map(|c| (c, Expr::col(c, self.cols[c as usize].ty)))
                .collect();
            self.scope().merged.extend(projected.iter().cloned());
            exprs.extend(projected);
            rel = Rel::Project { input: Box::new(rel), exprs };
        }
        Ok((rel, entries))
    }

    /// The value of a column of USING.
    fn merged_value(&mut self, kind: ast::JoinKind, left: Expr, right: Expr) -> Result<Expr, Error> {
        let ty = self.common_type(&[left.ty, right.ty], "JOIN/USING")?;
        match kind {
            ast::JoinKind::Full => {
                Ok(Expr::new(Kind::Coalesce(vec![self.coerce(left, ty)?, self.coerce(right, ty)?]), ty))
            }
            ast::JoinKind::Right => self.coerce(right, ty),
            ast::JoinKind::Inner if left.ty != ty && right.ty == ty => Ok(right),
            ast::JoinKind::Inner | ast::JoinKind::Left => self.coerce(left, ty),
        }
    }

    /// Binds something with these names in sight, besides those of enclosing queries.
    pub(crate) fn with_entries<R>(
        &mut self,
        entries: Vec<Entry>,
        clause: &'static str,
        f: impl FnOnce(&mut Self) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let scope = self.scope();
        let saved = std::mem::replace(&mut scope.entries, entries);
        let saved_clause = scope.no_aggregates.replace(clause);
        let result = f(self);
        let scope = self.scope();
        scope.entries = saved;
        scope.no_aggregates = saved_clause;
        result
    }

    fn table_item(
        &mut self,
        item: &ast::FromItem,
        name: &ast::ObjectName,
        sample: Option<&ast::TableSample>,
    ) -> Result<Item, Error> {
        let is_keyword = name.name == "user" && name.span.range().len() == "user".len();
        let located = |binder: &Self, error: Error| match error.sqlstate {
            SqlState::INVALID_RECURSION | SqlState::INSUFFICIENT_PRIVILEGE => binder.at(error, name.span),
            _ => error,
        };
        match (self.named_table(name, item).map_err(|error| located(self, error)), sample) {
            // The keyword is a function, unless there is a table of that name.
            (Err(error), None) if is_keyword && error.sqlstate == SqlState::UNDEFINED_TABLE => {
                let call = ast::Call { special: true, ..ast::Call::new(name.clone(), Vec::new()) };
                let call = ast::ExprKind::Call(Box::new(call)).into();
                self.function_item(item, &[ast::TableFunction { call, columns: Vec::new() }], false)
            }
            (Ok((rel, entries)), Some(sample)) => Ok((self.sampled(rel, sample)?, entries)),
            (table, _) => table,
        }
    }

    fn derived_table(&mut self, item: &ast::FromItem, query: &ast::Query) -> Result<Item, Error> {
        let first = self.cols.len();
        let query = match item.lateral {
            true => self.laterally(|b| b.query(query, false))?,
            false => self.query(query, false)?,
        };
        let qualifier = item.alias.as_deref().map(Arc::from);
        qualifier.iter().for_each(|name| self.note_from_item(name, first));
        let mut entries: Vec<Entry> =
            query.out.iter().map(|o| Entry::derived(qualifier.as_ref(), &o.name, o.col)).collect();
        rename(&mut entries, item)?;
        Ok((query.rel, entries))
    }

    /// The columns from `first` on were made for the item of this name.
    fn note_from_item(&mut self, name: &Arc<str>, first: usize) {
        let cols = first as ColId..self.cols.len() as ColId;
        self.scope().from_items.push((name.clone(), cols));
    }

    fn named_table(&mut self, name: &ast::ObjectName, item: &ast::FromItem) -> Result<Item, Error> {
        let (table, alias) = (name.parts.clone(), item.alias.as_deref());
        // The name of a topic may be longer than an identifier.
        let shown: Arc<str> = alias
            .unwrap_or(&table.name[..table.name.floor_char_boundary(isochrone_syntax::IDENTIFIER_BYTES_MAX)])
            .into();
        let carried = self.carried_columns(&table.name);
        if table.schema.is_none()
            && let Some(query) = self.with_query(&table.name, &shown)?.or(self.system_part(&table.name)?)
        {
            let mut entries: Vec<Entry> =
                query.out.iter().map(|o| Entry::derived(Some(&shown), &o.name, o.col)).collect();
            entries.iter_mut().rev().take(carried).for_each(|e| e.visible = false);
            rename(&mut entries, item)?;
            return Ok((query.rel, entries));
        }
        let (table, source) = self.present_name(table)?;
        self.note_place(name, alias.is_some())?;
        let recorded = source.as_ref().and_then(|source| self.recorded_system_table(source));
        match recorded.map_or_else(|| self.catalog.relation(&table), |t| Ok(Some(Relation::Virtual(t))))? {
            Some(Relation::Table(t)) => {
                let t = self.with_stamp(t);
                self.note(name.span, Binding::Object(t.oid));
                let is_only = matches!(&item.source, Source::Table(relation, _) if relation.only);
                let t = if is_only { t } else { self.with_members(t) };
                let first = self.cols.len();
                let (rel, cols) = self.read(&t, &shown)?;
                self.note_from_item(&shown, first);
                let rel = self.visible_rows(rel, &t, &cols)?;
                let mut entries = match source {
                    Some(source) => {
                        super::past::check_source(&source, &t)?;
                        self.source_entries(&source, &t, &cols, &shown)
                    }
                    None => Self::table_entries(&t, &cols, &shown),
                };
                rename(&mut entries, item)?;
                Ok((rel, entries))
            }
            Some(Relation::Virtual(t)) => {
                // A sequence is read as such a table.
                source
                    .iter()
                    .filter(|s| s.oid != 0)
                    .for_each(|s| self.note(name.span, Binding::Object(s.oid)));
                let schema: Option<Arc<str>> = alias.is_none().then(|| t.schema().into());
                let columns: Vec<_> = t.columns().iter().map(|c| (c.name.clone(), c.ty, c.hidden)).collect();
                let (rel, cols) = self.read_virtual(t, &shown)?;
                let mut entries: Vec<Entry> = columns
                    .iter()
                    .zip(&cols)
                    .map(|((n, _, hidden), &col)| Entry {
                        schema: schema.clone(),
                        qualifier: Some(shown.clone()),
                        name: n.as_str().into(),
                        col,
                        bare: true,
                        visible: !hidden,
                        stored: false,
                        origin: None,
                    })
                    .collect();
                rename(&mut entries, item)?;
                Ok((rel, entries))
            }
            None => {
                Err(self.at(isochrone_catalog::names::no_relation(self.catalog.names(), &table), name.span))
            }
        }
    }
}

/// The columns that NATURAL joins by.
fn common_names<'e>(left: &'e [Entry], right: &[Entry]) -> Vec<&'e str> {
    let is_common = |l: &Entry| right.iter().any(|r| r.bare && r.visible && r.name == l.name);
    left.iter().filter(|l| l.bare && l.visible && is_common(l)).map(|l| &*l.name).collect()
}

/// The column of USING on one side of a join.
fn join_column(entries: &[Entry], name: &str, side: &str) -> Result<ColId, Error> {
    let mut found = entries.iter().filter(|e| e.bare && e.visible && *e.name == *name);
    match (found.next(), found.next()) {
        (Some(e), None) => Ok(e.col),
        (Some(_), Some(_)) => Err(Error::new(
            SqlState::AMBIGUOUS_COLUMN,
            format!("common column name \"{name}\" appears more than once in {side} table"),
        )),
        (None, _) => Err(Error::new(
            SqlState::UNDEFINED_COLUMN,
            format!("column \"{name}\" specified in USING clause does not exist in {side} table"),
        )),
    }
}

fn refers_to(rel: &Rel, entries: &[Entry]) -> bool {
    if matches!(rel, Rel::Table { .. }) {
        return false;
    }
    let free = rel.free();
    !free.is_empty() && entries.iter().any(|e| free.contains(&e.col))
}

pub(super) fn joined(kind: JoinKind, lateral: bool, left: Rel, right: Rel, on: Vec<Expr>) -> Rel {
    let (left, right) = (Box::new(left), Box::new(right));
    if lateral { Rel::Lateral { kind, left, right, on } } else { Rel::Join { kind, left, right, on } }
}

/// `AS t (a, b)`.
pub(super) fn rename(entries: &mut [Entry], item: &ast::FromItem) -> Result<(), Error> {
    let Some(alias) = item.alias.as_deref() else { return Ok(()) };
    let count = entries.iter().filter(|e| e.visible).count();
    if item.columns.len() > count {
        return Err(Error::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!(
                "table \"{}\" has {count} columns available but {} columns specified",
                alias,
                item.columns.len()
            ),
        ));
    }
    for (e, c) in entries.iter_mut().filter(|e| e.visible).zip(&item.columns) {
        e.name = c.value.as_str().into();
        e.origin = None;
        // A field that is younger than the definition at hand has no name.
        e.visible = !c.is_empty();
    }
    Ok(())
}

/// No two items of one name in one FROM, but for tables of different schemas.
pub(crate) fn check_aliases(left: &[Entry], right: &[Entry]) -> Result<(), Error> {
    fn names(entries: &[Entry]) -> BTreeSet<(&str, Option<&str>)> {
        entries.iter().filter_map(|e| Some((e.qualifier.as_deref()?, e.schema.as_deref()))).collect()
    }
    let (left, right) = (names(left), names(right));
    let taken = right.into_iter().find(|(q, schema)| {
        let same = left.range((*q, None)..).take_while(|(other, _)| other == q);
        same.map(|(_, other)| other).any(|other| schema.is_none() || other.is_none() || other == schema)
    });
    match taken {
        None => Ok(()),
        Some((q, _)) => {
            Err(Error::new(SqlState::DUPLICATE_ALIAS, format!("table name \"{q}\" specified more than once")))
        }
    }
}
