//! The worker of a subscription: copies tables, then applies pgoutput's messages as statements of a replica's session.
//!
//! Transactions that have arrived together are committed together. As in PostgreSQL, a row that is not found is passed over, and
//! a violated constraint is an error.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use isochrone_base::Timestamp;
use isochrone_base::sync::lock;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::session_state::SessionShared;
use isochrone_changes::publisher::{Dial, Fields, Publisher, literal, malformed};
use isochrone_gateway::database::Database;
use isochrone_gateway::subscription::{Subscription, UNCOPIED};
use isochrone_kv::Lock;
use isochrone_log::lsn::{lsn_text, parse_lsn};
use isochrone_log::origins::{Origin, SessionOrigin};
use isochrone_syntax::ast::{
    self, Assignment, CopySource, CopyStatement, Delete, Dml, Expr, ExprKind, Ident, IsTest, Literal,
    Statement, TransactionControl, TypeName, Update, Utility,
};
use isochrone_syntax::{builder, quoted};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState, Type};

use crate::session::{Session, run_own};

/// Between two status updates, and two commits at most while transactions keep arriving.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// So many of them without an answer end the connection.
const SILENCE_MAX: u32 = 60;
/// After an error, so many transactions are committed one by one, so that those before the bad one get through.
const ALONE_MAX: u32 = 1_000;

/// The rows of one statement arrive one by one, and may violate a deferrable key in between.
const DEFER: Utility = Utility::SetConstraints { names: Vec::new(), deferred: true };
const CHECK: Utility = Utility::SetConstraints { names: Vec::new(), deferred: false };

/// A table of the publisher.
struct Relation {
    schema: String,
    name: String,
    /// Its identity is the whole row.
    full: bool,
    /// Names, and whether they are of the identity.
    columns: Vec<(String, bool)>,
}

/// `None`: a large value that has not changed. `Some(None)`: NULL.
type Tuple = Vec<Option<Option<String>>>;
type Parameters<'a> = Vec<(Type, Option<&'a str>)>;

/// The table here that has the name of one there.
pub(super) fn target(
    catalog: &CatalogSnapshot,
    schema: &str,
    name: &str,
) -> Result<Arc<TableDescriptor>, Error> {
    let found =
        catalog.table(schema, name).map(|entry| entry.table.clone()).filter(|table| table.is_logged());
    found.ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_TABLE, format!("table \"{schema}.{name}\" does not exist"))
    })
}

/// Names a table with its partitions. Children by INHERITS get messages of their own.
fn own_rows(table: &TableDescriptor) -> ast::Relation {
    ast::Relation { name: builder::qualified(&table.schema, &table.name), only: !table.is_partitioned() }
}

impl Relation {
    fn read(m: &mut Fields) -> Result<Relation, Error> {
        let (schema, name, full, count) = (m.name()?, m.name()?, m.byte()? == b'f', m.number(2)?);
        let column = |_| {
            let (flags, name, _type) = (m.byte()?, m.name()?, m.number(8)?);
            Ok((name, flags & 1 == 1))
        };
        Ok(Relation { schema, name, full, columns: (0..count).map(column).collect::<Result<_, Error>>()? })
    }

    /// The next row of a message, if it has one of these tags.
    fn tuple(&self, m: &mut Fields, tags: &[u8]) -> Result<Option<Tuple>, Error> {
        if !m.0.first().is_some_and(|tag| tags.contains(tag)) {
            return Ok(None);
        }
        if m.byte().and(m.number(2))? != self.columns.len() as u64 {
            return Err(malformed());
        }
        let value = |_| match m.byte()? {
            b'u' => Ok(None),
            b'n' => Ok(Some(None)),
            b't' => Ok(Some(Some(m.value()?))),
            _ => Err(malformed()),
        };
        (0..self.columns.len()).map(value).collect::<Result<_, _>>().map(Some)
    }

