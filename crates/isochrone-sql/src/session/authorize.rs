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
use super::placement::owners_table;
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

impl Session {
    /// AU1, for what is not a query.
    pub(super) async fn authorize(&mut self, statement: &Statement, text: &str) -> Result<(), Error> {
        // It may have been prepared before a REVOKE through another gateway.
        let sets = matches!(
            statement.utility(),
            Some(Utility::Setting(SettingStatement::Change {
                change: SettingChange::Set(..) | SettingChange::Default(_) | SettingChange::FromCurrent(_),
                ..
            }))
        ) && self.db.catalog().is_stale();
        if self.login != SUPERUSER && (sets || statement.needs_catalog()) {
            Box::pin(self.db.settle()).await?;
        }
        if statement.needs_catalog() {
            self.rebase()?;
            self.follow_roles();
        }
        if statement.utility().is_some_and(is_ordinary) {
            return Ok(());
        }
        self.audit_statement("ddl", text);
        match statement.utility() {
            Some(Utility::Placement(placement)) if let Some(name) = owners_table(placement) => {
                self.names().require_owner(self.table_named(name)?.oid, Kind::Table)
            }
            Some(Utility::Replication(_)) => self.names().require_attribute("replication", "read the log"),
            Some(Utility::Do { .. }) => Ok(()),
            None if matches!(statement, Statement::Ddl(tree) if checks_itself(tree)) => Ok(()),
            _ => self.names().require_attribute("superuser", "run this statement"),
        }
    }

    /// Updates `current_user`, `session_user` and `$user` after a role was renamed or dropped.
    pub(super) fn follow_roles(&mut self) {
        if self.settings.follow_roles(&self.snapshot().roles) {
            self.settings_changed();
            self.share_names();
        }
    }

    /// Keeps the setting `is_superuser`.
    pub(super) fn report_superuser(&mut self) {
        let value = if self.snapshot().roles.is_superuser(self.settings.role()) { "on" } else { "off" };
        if self.settings.definer().is_none()
            && self.settings.get_opt("is_superuser").as_deref() != Some(value)
        {
            self.settings.set_fixed("is_superuser", value);
        }
    }

    /// Keeps the settings `lc_collate` and `lc_ctype`.
    pub(super) fn report_locale(&mut self) {
        let catalog = self.snapshot();
        let locale = catalog.locale().and_then(|locale| locale.libc_names());
        for (value, name) in locale.into_iter().flatten().zip(["lc_collate", "lc_ctype"]) {
            if self.settings.get_opt(name).as_deref() != Some(value) {
                self.settings.set_fixed(name, value);
            }
        }
    }

    /// Changes when code leaves something that would run later, as the session's own role.
    pub(super) fn leftovers(&self) -> impl PartialEq + Send + use<> {
        let prepared: Vec<_> =
            self.statements.by_name.iter().map(|(name, n)| (name.clone(), n.prepared.text.clone())).collect();
        let temporary = self.temporary().as_ref().map(|t| t.objects.keys().cloned().collect::<Vec<_>>());
        (
            self.txn.as_ref().map(|t| t.ddl.triggers.mark()),
            temporary,
            self.shared.objects.cursors().keys().last().copied(),
            prepared,
        )
    }
}
