//! What works on the global log: BACKUP, RESTORE, subscriptions, and the commands of a replication connection.

use isochrone_types::{Error, SqlState};

use crate::ast::{
    Backup, BackupOption, BackupTask, ReplicationCommand, Secret, Statement, SubscriptionAction, Utility,
    UtilityOption,
};
use crate::compile::check_list;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// A syntax error keeps its position, but does not quote what may be a secret.
    pub(super) fn backup(&mut self) -> Result<Box<Backup>> {
        self.backup_clauses().map(Box::new).map_err(|mut error| {
            if error.sqlstate == SqlState::SYNTAX_ERROR {
                error.message = "syntax error".into();
            }
            error
        })
    }

    fn backup_clauses(&mut self) -> Result<Backup> {
        let task =
            match self.expect_any(&["backup into", "backup table", "restore database", "restore table"])? {
                "backup into" => BackupTask::Backup { incremental: self.eat("latest in") },
                "backup table" => return Err(Error::unsupported("BACKUP of single tables")),
                "restore database" => BackupTask::Database(self.ident()?),
                _ => BackupTask::Tables(self.short_list(|p| {
                    let from = p.object_name()?;
                    Ok((from.clone(), p.after("as", Self::object_name)?.unwrap_or(from)))
                })?),
            };
        if !matches!(task, BackupTask::Backup { .. }) {
            self.expect_any(&["from latest in", "from"])?;
        }
        let location = Secret(self.string()?);
        let as_of = self.after("as of system time", Self::expr)?;
        let options = match self.eat("with") {
            true if self.key() == "(" => self.bracketed_list(Self::backup_option)?,
            true => self.list(Self::backup_option)?,
            false => Vec::new(),
        };
        if self.is_statement_end() {
            Ok(Backup { task, location, as_of, options })
        } else {
            Err(self.unexpected())
        }
    }

    fn backup_option(&mut self) -> Result<BackupOption> {
        let (name, _) = (self.label()?, self.eat("="));
        match &*name {
            "unencrypted" => Ok(BackupOption::Unencrypted),
            "max_rate" if let rate @ 1.. = self.integer()? => Ok(BackupOption::MaxRate(rate)),
            "encryption_passphrase"
                if let text = self.string()?
                    && !text.is_empty() =>
            {
                Ok(BackupOption::Passphrase(Secret(text)))
            }
            _ => Err(Error::invalid_parameter(
                "the options are max_rate, in MiB a second, unencrypted, and encryption_passphrase, \
                 which is not empty",
            )),
        }
    }

    /// `(name [[=] value], ..)`.
    fn log_options(&mut self) -> Result<Vec<UtilityOption>> {
        let option = |p: &mut Self| {
            let name = p.label()?;
            let has_value = p.eat("=") || !matches!(p.key(), "," | ")");
            Ok(UtilityOption { name, value: has_value.then(|| p.option_value()).transpose()? })
        };
        self.bracketed(|p| p.short_list(option))
    }

    pub(super) fn subscription(&mut self) -> Result<Statement> {
        let (start, verb) = (self.index(), self.key());
        self.seek(start + 2);
        let if_exists = verb == "drop" && self.eat("if exists");
        let name = self.ident()?;
        let with = |p: &mut Self| p.after("with", Self::log_options).map(Option::unwrap_or_default);
        let action = match verb {
            "create" => {
                self.expect("connection")?;
                let connection = Secret(self.string()?);
                self.expect("publication")?;
                SubscriptionAction::Create {
                    connection,
                    publications: self.short_list(Self::ident)?,
                    options: with(self)?,
                }
            }
            "drop" => {
                self.eat_any(&["cascade", "restrict"]);
                SubscriptionAction::Drop { if_exists }
            }
            _ if self.eat("connection") => SubscriptionAction::Connection(Secret(self.string()?)),
            _ if self.eat("set publication") => {
                SubscriptionAction::SetPublications(self.short_list(Self::ident)?, with(self)?)
            }
            _ if self.eat("refresh publication") => SubscriptionAction::Refresh(with(self)?),
            _ if self.eat("enable") => SubscriptionAction::Enable(true),
            _ if self.eat("disable") => SubscriptionAction::Enable(false),
            _ if self.eat("set") => SubscriptionAction::Set(self.log_options()?),
            _ if self.eat("skip") => SubscriptionAction::Skip(self.log_options()?),
            _ => {
                let action =
                    self.expect_any(&["ADD PUBLICATION", "DROP PUBLICATION", "RENAME TO", "OWNER TO"])?;
                return self
                    .unsupported_rest(start, format!("ALTER SUBSCRIPTION .. {action}"))
                    .map(Statement::Unsupported);
            }
        };
        Ok(Utility::Subscription(name, action).into())
    }

    /// What a replication connection may send: a command of its protocol, or any statement.
    pub fn replication_command(&mut self) -> Result<Statement> {
        let start = self.index();
        let physical = |p: &mut Self| {
            while !p.is_done() {
                p.advance();
            }
            Ok(Statement::Unsupported(p.unsupported_from(start, "physical replication")))
        };
        let options = |p: &mut Self| if p.key() == "(" { p.log_options() } else { Ok(Vec::new()) };
        let command = match &*self.advance().text.to_ascii_lowercase() {
            "identify_system" => ReplicationCommand::IdentifySystem,
            "read_changes" => {
                ReplicationCommand::ReadChanges { after: self.string()?, history: self.eat("history") }
            }
            "alter_replication_slot" => {
                ReplicationCommand::AlterSlot { name: self.label()?, options: options(self)? }
            }
            "drop_replication_slot" => {
                ReplicationCommand::DropSlot { name: self.label()?, wait: self.eat("wait") }
            }
            "create_replication_slot" => {
                let (name, temporary) = (self.label()?, self.eat("temporary"));
                if self.expect_any(&["logical", "physical"])? == "physical" {
                    return physical(self);
                }
                let (plugin, mut options) = (self.label()?, options(self)?);
                while !self.is_statement_end() {
                    options.push(UtilityOption { name: self.label()?, value: None });
                    check_list(options.len())?;
                }
                ReplicationCommand::CreateSlot { name, temporary, plugin, options }
            }
            "start_replication" => match self.after("slot", Self::label)? {
                Some(slot) if self.eat("logical") => {
                    let high = self.lsn_half()?;
                    self.expect("/")?;
                    ReplicationCommand::Start {
                        slot,
                        lsn: high << 32 | self.lsn_half()?,
                        options: options(self)?,
                    }
                }
                _ => return physical(self),
            },
            "base_backup" | "timeline_history" | "read_replication_slot" => return physical(self),
            _ => {
                self.seek(start);
                return self.statement();
            }
        };
        Ok(Utility::Replication(command).into())
    }

    /// Hexadecimal digits are one token: a word, a number, or a number with junk after it.
    fn lsn_half(&mut self) -> Result<u64> {
        let half = u32::from_str_radix(self.peek().text, 16).map_err(|_| self.unexpected())?;
        self.advance();
        Ok(half.into())
    }
}