    /// The statement for an Insert, Update or Delete message; `None`: it changes nothing.
    fn statement<'a>(
        &self,
        tag: u8,
        table: &TableDescriptor,
        old: &'a Tuple,
        new: &'a Tuple,
    ) -> Result<Option<(Dml, Parameters<'a>)>, Error> {
        let primary =
            Vec::from_iter(table.key_positions(&table.primary).into_iter().map(|at| &table.columns[at].name));
        let by_primary =
            primary.iter().all(|name| self.columns.iter().any(|(there, is_key)| there == *name && *is_key));
        let (mut parameters, mut set, mut conditions) = (Parameters::new(), Vec::new(), Vec::new());
        for ((name, is_key), (old, new)) in self.columns.iter().zip(old.iter().zip(new)) {
            let lacks = || {
                Error::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!("table {} lacks the replicated column \"{name}\"", table.sql_name()),
                )
            };
            let column = &table.columns[table.position_of(name).ok_or_else(lacks)?];
            let mut parameter = |value: &'a Option<String>| {
                parameters.push((column.ty, value.as_deref()));
                Expr::from(ExprKind::Parameter(parameters.len() as u32))
            };
            // For triggers, every column that was sent counts as updated.
            let stays = *is_key && old == new && table.triggers.list.is_empty();
            if let Some(new) = new.as_ref().filter(|_| tag == b'I' || tag == b'U' && !stays) {
                set.push((builder::target_column(name), parameter(new)));
            }
            if tag != b'I' && *is_key && (!by_primary || primary.contains(&name)) {
                let old = old.as_ref().ok_or_else(malformed)?;
                let is_null =
                    |expr| ExprKind::Is { expr: Box::new(expr), negated: false, test: IsTest::Null }.into();
                conditions.push(match (old, builder::column(name)) {
                    (Some(_), value) => builder::equals(value, parameter(old)),
                    // IS NULL also holds for a row of NULLs.
                    (None, value) if column.ty.is_row() => {
                        is_null(builder::cast(value, TypeName::built_in("text")))
                    }
                    (None, value) => is_null(value),
                });
            }
        }
        let name = builder::qualified(&table.schema, &table.name);
        let mut condition = match conditions.len() {
            _ if tag == b'I' => return Ok(Some((builder::insert_row(name, set), parameters))),
            0 => return Err(malformed()),
            1 => conditions.remove(0),
            _ => ExprKind::And(conditions).into(),
        };
        if self.full && !by_primary {
            // One of several equal rows.
            let mut items = match table.is_partitioned() && table.has_row_id() {
                true => vec![builder::column("tableoid"), builder::column("ctid")],
                false => Vec::from_iter(primary.iter().map(|name| builder::column(name))),
            };
            let mut first = builder::select_from(items.clone(), Some(own_rows(table)), Some(condition));
            first.limit = Some(ExprKind::Literal(Literal::Number("1".to_owned())).into());
            let key = if items.len() == 1 {
                items.remove(0)
            } else {
                ExprKind::Row { items, explicit: false }.into()
            };
            condition = builder::equals(key, ExprKind::Subquery(first).into());
        }
        let target = ast::Target { relation: own_rows(table), alias: None };
        let (filter, returning) = (Some(condition), Vec::new());
        let statement = match tag {
            b'U' if set.is_empty() => return Ok(None),
            b'U' => {
                let assignments =
                    set.into_iter().map(|(column, value)| Assignment::Column(column, value)).collect();
                Dml::Update(Box::new(Update {
                    with: None,
                    target,
                    assignments,
                    from: Vec::new(),
                    filter,
                    returning,
                }))
            }
            _ => Dml::Delete(Box::new(Delete { with: None, target, using: Vec::new(), filter, returning })),
        };
        Ok(Some((statement, parameters)))
    }
}

struct Worker {
    db: Arc<Database>,
    session: Session,
    shared: Arc<SessionShared>,
    publisher: Publisher,
    /// As it is stored.
    subscription: Subscription,
    relations: BTreeMap<u64, Relation>,
    /// The commit LSN of the publisher's transaction that is arriving.
    arriving: Option<u64>,
    /// All below is applied; it is committed too unless `open`.
    applied: u64,
    /// When the last of those transactions was committed at the publisher.
    applied_time: i64,
    open: bool,
}

pub(super) async fn run(
    mut session: Session,
    dial: Option<&Dial>,
    subscription: Subscription,
) -> Result<Infallible, Error> {
    session.set_initial("session_replication_role", "replica")?;
    let db = session.database().clone();
    let (publisher, applied) = (
        Publisher::connect(dial, &subscription.connection.open(&db.secrets).await?).await?,
        subscription.position,
    );
    let mut worker = Worker {
        db,
        shared: session.consumer()?.shared,
        session,
        applied_time: 0,
        publisher,
        subscription,
        relations: BTreeMap::new(),
        arriving: None,
        applied,
        open: false,
    };
    if worker.subscription.tables.values().any(|lsn| *lsn == UNCOPIED) {
        worker.copy().await?;
    }
    worker.shared.slots.is_applying.store(true, Relaxed);
    let Err(mut e) = worker.follow().await;
    if let Some(lsn) = worker.arriving {
        e.message =
            format!("{} (in the transaction that finished at {})", e.message, lsn_text(Timestamp(lsn)));
    }
    Err(e)
}

