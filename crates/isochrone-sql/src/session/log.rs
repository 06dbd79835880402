//! The statements of the global log, and the commands of a replication connection.

mod syntax;

use isochrone_backup::JobSession;
use isochrone_base::Timestamp;
use isochrone_catalog::publication::flag;
use isochrone_changes::plugin::Options;
use isochrone_changes::{Consumer, Sender};
use isochrone_ddl::publication::PublicationStep;
use isochrone_kv::{BoxFuture, Isolation, KvTxn};
use isochrone_log::lsn::{lsn_text, parse_lsn, snapshot_name};
use isochrone_log::slots::Slot;
use isochrone_pgwire::face::{OutputColumn, TxnStatus};
use isochrone_syntax::moment::Moment;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::run::Job;
use super::utility::Modes;
use super::{AsOf, Session};
use crate::subscription::{self, Definition};

pub(super) use syntax::{parse, parse_command};

/// The state of a replication connection.
#[derive(Default)]
pub(super) struct Replication {
    /// The client connected with `replication=database`.
    allowed: bool,
    /// What START_REPLICATION has begun, until the connection takes it.
    sender: Option<Box<Sender>>,
}

/// A statement of this module.
#[derive(Clone, Debug)]
pub struct LogStatement {
    pub(super) tag: String,
    action: Action,
}

#[derive(Clone, Debug)]
enum Action {
    Publication(Vec<(String, PublicationStep)>),
    Backup(Box<isochrone_backup::Request>),
    CancelJob(u64),
    Subscription(Definition),
    DropSubscription { if_exists: bool, name: String },
    IdentifySystem,
    ReadChanges { after: String, history: bool },
    AlterSlot { name: String, options: Options },
    CreateSlot { name: String, plugin: String, temporary: bool, options: Options },
    DropSlot { name: String, wait: bool },
    StartReplication { slot: String, from: Timestamp, options: Options },
}

impl LogStatement {
    pub(super) fn columns(&self) -> Option<Vec<OutputColumn>> {
        use Type::{Int4, Text};
        let columns: &[_] = match self.action {
            Action::IdentifySystem => {
                &[("systemid", Text), ("timeline", Int4), ("xlogpos", Text), ("dbname", Text)]
            }
            Action::CreateSlot { .. } => &[
                ("slot_name", Text),
                ("consistent_point", Text),
                ("snapshot_name", Text),
                ("output_plugin", Text),
            ],
            Action::Backup(..) => &[("job", Text), ("as_of", Text), ("bytes", Type::Int8)],
            _ => return None,
        };
        Some(
            columns
                .iter()
                .map(|&(name, ty)| OutputColumn { name: name.to_owned(), ty, table_oid: 0, attnum: 0 })
                .collect(),
        )
    }

    /// Is it one of the replication protocol, for which REPLICATION is enough?
    pub(super) fn is_command(&self) -> bool {
        use Action::*;
        matches!(
            self.action,
            IdentifySystem
                | ReadChanges { .. }
                | AlterSlot { .. }
                | CreateSlot { .. }
                | DropSlot { .. }
                | StartReplication { .. }
        )
    }

    /// Does a rollback undo all of it?
    pub(super) fn is_transactional(&self) -> bool {
        matches!(self.action, Action::Publication(_))
    }
}

fn reading_at(ts: Timestamp) -> Modes {
    Modes { as_of: Some(AsOf::Exact(Moment::At(ts))), ..Modes::default() }
}

/// SET TRANSACTION SNAPSHOT. A snapshot's name is its timestamp.
pub(super) fn import_snapshot(name: &str) -> Result<Modes, Error> {
    let ts = parse_lsn(&name.replace('-', "/"));
    ts.map(reading_at)
        .ok_or_else(|| Error::invalid_parameter(format!("invalid snapshot identifier: \"{name}\"")))
}

impl Session {
    /// The way to the global log; 42501 without the right to read it.
    pub fn consumer(&self) -> Result<Consumer, Error> {
        Consumer::new(self.names(), self.shared.clone(), self.settings.eval())
    }

    /// `replication=database`: scripts may have the commands of the replication protocol.
    pub fn allow_replication(&mut self) -> Result<(), Error> {
        self.consumer().map(|_| self.replication.allowed = true)
    }

    pub(super) fn is_replication(&self) -> bool {
        self.replication.allowed
    }

    /// The stream, if the last statement was START_REPLICATION.
    pub fn take_sender(&mut self) -> Option<Sender> {
        self.replication.sender.take().map(|sender| *sender)
    }

