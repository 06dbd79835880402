//! The statements of the global log, and the commands of a replication connection.

use isochrone_base::Timestamp;
use isochrone_catalog::publication::flag;
use isochrone_changes::plugin::Options;
use isochrone_changes::{Consumer, Sender};
use isochrone_kv::{BoxFuture, Isolation, KvTxn};
use isochrone_log::lsn::{lsn_text, parse_lsn, snapshot_name};
use isochrone_log::slots::Slot;
use isochrone_pgwire::face::TxnStatus;
use isochrone_syntax::ast::{self, Ident, ReplicationCommand, SubscriptionAction, Utility, UtilityOption};
use isochrone_syntax::moment::Moment;
use isochrone_syntax::stack::{Depth, Tree};
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::run::Reply;
use super::utility::{Modes, lower};
use super::{AsOf, Session};
use crate::subscription::{self, Definition};

/// The state of a replication connection.
#[derive(Default)]
pub(super) struct Replication {
    /// The client connected with `replication=database`.
    allowed: bool,
    /// What START_REPLICATION has begun, until the connection takes it.
    sender: Option<Box<Sender>>,
}

/// The columns of a replication command's result. Other statements have none.
pub(super) fn columns(statement: &Utility) -> &'static [(&'static str, Type)] {
    use Type::{Int4, Text};
    match statement {
        Utility::Replication(ReplicationCommand::IdentifySystem) => {
            &[("systemid", Text), ("timeline", Int4), ("xlogpos", Text), ("dbname", Text)]
        }
        Utility::Replication(ReplicationCommand::CreateSlot { .. }) => &[
            ("slot_name", Text),
            ("consistent_point", Text),
            ("snapshot_name", Text),
            ("output_plugin", Text),
        ],

        _ => &[],
    }
}

/// An option without a value is true.
fn pairs(options: &[UtilityOption]) -> Options {
    options.iter().map(|o| (o.name.value.clone(), o.value.as_deref().unwrap_or("true").to_owned())).collect()
}