impl Worker {
    fn target(&self, schema: &str, name: &str) -> Result<Arc<TableDescriptor>, Error> {
        target(&self.db.catalog().current().of(self.subscription.database), schema, name)
    }

    async fn execute(
        &mut self,
        statement: Statement,
        parameters: &[(Type, Option<&str>)],
    ) -> Result<(), Error> {
        if !std::mem::replace(&mut self.open, true) {
            let begin = TransactionControl::Begin { modes: Default::default(), start: false };
            run_own(&mut self.session, Utility::Transaction(begin).into(), &[]).await?;
            run_own(&mut self.session, DEFER.into(), &[]).await?;
        }
        run_own(&mut self.session, statement, parameters).await
    }

    /// Makes the checks that were put off.
    async fn check(&mut self) -> Result<(), Error> {
        if self.open {
            self.execute(CHECK.into(), &[]).await?;
            self.execute(DEFER.into(), &[]).await?;
        }
        Ok(())
    }

    /// GL9.
    async fn commit(&mut self, mut next: Subscription) -> Result<(), Error> {
        let (key, txn) = (next.key(), &mut *self.session.transaction().kv);
        if txn.get(&key, Lock::Exclusive).await.map_err(kv_error)? != Some(self.subscription.encode()) {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "the subscription was changed meanwhile"));
        }
        next.error.clear();
        next.skip = if next.skip < next.position { 0 } else { next.skip };
        let origin = Origin { time: self.applied_time, ..next.origin() };
        *lock(&self.shared.slots.origin) = Some(SessionOrigin { origin, claim: None });
        txn.put(key, Some(next.encode())).map_err(kv_error)?;
        self.execute(Utility::Transaction(TransactionControl::Commit { chain: false }).into(), &[]).await?;
        (self.subscription, self.open) = (next, false);
        Ok(())
    }

    /// Copies tables from the snapshot of a temporary slot, which is ahead of the subscription's.
    async fn copy(&mut self) -> Result<(), Error> {
        let slot = format!("isochrone_copy_{:x}", self.db.env().random.next_u64());
        self.publisher.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
        let made = self
            .publisher
            .query(&format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT"))
            .await?;
        let lsn = made.concat().get(1).and_then(|lsn| parse_lsn(lsn)).ok_or_else(malformed)?.0;
        for ((schema, name), published) in self.publisher.tables(&self.subscription.publications).await? {
            let Some(table) = self
                .target(&schema, &name)
                .ok()
                .filter(|t| self.subscription.tables.get(&t.oid) == Some(&UNCOPIED))
            else {
                continue;
            };
            let (columns, filter) = (
                Vec::from_iter(published.columns.iter().map(|name| quoted(name))).join(", "),
                Vec::from_iter(published.filters).join(") OR ("),
            );
            let (name, only) = (table.sql_name(), if published.partitioned { "" } else { "ONLY" });
            let source = CopySource::Table(
                builder::qualified(&table.schema, &table.name),
                published.columns.into_iter().map(Ident::new).collect(),
            );
            let copy = CopyStatement { source, from: true, options: Vec::new(), filter: None };
            self.execute(Utility::Copy(Box::new(copy)).into(), &[]).await?;
            self.publisher
                .query(&format!("COPY (SELECT {columns} FROM {only} {name} WHERE ({filter})) TO STDOUT"))
                .await?;
            loop {
                match self.publisher.0.receive().await? {
                    (b'd', data) => self.session.copy_data(&data).await?,
                    (b'Z', _) => break,
                    _ => {}
                }
            }
            self.session.copy_done().await?;
            let mut next = self.subscription.clone();
            next.tables.insert(table.oid, lsn);
            self.commit(next).await?;
        }
        self.publisher.query("COMMIT").await?;
        self.publisher.query(&format!("DROP_REPLICATION_SLOT {slot}")).await.map(drop)
    }

    async fn follow(&mut self) -> Result<Infallible, Error> {
        let (slot, from) = (quoted(&self.subscription.slot), lsn_text(Timestamp(self.applied)));
        let names = literal(
            &Vec::from_iter(self.subscription.publications.iter().map(|name| quoted(name))).join(","),
        );
        let origin = if self.subscription.only_local { ", origin 'none'" } else { "" };
        self.publisher
.query(&format!(
"START_REPLICATION SLOT {slot} LOGICAL {from} (proto_version '1', publication_names {names}{origin})"
            ))
            .await?;
        let mut alone =
            if self.subscription.error.is_empty() && self.subscription.skip == 0 { 0 } else { ALONE_MAX };
        let (mut due, mut silence, mut flushed, mut overdue) =
            (self.db.timer().sleep(STATUS_EVERY), 0, self.applied, false);
        loop {
            let arrived = self.publisher.0.receive().now_or_never();
            // An old error goes once a whole interval has passed without one.
            if self.arriving.is_none()
                && (self.open && (arrived.is_none() || alone > 0)
                    || overdue && (self.open || !self.subscription.error.is_empty()))
            {
                self.commit(Subscription { position: self.applied, ..self.subscription.clone() }).await?;
                (overdue, alone) = (false, alone.saturating_sub(1));
            }
            if !self.open {
                flushed = self.applied;
            }
            let (message, is_due) = match arrived {
                Some(message) => (Some(message?), (&mut due).now_or_never().is_some()),
                None => tokio::select! {
                    biased;
                    () = &mut due => (None, true),
                    message = self.publisher.0.receive() => (Some(message?), false),
                },
            };
            if is_due {
                let status = [
                    &b"r"[..],
                    &flushed.to_be_bytes().repeat(3),
                    &self.db.now().to_be_bytes(),
                    &[(silence > 0).into()],
                ]
                .concat();
                self.publisher.0.send(b'd', &status).await?;
                (due, silence, overdue) = (self.db.timer().sleep(STATUS_EVERY), silence + 1, true);
            }
            match message {
                Some((b'd', body)) => self.data(&mut Fields(body)).await.map(|()| silence = 0)?,
                None | Some((b'N' | b'S', _)) if silence < SILENCE_MAX => {}
                _ => {
                    return Err(Error::new(
                        SqlState::CONNECTION_FAILURE,
                        "the publisher has stopped sending",
                    ));
                }
            }
        }
    }

    /// The relation that a message names, and its table here if the arriving transaction is for it.
    fn relation(&self, m: &mut Fields) -> Result<Option<(&Relation, Arc<TableDescriptor>)>, Error> {
        let (relation, lsn) = self.relations.get(&m.number(4)?).zip(self.arriving).ok_or_else(malformed)?;
        if lsn == self.subscription.skip {
            return Ok(None);
        }
        let table = self.target(&relation.schema, &relation.name)?;
        Ok(self
            .subscription
            .tables
            .get(&table.oid)
            .is_some_and(|copied| *copied <= lsn)
            .then_some((relation, table)))
    }

    /// A keepalive, or a message of pgoutput.
    async fn data(&mut self, m: &mut Fields) -> Result<(), Error> {
        if let (b'k', sent) = (m.byte()?, m.number(8)?) {
            self.applied = self.applied.max(if self.arriving.is_none() { sent } else { 0 });
            return Ok(());
        }
        let (_end, _time) = (m.number(8)?, m.number(8)?);
        match m.byte()? {
            b'B' => self.arriving = Some(m.number(8)?),
            b'C' => {
                let (_flags, _commit, end) = (m.byte()?, m.number(8)?, m.number(8)?);
                if self.arriving == Some(self.subscription.skip) {
                    // There must be a transaction to store the new position.
                    self.execute(DEFER.into(), &[]).await?;
                }
                self.check().await?;
                (self.arriving, self.applied, self.applied_time) = (None, end, m.number(8)?.cast_signed());
            }
            b'R' => _ = self.relations.insert(m.number(4)?, Relation::read(m)?),
            tag @ (b'I' | b'U' | b'D') => {
                let Some((relation, table)) = self.relation(m)? else { return Ok(()) };
                let (old, new) = (relation.tuple(m, b"KO")?, relation.tuple(m, b"N")?);
                let (old, new) =
                    old.as_ref().or(new.as_ref()).zip(new.as_ref().or(old.as_ref())).ok_or_else(malformed)?;
                if let Some((statement, parameters)) = relation.statement(tag, &table, old, new)? {
                    self.execute(Statement::Dml(statement), &parameters).await?;
                }
            }
            b'T' => {
                let (count, restarts, mut tables) = (m.number(4)?, m.byte()? & 2 != 0, Vec::new());
                for _ in 0..count {
                    tables.extend(self.relation(m)?.map(|(_, table)| own_rows(&table)));
                }
                if !tables.is_empty() {
                    self.check().await?;
                    let truncate = ast::Ddl::Truncate(ast::Truncate {
                        if_exists: false,
                        tables,
                        restart_identity: restarts,
                        cascade: false,
                    });
                    self.execute(Statement::Ddl(Box::new(truncate)), &[]).await?;
                }
            }
            // The names of origins and types.
            b'O' | b'Y' => {}
            _ => return Err(malformed()),
        }
        Ok(())
    }
}
