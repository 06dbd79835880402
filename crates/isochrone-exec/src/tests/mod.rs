//! The query engine against a store in memory: statements in, rows as text out.

mod dml;
mod limits;
mod plans;
mod queries;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use isochrone_base::memory::Budget;
use isochrone_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, IndexDescriptor, IndexState, ROW_ID, SequenceDescriptor,
    TableDescriptor,
};
use isochrone_catalog::relation::{CatalogView, Relation, Sequences, SessionFunction};
use isochrone_env::fake::TokioClock;
use isochrone_kv::{BoxFuture, Isolation, KvStore, KvTxn, TxnOptions};
use isochrone_plan::bind::types::data_type;
use isochrone_plan::{Plan, Shown, explained, prepare};
use isochrone_sched::Activity;
use isochrone_syntax::ast::{self, ConstraintKind, TableElement};
use isochrone_syntax::name::Name;
use isochrone_syntax::parser::{parse_dml, parse_statement};
use isochrone_test_store::TestStore;
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error, EvalContext, Settings, SqlState, Type, text};

use crate::{Cursor, ExecContext, run_to_sink};

#[derive(Default)]
struct MapCatalog {
    tables: BTreeMap<String, Arc<TableDescriptor>>,
    sequences: BTreeMap<String, Arc<SequenceDescriptor>>,
}

impl CatalogView for MapCatalog {
    fn version(&self) -> u64 {
        1
    }
    fn relation(&self, name: &Name) -> Result<Option<Relation>, Error> {
        Ok(self.tables.get(&name.name).map(|t| Relation::Table(t.clone())))
    }
    fn oid(&self, name: &Name) -> Result<u32, Error> {
        let table = self.tables.get(&name.name).map(|t| t.oid);
        table.or_else(|| self.sequences.get(&name.name).map(|s| s.oid)).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
        })
    }
    fn sequence(&self, oid: u32) -> Option<Arc<SequenceDescriptor>> {
        self.sequences.values().find(|s| s.oid == oid).cloned()
    }
    fn has_schema(&self, schema: &str) -> bool {
        schema == "public"
    }
    fn function(&self, _: &str, _: &[Type]) -> Option<Arc<SessionFunction>> {
        None
    }
}

#[derive(Default)]
struct MapSequences {
    state: Mutex<BTreeMap<u32, (i64, usize)>>,
}

impl Sequences for MapSequences {
    fn reserve<'a>(&'a self, sequence: u32, n: usize) -> BoxFuture<'a, Result<(), Error>> {
        self.state.lock().unwrap().entry(sequence).or_default().1 += n;
        Box::pin(async { Ok(()) })
    }
    fn take(&self, sequence: u32) -> Result<i64, Error> {
        let mut state = self.state.lock().unwrap();
        let (value, reserved) = state.entry(sequence).or_default();
        assert!(*reserved > 0, "a value was taken that was not reserved");
        *reserved -= 1;
        *value += 1;
        Ok(*value)
    }
    fn current(&self, sequence: u32) -> Result<i64, Error> {
        Ok(self.state.lock().unwrap().get(&sequence).map_or(0, |s| s.0))
    }
    fn last(&self) -> Result<i64, Error> {
        Ok(0)
    }
    fn set<'a>(&'a self, sequence: u32, value: i64, _: bool) -> BoxFuture<'a, Result<(), Error>> {
        self.state.lock().unwrap().entry(sequence).or_default().0 = value;
        Box::pin(async { Ok(()) })
    }
}

fn activity() -> Arc<Activity> {
    Activity::new(
        1,
        "root",
        "isochrone",
        Arc::new(TokioClock::new(0)),
        Arc::default(),
        Budget::new(1 << 30, 256 << 20),
    )
}

/// Rows as text.
#[derive(Default)]
struct TextSink {
    rows: Vec<Vec<Datum>>,
}

impl RowSink for TextSink {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        self.rows.push(row.to_vec());
        Ok(())
    }
    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }
    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Ok(())
    }
    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
    fn sent(&self) -> bool {
        false
    }
    fn reset(&mut self) {
        self.rows.clear();
    }
}