    /// Gives the statement's rows.
    pub(super) async fn run_log(&mut self, statement: &LogStatement) -> Result<Vec<Vec<Datum>>, Error> {
        let consumer = self.consumer()?;
        match &statement.action {
            Action::Publication(steps) => _ = self.with_ddl(Job::Publication(&statement.tag, steps)).await?,
            Action::IdentifySystem => {
                let (id, now) = (consumer.system_id().await?, lsn_text(self.db.store().now()));
                return Ok(vec![vec![
                    id.to_string().into(),
                    Datum::Int4(1),
                    now.into(),
                    Datum::text(&self.database.name),
                ]]);
            }
            Action::CreateSlot { name, plugin, temporary, options } => {
                let snapshot = self.snapshot_option(options)?;
                let Slot { position, confirmed, .. } = consumer.create_slot(name, plugin, *temporary).await?;
                if snapshot == "use" {
                    self.set_modes(reading_at(position.prev()))?;
                }
                let exported = (snapshot == "export").then(|| snapshot_name(position.prev()));
                return Ok(vec![vec![
                    Datum::text(name),
                    lsn_text(confirmed).into(),
                    exported.into(),
                    Datum::text(plugin),
                ]]);
            }
            Action::Backup(request) => {
                self.check_administration(&statement.tag)?;
                let job = request.run(&self.frontend.backups, &consumer).await?;
                job.warnings.iter().flatten().for_each(|text| self.warn(SqlState::WARNING, text));
                return Ok(vec![vec![
                    job.id.to_string().into(),
                    job.as_of.to_string().into(),
                    Datum::Int8(job.done as i64),
                ]]);
            }
            Action::CancelJob(id) => {
                self.check_administration(&statement.tag)?;
                isochrone_backup::job::Job::fail(
                    &**self.db.store(),
                    *id,
                    &Error::new(SqlState::QUERY_CANCELED, "the job was canceled"),
                )
                .await?;
            }
            Action::Subscription(definition) => {
                self.check_administration(&statement.tag)?;
                subscription::define(&self.frontend, &consumer.names, definition).await?;
            }
            Action::DropSubscription { if_exists, name } => {
                self.check_administration(&statement.tag)?;
                subscription::remove(&self.frontend, &consumer.names, name, *if_exists).await?;
            }
            Action::DropSlot { name, wait } => consumer.drop_slot(name, *wait).await?,
            Action::AlterSlot { name, options } => {
                self.snapshot_option(options)?;
                consumer.acquire_slot(name, "alter").await?;
            }
            Action::ReadChanges { after, history } => {
                self.refuse_block(&statement.tag)?;
                let sender = Sender::without_slot(&consumer, after, *history).await?;
                self.replication.sender = Some(Box::new(sender));
            }
            Action::StartReplication { slot, from, options } => {
                self.refuse_block(&statement.tag)?;
                let sender = Sender::start(
                    &consumer,
                    slot,
                    *from,
                    options,
                    self.settings.duration_or_default("wal_sender_timeout"),
                )
                .await?;
                self.replication.sender = Some(Box::new(sender));
            }
        }
        Ok(Vec::new())
    }

    /// What reaches files and other servers is for superusers, and outside of transactions.
    fn check_administration(&self, what: &str) -> Result<(), Error> {
        self.names().require_attribute("superuser", &format!("run {what}"))?;
        self.refuse_block(what)
    }

    /// Runs a statement without rows, whose parameters are in text form.
    pub(crate) fn run_own<'a>(
        &'a mut self,
        sql: &'a str,
        parameters: &'a [(Type, Option<&'a str>)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (mut types, mut values) = (Vec::new(), Vec::new());
            for (ty, text) in parameters {
                types.push(Some(ty.base()));
                values.push(match text {
                    Some(text) => parse_text(&ty.base(), text, self.settings())?,
                    None => Datum::Null,
                });
            }
            let prepared = self.parse(sql, &types).await?;
            let mut portal = self.bind(&prepared, values)?;
            self.execute(&mut portal, 0, false, &mut super::cursor::Rows::default()).await.map(drop)
        })
    }

    /// The transaction of the session's statements.
    pub(crate) fn own_transaction(&mut self) -> &mut dyn KvTxn {
        &mut *self.transaction().kv
    }

    fn refuse_block(&self, what: &str) -> Result<(), Error> {
        if self.in_block() || self.txn.is_some() {
            return Err(Error::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                format!("{what} cannot run inside a transaction block"),
            ));
        }
        Ok(())
    }

    /// What CREATE_REPLICATION_SLOT is to do with its snapshot.
    fn snapshot_option<'a>(&self, options: &'a Options) -> Result<&'a str, Error> {
        let mut snapshot = "export";
        for (name, value) in options {
            snapshot = match (name.as_str(), value.as_str()) {
                ("snapshot", "export" | "use" | "nothing") => value,
                ("export_snapshot", _) => "export",
                ("use_snapshot", _) => "use",
                ("noexport_snapshot", _) => "nothing",
                ("two_phase", _) if flag(name, value)? => {
                    return Err(Error::unsupported("decoding of prepared transactions"));
                }
                // Every slot is replicated.
                ("two_phase" | "failover", _) => flag(name, value).map(|_| snapshot)?,
                _ => return Err(Error::syntax(format!("unrecognized option: {name} '{value}'"))),
            };
        }
        let begins_block = self.block.status == TxnStatus::InBlock
            && self.txn.is_none()
            && self.block.isolation(&self.settings) != Isolation::ReadCommitted;
        if snapshot == "use" && !begins_block {
            let message = "SNAPSHOT 'use' must come before any query in a REPEATABLE READ transaction";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        Ok(snapshot)
    }
}

impl JobSession for Session {
    fn consumer(&self) -> Result<Consumer, Error> {
        Session::consumer(self)
    }

    fn install<'a>(
        &'a mut self,
        restored: &'a isochrone_backup::Restored,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.ddl_step(Job::Restore(restored)).await.map(drop) })
    }
}