/// The LSN of ALTER SUBSCRIPTION .. SKIP, or 0 for NONE.
fn skipped_lsn(options: &[UtilityOption]) -> Result<u64, Error> {
    match &pairs(options)[..] {
        [(name, lsn)] if name == "lsn" => {
            let given =
                if lsn == "none" { Some(0) } else { parse_lsn(lsn).map(|lsn| lsn.0).filter(|lsn| *lsn > 0) };
            given.ok_or_else(|| Error::invalid_parameter(format!("invalid WAL location (LSN): {lsn}")))
        }
        _ => Err(Error::syntax("SKIP takes the option lsn")),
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

    /// Gives the command tag.
    pub(super) async fn cancel_job(&mut self, id: u64) -> Result<&'static str, Error> {
        let tag = "CANCEL JOB";
        self.consumer()?;
        self.check_administration(tag)?;
        let error = Error::new(SqlState::QUERY_CANCELED, "the job was canceled");
        isochrone_backup::job::Job::fail(&**self.db.store(), id, &error).await.map(|_| tag)
    }

    /// Gives the command tag.
    pub(super) async fn run_subscription(
        &mut self,
        name: &str,
        action: &SubscriptionAction,
    ) -> Result<&'static str, Error> {
        let (consumer, mut d) =
            (self.consumer()?, Definition { name: name.to_owned(), ..Definition::default() });
        let texts = |names: &[Ident]| Some(names.iter().map(|name| name.value.clone()).collect());
        match action {
            SubscriptionAction::Create { connection, publications, options } => {
                (d.create, d.connection) = (true, Some(connection.0.clone()));
                (d.refresh, d.publications, d.options) = (true, texts(publications), pairs(options));
            }
            SubscriptionAction::Connection(connection) => d.connection = Some(connection.0.clone()),
            SubscriptionAction::SetPublications(names, options) => {
                (d.refresh, d.publications, d.options) = (true, texts(names), pairs(options))
            }
            SubscriptionAction::Refresh(options) => (d.refresh, d.options) = (true, pairs(options)),
            SubscriptionAction::Enable(on) => d.options = vec![("enabled".to_owned(), on.to_string())],
            SubscriptionAction::Set(options) => d.options = pairs(options),
            SubscriptionAction::Skip(options) => d.skip = Some(skipped_lsn(options)?),
            SubscriptionAction::Drop { if_exists } => {
                let tag = "DROP SUBSCRIPTION";
                self.check_administration(tag)?;
                return subscription::remove(&self.frontend, &consumer.names, name, *if_exists)
                    .await
                    .map(|()| tag);
            }
        }
        let tag = if d.create { "CREATE SUBSCRIPTION" } else { "ALTER SUBSCRIPTION" };
        self.check_administration(tag)?;
        subscription::define(&self.frontend, &consumer.names, &d).await.map(|()| tag)
    }

    pub(super) async fn run_replication(&mut self, command: &ReplicationCommand) -> Result<Reply, Error> {
        let consumer = self.consumer()?;
        let (tag, sender) = match command {
            ReplicationCommand::IdentifySystem => {
                let (id, now) = (consumer.system_id().await?, lsn_text(self.db.store().now()));
                let row =
                    vec![id.to_string().into(), Datum::Int4(1), now.into(), Datum::text(&self.database.name)];
                return Ok(("IDENTIFY_SYSTEM", Some(vec![row])));
            }
            ReplicationCommand::CreateSlot { name, plugin, temporary, options } => {
                let options = pairs(options);
                let snapshot = self.snapshot_option(&options)?;
                let Slot { position, confirmed, .. } = consumer.create_slot(name, plugin, *temporary).await?;
                if snapshot == "use" {
                    self.set_modes(reading_at(position.prev()))?;
                }
                let exported = (snapshot == "export").then(|| snapshot_name(position.prev()));
                let row = vec![
                    Datum::text(&name.value),
                    lsn_text(confirmed).into(),
                    exported.into(),
                    Datum::text(&plugin.value),
                ];
                return Ok(("CREATE_REPLICATION_SLOT", Some(vec![row])));
            }
            ReplicationCommand::DropSlot { name, wait } => {
                consumer.drop_slot(name, *wait).await?;
                return Ok(("DROP_REPLICATION_SLOT", None));
            }
            ReplicationCommand::AlterSlot { name, options } => {
                self.snapshot_option(&pairs(options))?;
                consumer.acquire_slot(name, "alter").await?;
                return Ok(("ALTER_REPLICATION_SLOT", None));
            }
            ReplicationCommand::ReadChanges { after, history } => {
                let tag = "READ_CHANGES";
                self.refuse_block(tag)?;
                (tag, Sender::without_slot(&consumer, after, *history).await?)
            }
            ReplicationCommand::Start { slot, lsn, options } => {
                let (tag, timeout) =
                    ("START_REPLICATION", self.settings.duration_or_default("wal_sender_timeout"));
                self.refuse_block(tag)?;
                (tag, Sender::start(&consumer, slot, Timestamp(*lsn), &pairs(options), timeout).await?)
            }
        };
        self.replication.sender = Some(Box::new(sender));
        Ok((tag, None))
    }

    /// What reaches files and other servers is for superusers, and outside of transactions.
    pub(super) fn check_administration(&self, what: &str) -> Result<(), Error> {
        self.names().require_attribute("superuser", &format!("run {what}"))?;
        self.refuse_block(what)
    }

    /// Runs a statement of a subscription's worker. It has no rows, and its parameters are in text form.
    pub(crate) fn run_own<'a>(
        &'a mut self,
        statement: ast::Statement,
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
            // Plans are shared by their text, and a worker's differ from those of other sessions.
            let text = format!("/* replicated */ {statement}");
            let statement = lower(Tree::new(Depth::Shallow, || statement))?;
            let prepared = self.prepare_alone(&text, Some(&statement), &types).await?;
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
