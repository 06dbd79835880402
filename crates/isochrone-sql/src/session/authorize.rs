//! Which statements a role may run at all, and which roles a session may take.
//!
//! Invariants
//!   AU1  A kind of statement that is not listed here needs a superuser.
//!   AU2  Code that runs as its owner cannot change the role, and the owner's privileges end with it.
//!
//! Queries are checked by their plans (`bind::permissions`), DDL where it finds its objects (`ddl::access::checks`).

use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_syntax::ast::{Ddl, ObjectKind, SettingChange, SettingStatement, Utility};
use isochrone_types::Error;

use super::Session;
use super::commands::lookup::table_named;
use super::commands::placement::owners_table;
use super::transaction::inside_transaction;
use super::utility::Statement;

/// It concerns the session alone, or runs queries.
fn is_ordinary(statement: &Utility) -> bool {
    use Utility::*;
    match statement {
        Transaction(_)
        | Setting(_)
        | SetConstraints { .. }
        | Prepare(_)
        | Execute(_)
        | Deallocate(_)
        | Declare(_)
        | Fetch { .. }
        | Close(_)
        | Listen(_)
        | Unlisten(_)
        | Notify { .. }
        | Discard(_)
        | Explain(_)
        | Copy(_)
        | Maintenance(_)
        | Lock(_)
        | Checkpoint => true,
        Placement(statement) if crate::session::commands::regions::shows_catalog(statement) => true,
        Do { .. }
        | Placement(_)
        | Backup(_)
        | Recovery(_)
        | CancelJob(_)
        | Subscription(..)
        | Replication(_) => false,
    }
}

/// DDL that checks the privileges on its objects.
fn checks_itself(statement: &Ddl) -> bool {
    use Ddl::*;
    match statement {
        CreateTable(_) | CreateTableAs(_) | CreateIndex(_) | CreateSequence(..) | CreateView(_)
        | AlterRelation(_) | Refresh(_) | Truncate(_) | Reindex(_) | CreateSchema(_) | CreateExtension(_)
        | Database(..) | CreateType(..) | AlterType(..) | CreateDomain(_) | AlterDomain(..)
        | CreateRoutine(_) | AlterRoutine(..) | CreateTrigger(_) | Policy(_) | Access(_) | Comment(..) => {
            true
        }
        AlterObject(object, _) => !matches!(object.kind(), ObjectKind::Extension | ObjectKind::Publication),
        Drop(drop) => !matches!(drop.kind, ObjectKind::Extension | ObjectKind::Publication),
        AlterMapping(_) | UpdateExtension(..) | Cluster(..) => true,
        CreateAggregate(_) | CreateCast(_) | CreateStatistics(_) | StatisticsTarget { .. } => true,
        Define(_) | Redefine(..) | RefreshCollation(_) | CreateTopic(_) => true,
        Publication(..) => false,
    }
}

/// It does nothing but hold or run a query, which is checked by itself at a gateway that is cut off.
fn may_read_the_past(session: &Session, statement: &Statement) -> bool {
    match statement.utility() {
        Some(Utility::Prepare(_) | Utility::Execute(_) | Utility::Explain(_) | Utility::Declare(_)) => true,
        Some(Utility::Fetch { .. }) => session.txn.is_cut_off(),
        _ => false,
    }
}

/// AU1, for what is not a query.
pub(crate) async fn authorize(session: &mut Session, statement: &Statement, text: &str) -> Result<(), Error> {
    // It may have been prepared before a REVOKE through another gateway.
    let sets = matches!(
        statement.utility(),
        Some(Utility::Setting(SettingStatement::Change {
            change: SettingChange::Set(..) | SettingChange::Default(_) | SettingChange::FromCurrent(_),
            ..
        }))
    ) && session.ctx.db.catalog().is_stale();
    let needs_lease = match session.ctx.db.cut_off() {
        Some(_) => statement.needs_catalog() && !may_read_the_past(session, statement),
        None => session.ctx.login != SUPERUSER && (sets || statement.needs_catalog()),
    };
    if needs_lease {
        Box::pin(session.ctx.db.settle()).await?;
    }
    if statement.needs_catalog() {
        session.txn.rebase()?;
        session.settings.follow_roles(&session.txn);
    }
    if statement.utility().is_some_and(is_ordinary) {
        return Ok(());
    }
    session.reporter.audit_statement(&session.settings, "ddl", text);
    match statement.utility() {
        Some(Utility::Placement(placement)) if let Some(name) = owners_table(placement) => {
            session.names().require_owner(table_named(&session.names(), name)?.oid, Kind::Table)
        }
        Some(Utility::Replication(_)) => session.names().require_attribute("replication", "read the log"),
        Some(Utility::Do { .. }) => Ok(()),
        None if matches!(statement, Statement::Ddl(tree) if checks_itself(tree)) => Ok(()),
        _ => session.names().require_attribute("superuser", "run this statement"),
    }
}

/// What reaches files and other servers is for superusers, and outside of transactions.
pub(crate) fn check_administration(session: &Session, what: &str) -> Result<(), Error> {
    session.names().require_attribute("superuser", &format!("run {what}"))?;
    refuse_transaction(session, what)
}

pub(crate) fn refuse_transaction(session: &Session, what: &str) -> Result<(), Error> {
    if session.shares_transaction() || session.txn.has_begun() {
        return Err(inside_transaction(what));
    }
    Ok(())
}
