//! Which statements a role may run at all, and which roles a session may take.
//!
//! Invariants
//!   AU1  A kind of statement that is not listed here needs a superuser.
//!   AU2  Code that runs as its owner cannot change the role, and the owner's privileges end with it.
//!
//! Queries are checked by their plans (`bind::permissions`), DDL where it finds its objects (`ddl::access::checks`).

use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_ddl::access::Access;
use isochrone_ddl::routine_statement::Action;
use isochrone_ddl::types::TypeAction;
use isochrone_ddl::{RelationChange, TableChange};
use isochrone_syntax::ast::{SettingChange, SettingStatement, Utility};
use isochrone_syntax::script::first_word;
use isochrone_types::Error;
use sqlparser::ast;

use super::Session;
use super::definitions::Job;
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
        Do { .. } | Placement(_) | Backup(_) | CancelJob(_) | Subscription(..) | Replication(_) => false,
    }
}

/// DDL that checks the privileges on its objects.
fn checks_itself(statement: &Statement) -> bool {
    use Statement::{Access, AlterRelation, Comment, Database, Ddl, Routine, Type, View};
    use ast::Statement::{
        AlterSchema, AlterTable, AlterType, CreateExtension, CreateIndex, CreateSchema, CreateSequence,
        CreateTable, CreateType, Drop, Truncate,
    };
    match statement {
        Ddl(tree) => matches!(
            ***tree,
            CreateTable(_)
                | CreateIndex(_)
                | AlterTable(_)
                | Drop { .. }
                | CreateSchema { .. }
                | AlterSchema(_)
                | CreateType { .. }
                | AlterType(_)
                | CreateExtension(_)
                | Truncate(_)
                | CreateSequence { .. }
        ),
        _ => matches!(
            statement,
            Database(_)
                | AlterRelation(_)
                | Type(_)
                | Comment(_)
                | Routine(_)
                | View(_)
                | Access(_)
                | Statement::Reindex(_)
        ),
    }
}

impl Job<'_> {
    /// Does it drop something with CASCADE?
    pub(super) fn cascades(&self) -> bool {
        match self {
            Job::Statement(ast::Statement::Drop { cascade, .. }) => *cascade,
            Job::Statement(ast::Statement::AlterTable(alter)) => alter.operations.iter().any(|operation| {
                matches!(operation, ast::AlterTableOperation::DropColumn { drop_behavior: Some(ast::DropBehavior::Cascade), .. })
            }),
            Job::AlterRelation(alter) if let RelationChange::Table(changes) = &alter.change => changes.iter().any(|change| {
                matches!(change, TableChange::ForParser(text) if text.to_lowercase().ends_with(" cascade") && first_word(text) == "drop")
            }),
            Job::Type(s) => matches!(s.action, TypeAction::Drop { cascade: true, .. }),
            Job::Routine(s, _) => matches!(s.action, Action::Drop { cascade: true, .. }),
            Job::Access(s) => matches!(s.access, Access::DropOwned(_, true)),
            // ON COMMIT DROP.
            Job::BeforeCommit => true,
            _ => false,
        }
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
