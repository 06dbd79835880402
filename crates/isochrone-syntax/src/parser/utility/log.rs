//! Subscriptions, and the commands of a replication connection.

use crate::ast::{ReplicationCommand, Secret, Statement, SubscriptionAction, Utility, UtilityOption};
use crate::compile::check_list;
use crate::parser::{Parser, Result};

impl Parser<'_> {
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
            _ if self.eat("owner to") => SubscriptionAction::Owner(self.role()?),
            _ => {
                let action = self.expect_any(&["ADD PUBLICATION", "DROP PUBLICATION", "RENAME TO"])?;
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
