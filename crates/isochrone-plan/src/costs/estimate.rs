//! What the planner knows of one statement's tables and parameters.
//!
//! Statistics count only in a statement with a table that is large or was analyzed. Otherwise each table is
//! taken to have [`ROWS_UNKNOWN`] rows: any plan is quick on small tables, and this one stays so while they grow.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::statistics::TableStatistics;
use isochrone_types::Datum;
use isochrone_types::planner::Rule;

use crate::bind::Binder;
use crate::costs::assumptions::{Assumption, Assumptions, implies_with};
use crate::costs::cost::Prices;
use crate::costs::selectivity::{Distributions, Selectivity};
use crate::costs::values::{Values, is_determined};
use crate::expr::{ColId, Expr, Kind};
use crate::scalar::collated;

/// Rows of a table whose size is unknown.
pub const ROWS_UNKNOWN: f64 = 1000.0;
/// Assumptions of one plan. Past it, the plan's shape no longer follows the values of parameters.
const ASSUMPTIONS_MAX: usize = 64;
/// The members of a hierarchy whose statistics a plan follows. Each execution looks at their versions.
const WATCHED_MEMBERS_MAX: usize = 16;

/// See the file's head.
pub(crate) struct Estimates<'a> {
    /// Statistics count.
    pub informed: bool,
    /// Other statistics or parameters could give another plan.
    pub has_choice: Cell<bool>,
    pub prices: Prices,
    /// The table that is being planned is one of several members of a hierarchy.
    pub is_one_of_many: bool,
    /// For estimates alone. What a plan's answer depends on is asked through a method that records it (PAR1).
    pub values: Values<'a>,
    /// With their versions, by table id.
    tables: BTreeMap<u32, (Arc<TableStatistics>, u64)>,
    known: Distributions,
    /// The tables that the plan reads, by their ids.
    read: BTreeMap<u32, Arc<TableDescriptor>>,
    assumptions: RefCell<Vec<Assumption>>,
}

