//! Backups and their schedules, RESTORE, EXPORT and PURGE.

use isochrone_types::{Error, SqlState};

use crate::ast::{Backup, BackupOption, BackupSchedule, BackupTask, Recovery, Secret, Utility};
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// Gives `None` without moving if another kind of statement comes next.
    pub(super) fn recovery(&mut self) -> Result<Option<Utility>> {
        let verbs = ["backup", "restore", "create schedule", "show backups in", "verify", "export"];
        let statement = if self.is_any(&verbs) {
            // A syntax error keeps its position, but does not quote what may be a secret.
            return self.backup().map(Some).map_err(|mut error| {
                if error.sqlstate == SqlState::SYNTAX_ERROR {
                    error.message = "syntax error".into();
                }
                error
            });
        } else if self.eat("drop schedule") {
            Recovery::DropSchedule { if_exists: self.eat("if exists"), name: self.ident()? }
        } else if self.key_at(2) != "." && self.eat("show schedules") {
            Recovery::ShowSchedules
        } else if self.eat("purge dropped") {
            let is_one = self.expect_any(&["tables", "table"])? == "table";
            Recovery::Purge(is_one.then(|| self.object_name()).transpose()?)
        } else {
            return Ok(None);
        };
        Ok(Some(Utility::Recovery(statement)))
    }

    fn backup(&mut self) -> Result<Utility> {
        let verbs =
            ["backup", "create schedule", "show backups in", "verify backups in", "restore", "export"];
        let mut task = match self.expect_any(&verbs)? {
            "backup" => {
                BackupTask::Backup { cluster: self.backup_scope()?, incremental: self.eat("latest in") }
            }
            "create schedule" => {
                let name = self.ident()?;
                self.expect("for backup")?;
                let (cluster, (every, full_every, starting)) = (self.backup_scope()?, Default::default());
                BackupTask::Schedule(BackupSchedule { name, cluster, every, full_every, starting })
            }
            "export" => {
                self.expect("table")?;
                let tables = self.short_list(Self::object_name)?;
                self.expect("into")?;
                BackupTask::Export(tables)
            }
            "show backups in" => BackupTask::Show,
            "verify backups in" => BackupTask::Verify,
            _ => match self.restore_scope()? {
                BackupTask::Tables(tables) if self.eat("as of system time") => {
                    return Ok(Utility::Recovery(Recovery::Rewind(tables, self.expr()?)));
                }
                task => self.expect_any(&["from latest in", "from"]).map(|_| task)?,
            },
        };
        let location = Secret(self.string()?);
        if let BackupTask::Schedule(schedule) = &mut task {
            self.expect("every")?;
            schedule.every = self.string()?;
            schedule.full_every = self.after("full every", Self::string)?;
            schedule.starting = self.after("starting", Self::string)?;
        }
        let as_of = self.after("as of system time", Self::expr)?;
        let options = match self.eat("with") {
            true if self.key() == "(" => self.bracketed_list(Self::backup_option)?,
            true => self.list(Self::backup_option)?,
            false => Vec::new(),
        };
        if !self.is_statement_end() {
            return Err(self.unexpected());
        }
        Ok(Utility::Backup(Box::new(Backup { task, location, as_of, options })))
    }

    /// True for the whole cluster.
    fn backup_scope(&mut self) -> Result<bool> {
        match self.expect_any(&["into", "cluster into", "table"])? {
            "table" => Err(Error::unsupported("BACKUP of single tables")),
            words => Ok(words != "into"),
        }
    }

    fn restore_scope(&mut self) -> Result<BackupTask> {
        Ok(match self.expect_any(&["cluster", "database", "table"])? {
            "cluster" => BackupTask::Cluster,
            "database" => BackupTask::Database(self.ident()?),
            _ => BackupTask::Tables(self.short_list(|p| {
                let from = p.object_name()?;
                let to = if p.is_as_of() { None } else { p.after("as", Self::object_name)? };
                Ok((from.clone(), to.unwrap_or(from)))
            })?),
        })
    }

    fn backup_option(&mut self) -> Result<BackupOption> {
        let (name, _) = (self.label()?, self.eat("="));
        match &*name {
            "unencrypted" => Ok(BackupOption::Unencrypted),
            "verify" => Ok(BackupOption::Verify),
            "match_roles" => Ok(BackupOption::MatchRoles),
            "unpin" => Ok(BackupOption::Unpin),
            "retention" => self.string().map(BackupOption::Retention),
            "database" => self.string().map(BackupOption::Database),
            "max_rate" if let rate @ 1.. = self.integer()? => Ok(BackupOption::MaxRate(rate)),
            "encryption_passphrase"
                if let text = self.string()?
                    && !text.is_empty() =>
            {
                Ok(BackupOption::Passphrase(Secret(text)))
            }
            _ => Err(Error::invalid_parameter(
                "the options are max_rate, in MiB a second, retention, verify, database, match_roles, \
                 unpin, unencrypted, and encryption_passphrase, which is not empty",
            )),
        }
    }
}