pub(crate) struct Db {
    store: Arc<dyn KvStore>,
    catalog: MapCatalog,
    sequences: MapSequences,
    settings: Settings,
    next: u32,
}

impl Db {
    fn new() -> Db {
        Db {
            store: TestStore::default().kv(),
            catalog: MapCatalog::default(),
            sequences: MapSequences::default(),
            settings: Settings::default(),
            next: 100,
        }
    }

    /// CREATE TABLE and CREATE INDEX, as far as tests need them. Other statements run.
    pub(crate) async fn script(sql: &str) -> Db {
        let mut db = Db::new();
        for sql in isochrone_syntax::script::statements(sql).map(|range| &sql[range]) {
            match &*parse_statement(sql).unwrap() {
                ast::Statement::Ddl(ddl) if let ast::Ddl::CreateTable(t) = &**ddl => db.create_table(t),
                ast::Statement::Ddl(ddl) if let ast::Ddl::CreateIndex(i) = &**ddl => db.create_index(i),
                _ => {
                    db.run(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
                }
            }
        }
        db
    }

    fn create_table(&mut self, t: &ast::CreateTable) {
        let name = t.relation.name.name.clone();
        let oid = self.next;
        self.next += 1;
        let mut columns = Vec::new();
        let mut primary: Vec<u32> = Vec::new();
        let mut unique: Vec<Vec<u32>> = Vec::new();
        let mut checks = Vec::new();
        for element in &t.elements {
            let TableElement::Column(c) = element else { continue };
            let id = columns.len() as u32 + 1;
            let mut column = ColumnDescriptor {
                collation: None,
                tuning: Default::default(),
                not_null_constraint: Default::default(),
                is_relabeled: false,
                domain: None,
                id,
                name: c.name.clone(),
                ty: data_type(c.ty.as_ref().unwrap()).unwrap(),
                not_null: false,
                default: None,
                missing: None,
                hidden: false,
                generated: isochrone_catalog::descriptor::Generated::Never,
                comment: None,
            };
            for o in &c.constraints {
                match &o.kind {
                    ConstraintKind::NotNull => column.not_null = true,
                    ConstraintKind::Default(e) => column.default = Some(e.to_string()),
                    ConstraintKind::Key { primary: true, .. } => primary.push(id),
                    ConstraintKind::Key { .. } => unique.push(vec![id]),
                    ConstraintKind::Check(e) => checks.push(CheckDescriptor {
                        name: format!("{name}_{}_check", column.name),
                        expr: e.to_string(),
                        ..Default::default()
                    }),
                    _ => {}
                }
            }
            columns.push(column);
        }
        for element in &t.elements {
            if let TableElement::Constraint(c) = element
                && let ConstraintKind::Key { primary: is_primary, columns: names, .. } = &c.kind
            {
                let ids = names.iter().map(|n| columns.iter().find(|c| c.name == *n).unwrap().id).collect();
                if *is_primary { primary = ids } else { unique.push(ids) }
            }
        }
        if primary.is_empty() {
            let id = columns.len() as u32 + 1;
            let sequence = format!("{name}_rowid_seq");
            self.sequence(&sequence);
            columns.push(ColumnDescriptor {
                collation: None,
                tuning: Default::default(),
                not_null_constraint: Default::default(),
                is_relabeled: false,
                domain: None,
                id,
                name: ROW_ID.into(),
                ty: Type::Int8,
                not_null: true,
                default: Some(format!("nextval('{sequence}')")),
                missing: None,
                hidden: true,
                generated: isochrone_catalog::descriptor::Generated::Never,
                comment: None,
            });
            primary.push(id);
        }
        let index = |id: u32, name: String, columns: Vec<u32>| IndexDescriptor {
            id,
            name,
            unique: true,
            columns: columns.into_iter().map(|c| (c, false)).collect(),
            state: IndexState::Public,
            constraint: true,
            ..Default::default()
        };
        let table = TableDescriptor {
            oid,
            table_id: oid,
            schema: "public".into(),
            name: name.clone(),
            version: 1,
            next_column_id: columns.len() as u32 + 1,
            primary: index(0, format!("{name}_pkey"), primary),
            indexes: unique
                .into_iter()
                .enumerate()
                .map(|(i, c)| {
                    let column = columns.iter().find(|x| x.id == c[0]).unwrap().name.clone();
                    index(i as u32 + 1, format!("{name}_{column}_key"), c)
                })
                .collect(),
            columns,
            checks,
            next_index_id: 100,
            row_estimate: 0,
            ..Default::default()
        };
        self.catalog.tables.insert(name, Arc::new(table));
    }

    fn create_index(&mut self, i: &ast::CreateIndex) {
        let name = i.table.name.name.clone();
        let mut table = (*self.catalog.tables[&name]).clone();
        let columns = i
            .keys
            .iter()
            .map(|c| {
                let n = c.expr.as_ident().unwrap().value.as_str();
                let id = table.columns.iter().find(|c| c.name == n).unwrap().id;
                (id, c.descending == Some(true))
            })
            .collect();
        table.indexes.push(IndexDescriptor {
            id: table.next_index_id,
            name: i.name.as_ref().unwrap().to_string(),
            unique: i.unique,
            columns,
            state: IndexState::Public,
            constraint: false,
            ..Default::default()
        });
        table.next_index_id += 1;
        self.catalog.tables.insert(name, Arc::new(table));
    }

    fn sequence(&mut self, name: &str) {
        let oid = self.next;
        self.next += 1;
        let s = SequenceDescriptor {
            counter: 0,
            oid,
            schema: "public".into(),
            name: name.into(),
            start: 1,
            increment: 1,
            cycle: false,
            ty: Type::Int8,
            logged: None,
            min: 1,
            max: i64::MAX,
            cache: 1,
            owned_by: None,
        };
        self.catalog.sequences.insert(name.into(), Arc::new(s));
    }

    /// Says how many rows a table has, for the planner.
    pub(crate) fn estimate(&mut self, table: &str, rows: u64) {
        let mut t = (*self.catalog.tables[table]).clone();
        t.row_estimate = rows;
        self.catalog.tables.insert(table.into(), Arc::new(t));
    }

    fn plan_typed(&self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>, Error> {
        prepare(&parse_dml(sql)?, sql, &self.catalog, types, &[], &self.settings)
    }

    fn plan(&self, sql: &str) -> Result<Arc<Plan>, Error> {
        self.plan_typed(sql, &[])
    }

    fn begin(&self, isolation: Isolation) -> Box<dyn KvTxn> {
        self.store.begin(TxnOptions { isolation, ..TxnOptions::default() })
    }

    /// Runs a plan in a transaction; the answer is its rows as text, or its tag.
    async fn run_in(
        &self,
        txn: &mut (dyn KvTxn + 'static),
        plan: &Arc<Plan>,
        params: Vec<Datum>,
    ) -> Result<String, Error> {
        txn.begin_statement();
        let session = isochrone_types::SessionInfo::default();
        let random = || 7;
        let clock = || 1_000_000;
        let eval = EvalContext {
            settings: &self.settings,
            session: &session,
            statement_time: 0,
            clock: &clock,
            random: &random,
        };
        let cancel = AtomicBool::new(false);
        let mut sink = TextSink::default();
        let mut deferred = Default::default();
        let mut context = ExecContext {
            txn: crate::Host::Txn(txn, &mut deferred, None),
            store: &self.store,
            catalog: &self.catalog,
            eval: &eval,
            sequences: &self.sequences,
            cancel: &cancel,
            activity: &activity(),
        };
        let outcome = run_to_sink(plan, params, &mut context, &mut sink).await?;
        let Some(columns) = plan.columns() else { return Ok(plan.command_tag(outcome.rows)) };
        let mut lines = Vec::new();
        for row in &sink.rows {
            assert_eq!(row.len(), columns.len());
            let cells: Vec<String> =
                row.iter()
                    .zip(columns)
                    .map(|(d, c)| {
                        if d.is_null() { "NULL".to_owned() } else { text::to_text(d, &c.ty, &self.settings) }
                    })
                    .collect();
            lines.push(cells.join("|"));
        }
        Ok(lines.join("\n"))
    }

    async fn run_with(&self, sql: &str, params: Vec<Datum>) -> Result<String, Error> {
        let plan = self.plan(sql)?;
        let mut txn = self.begin(Isolation::Serializable);
        let answer = self.run_in(txn.as_mut(), &plan, params).await?;
        txn.commit().await.map_err(isochrone_types::store_error::kv_error)?;
        Ok(answer)
    }

    async fn run(&self, sql: &str) -> Result<String, Error> {
        self.run_with(sql, Vec::new()).await
    }

    /// The answer, rows sorted.
    async fn sorted(&self, sql: &str) -> String {
        let answer = self.run(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
        let mut lines: Vec<&str> = answer.lines().collect();
        lines.sort_unstable();
        lines.join("\n")
    }

    async fn check(&self, sql: &str, expected: &str) {
        let expected: Vec<&str> = expected.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
        match self.run(sql).await {
            Ok(answer) => {
                assert_eq!(answer.lines().collect::<Vec<_>>(), expected, "{sql}\n{}", self.explain(sql))
            }
            Err(e) => panic!("{sql}: {e:?}"),
        }
    }

    async fn fails(&self, sql: &str, code: &str) -> Error {
        match self.run(sql).await {
            Ok(answer) => panic!("{sql}: should fail with {code}, but answers {answer}"),
            Err(e) => {
                assert_eq!(e.sqlstate.code(), code, "{sql}: {e:?}");
                e
            }
        }
    }

    fn explain(&self, sql: &str) -> String {
        match self.plan(sql) {
            Ok(p) => explained(&p, None, Shown::default(), &self.settings).lines().join("\n"),
            Err(e) => e.to_string(),
        }
    }

    /// Calls a function with the top node of a query, and an execution that has not begun.
    pub(crate) fn with_exec<T>(
        &self,
        sql: &str,
        f: impl FnOnce(&isochrone_plan::node::Node, &crate::Exec<'_>) -> T,
    ) -> T {
        let (plan, mut txn, activity) =
            (self.plan(sql).unwrap(), self.begin(Isolation::Serializable), activity());
        let (mut state, mut deferred) =
            (crate::State::new(&plan, Vec::new(), activity.account()), Default::default());
        EvalContext::with_settings(&self.settings, |eval| {
            let mut context = ExecContext {
                txn: crate::Host::Txn(txn.as_mut(), &mut deferred, None),
                store: &self.store,
                catalog: &self.catalog,
                eval,
                sequences: &self.sequences,
                cancel: activity.cancel().flag(),
                activity: &activity,
            };
            f(plan.kind.root(), &crate::Exec::new(&mut context, &plan, &mut state))
        })
    }

    /// Runs a plan a few rows at a time and counts.
    async fn analyzed(&self, sql: &str) -> String {
        let plan = self.plan(sql).unwrap();
        let mut txn = self.begin(Isolation::Serializable);
        let session = isochrone_types::SessionInfo::default();
        let eval = EvalContext {
            settings: &self.settings,
            session: &session,
            statement_time: 0,
            clock: &|| 0,
            random: &|| 7,
        };
        let cancel = AtomicBool::new(false);
        let mut cursor = Cursor::new(plan.clone(), Vec::new(), activity().account());
        cursor.analyze();
        let mut deferred = Default::default();
        let mut context = ExecContext {
            txn: crate::Host::Txn(txn.as_mut(), &mut deferred, None),
            store: &self.store,
            catalog: &self.catalog,
            eval: &eval,
            sequences: &self.sequences,
            cancel: &cancel,
            activity: &activity(),
        };
        let mut sink = TextSink::default();
        while !cursor.run_to_sink(&mut context, &mut sink, 3).await.unwrap().complete {}
        explained(&plan, cursor.stats(), Shown::default(), &self.settings).lines().join("\n")
    }
}