impl<'a> Estimates<'a> {
    pub fn new(binder: &Binder<'a>, params: &'a [Datum]) -> Estimates<'a> {
        let all = binder.catalog.names().map(|names| names.db.statistics());
        let (mut tables, mut informed, mut known) = (BTreeMap::new(), false, Distributions::default());
        known.has_hidden_rows = binder.is_under_policies();
        for (table, _) in &binder.instances {
            known.has_hidden_rows |=
                table.plain_view().is_some_and(|view| view.option("security_barrier") == Some("true"));
            if let Some(names) = binder.catalog.names().filter(|_| crate::hierarchy::is_hierarchy(table)) {
                let mut known = names.snapshot.subtree(table.oid).into_iter().filter_map(|t| all?.get(t));
                informed |=
                    known.any(|(statistics, _)| statistics.rows >= ROWS_UNKNOWN || statistics.analyzed);
            } else if let Some(found) = all.and_then(|all| all.get(table)) {
                informed |= found.0.rows >= ROWS_UNKNOWN || found.0.analyzed || table.row_estimate > 0;
                tables.insert(table.table_id, found);
            }
        }
        for (table, cols) in binder.instances.iter().filter(|_| informed) {
            let Some((statistics, _)) = tables.get(&table.table_id) else { continue };
            let columns = cols.iter().zip(&table.columns);
            known.columns.extend(columns.filter_map(|(c, column)| Some((*c, statistics.column(column)?))));
        }
        Estimates {
            informed,
            has_choice: Cell::new(false),
            is_one_of_many: false,
            prices: all
                .filter(|_| informed)
                .map_or(Prices::UNINFORMED, |all| Prices::informed(all.remote_share())),
            values: Values {
                params,
                settings: binder.settings,
                session: binder.catalog.session().map(|s| &**s),
            },
            tables,
            known,
            read: BTreeMap::new(),
            assumptions: RefCell::default(),
        }
    }

    pub fn applies(&self, rule: Rule) -> bool {
        self.values.settings.planner.applies(rule)
    }

    /// False: there is no room for it.
    fn assume(&self, assumption: Assumption) -> bool {
        let mut all = self.assumptions.borrow_mut();
        all.contains(&assumption) || (all.len() < ASSUMPTIONS_MAX).then(|| all.push(assumption)).is_some()
    }

    pub fn into_assumptions(self) -> Assumptions {
        let list = self.assumptions.into_inner();
        // Without a choice, one plan is as good for any values.
        let is_for_all = list.is_empty() || !self.has_choice.get() && self.values.params.is_empty();
        if is_for_all { Assumptions::default() } else { Assumptions { list, known: self.known } }
    }

    /// The value of a constant, or of an expression of parameters. The plan may count on it.
    pub fn value(&self, e: &Expr) -> Option<Datum> {
        if let Kind::Const(value) = &e.kind {
            return Some(value.clone());
        }
        if !is_determined(e) || !e.has_parameter() {
            return None;
        }
        self.has_choice.set(true);
        let value = self.values.of(e).map(Cow::into_owned);
        self.assume(Assumption::Value(e.clone(), value.clone())).then_some(value)?
    }

    /// Is the predicate of a partial index true wherever the facts are?
    pub fn implies(&self, facts: &[&Expr], predicate: &Expr) -> bool {
        let cols = Vec::from_iter(predicate.column_set());
        let facts = Vec::from_iter(facts.iter().copied().filter(|fact| fact.refers_to(&cols)).cloned());
        let always = implies_with(Values { params: &[], ..self.values }, &facts, predicate);
        if always || !facts.iter().any(Expr::has_parameter) {
            return always;
        }
        self.has_choice.set(true);
        let holds = implies_with(self.values, &facts, predicate);
        self.assume(Assumption::Implies { facts, predicate: predicate.clone(), holds }) && holds
    }

    /// Does a pattern of LIKE narrow a range of keys?
    pub fn has_prefix(&self, pattern: &Expr, unknown: bool) -> bool {
        self.has_choice.set(true);
        let has = self.values.has_prefix(pattern).unwrap_or(unknown);
        if pattern.has_parameter() {
            self.assume(Assumption::Prefix(pattern.clone(), has));
        }
        has
    }

    /// The rows that a limit or an array counts.
    pub fn count(&self, e: &Expr, unknown: f64) -> f64 {
        let rows = self.values.count(e).unwrap_or(unknown);
        if e.has_parameter() && is_determined(e) {
            self.assume(Assumption::Count(e.clone(), rows));
        }
        rows
    }

    /// The plan reads a table, whose columns are `own`, under these conditions.
    pub fn note_read(&mut self, table: &Arc<TableDescriptor>, own: &[ColId], conditions: &[Expr]) {
        if !self.is_one_of_many || self.read.len() < WATCHED_MEMBERS_MAX {
            self.read.entry(table.table_id).or_insert_with(|| table.clone());
            if self.informed {
                conditions.iter().for_each(|e| e.visit_own(&mut |e| self.note_sort_key(e)));
            }
        }
        if !self.informed || self.is_one_of_many || !conditions.iter().any(|e| self.known.varies(e)) {
            return;
        }
        let mut by_columns: BTreeMap<BTreeSet<ColId>, Vec<Expr>> = BTreeMap::new();
        conditions.iter().for_each(|e| by_columns.entry(e.column_set()).or_default().push(e.clone()));
        let total = self.rows(table);
        for (cols, conditions) in
            by_columns.into_iter().filter(|(_, all)| all.iter().any(|e| self.known.varies(e)))
        {
            let rows = total * self.all(&conditions, own);
            self.assume(Assumption::Rows { conditions, cols: Vec::from_iter(cols), total, rows });
        }
    }

    /// From now on, these columns of a hierarchy have the values of one member.
    pub fn note_member(&mut self, binder: &Binder, member: &TableDescriptor, cols: &[ColId]) {
        if let Some(found) = binder.catalog.names().and_then(|names| names.db.statistics().get(member)) {
            self.tables.entry(member.table_id).or_insert(found);
        }
        self.known.expressions.retain(|(key, _)| !key.refers_to(cols));
        self.take_values(member, member, cols);
    }

    /// From now on, they have the values of several. The largest stands for all, but not for their keys.
    pub fn note_members(&mut self, members: &[Arc<TableDescriptor>], root: &TableDescriptor, cols: &[ColId]) {
        if let Some(largest) = members.iter().max_by_key(|member| self.rows(member) as u64) {
            self.take_values(largest, root, cols);
        }
        let parts = root.partition_key().into_iter().flat_map(|key| &key.parts);
        for at in parts.filter_map(|part| root.position(part.column)) {
            self.known.columns.remove(&cols[at]);
        }
    }

    /// Gives the columns of `table` the statistics of those with their names in `source`.
    fn take_values(&mut self, source: &TableDescriptor, table: &TableDescriptor, cols: &[ColId]) {
        let statistics = self.tables.get(&source.table_id).filter(|_| self.informed);
        for (col, column) in cols.iter().zip(&table.columns) {
            match statistics
                .and_then(|(all, _)| all.column(&source.columns[source.position_of(&column.name)?]))
            {
                Some(found) => self.known.columns.insert(*col, found.clone()),
                None => self.known.columns.remove(col),
            };
        }
    }

    /// See [`crate::Plan::statistics`].
    pub fn versions(&self) -> Vec<(Arc<TableDescriptor>, u64)> {
        let read = self.read.iter().filter(|_| self.has_choice.get());
        read.map(|(id, table)| (table.clone(), self.tables.get(id).map_or(0, |t| t.1))).collect()
    }

    /// If an expression is a sort key, derives its distribution from that of its text.
    fn note_sort_key(&mut self, e: &Expr) {
        if let Some((text, collator)) = collated::collator_of(e)
            && self.known.of(e).is_none()
            && let Some(of_text) = self.known.of(text)
        {
            let of_key = Arc::new(of_text.of_sort_keys(collator));
            self.known.expressions.push((e.clone(), of_key));
        }
    }

    /// The run-time constant of this subplan computes this expression.
    pub fn note_body(&mut self, number: usize, body: Expr) {
        self.known.bodies.insert(number, body);
    }

    /// A new column has the values of this expression.
    pub fn note_copy(&mut self, col: ColId, of: &Expr) {
        if let Some(statistics) = self.known.of(of).cloned() {
            self.known.columns.insert(col, statistics);
        }
    }

    /// This expression is the n-th key of an index.
    pub fn note_key(&mut self, table: &TableDescriptor, index_id: u32, n: usize, key: &Expr) {
        let statistics =
            self.tables.get(&table.table_id).filter(|_| self.informed && !self.known.has_hidden_rows);
        let found = statistics.and_then(|(statistics, _)| statistics.expression(index_id, n));
        self.known.expressions.extend(found.map(|found| (key.clone(), found.clone())));
    }

    pub fn rows(&self, table: &TableDescriptor) -> f64 {
        match self.tables.get(&table.table_id) {
            // An empty one may have been filled by the statement's own transaction.
            Some((statistics, _)) if self.informed && statistics.rows > 0.0 => statistics.rows,
            _ if table.row_estimate > 0 => table.row_estimate as f64,
            _ => ROWS_UNKNOWN,
        }
    }

    /// How many values an expression has.
    pub fn distinct(&self, e: &Expr) -> Option<f64> {
        let e = collated::parts(e).map_or(e, |(_, text)| text);
        Some(self.known.of(e)?.distinct.max(1.0))
    }

    /// The part of the rows in which an expression has its most common value; 0 if no value stands out.
    pub fn commonest(&self, e: &Expr) -> f64 {
        let e = collated::parts(e).map_or(e, |(_, text)| text);
        self.known.of(e).and_then(|statistics| statistics.common.first()).map_or(0.0, |(_, part)| *part)
    }

    /// The part of the rows in which an expression is not NULL.
    pub fn present(&self, e: &Expr) -> f64 {
        self.known.of(e).map_or(1.0, |statistics| (1.0 - statistics.null_fraction).max(1e-6))
    }

    /// The average bytes of a column's values.
    pub fn width(&self, col: ColId) -> Option<usize> {
        Some(self.known.columns.get(&col)?.width)
    }

    /// How many combinations of values so many rows have.
    pub fn groups<'e>(&self, keys: impl IntoIterator<Item = &'e Expr>, rows: f64) -> f64 {
        let values = |key: &Expr| match self.distinct(key) {
            None if key.is_row_constant() => Some(1.0),
            known => known,
        };
        let guess = (rows / 10.0).max(100.0);
        keys.into_iter().map(values).product::<Option<f64>>().unwrap_or(guess).min(rows).max(1.0)
    }

    /// The part of the rows that pass all conditions. Only the values of the `own` columns are looked at.
    pub fn all<'e>(&self, conditions: impl IntoIterator<Item = &'e Expr>, own: &[ColId]) -> f64 {
        Selectivity { known: &self.known, values: self.values, own }.all(conditions)
    }
}
