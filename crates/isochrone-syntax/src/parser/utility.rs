//! The statements that a session runs by itself.

mod copy;
mod cursors;
mod log;
mod placement;
mod recovery;
mod settings;
mod transactions;

use isochrone_types::Error;

use super::{LEVEL_BYTES, Parser, Result};
use crate::ast::{
    Ddl, Execute, Explain, Ident, LockTables, Maintenance, Prepare, Statement, TableLockMode, Utility,
    UtilityOption,
};
use crate::compile;
use crate::spellings::{DISCARDS, TABLE_LOCK_MODES};

impl From<Utility> for Statement {
    fn from(statement: Utility) -> Statement {
        Statement::Utility(Box::new(statement))
    }
}

impl Parser<'_> {
    /// Gives `None` without moving if another kind of statement comes next.
    pub(super) fn utility(&mut self) -> Result<Option<Statement>> {
        let start = self.index();
        if let Some(feature) = self.unbuilt_utility()? {
            return Ok(Some(Statement::Unsupported(self.unsupported_from(start, feature))));
        }
        if let Some(statement) = self.recovery()? {
            return Ok(Some(statement.into()));
        }
        if let Some(statement) = self.placement()? {
            return Ok(Some(Utility::Placement(statement).into()));
        }
        let statement = match self.key() {
            "begin" | "start" | "commit" | "end" | "rollback" | "abort" | "savepoint" | "release" => {
                Utility::Transaction(self.transaction_control()?)
            }
            "prepare" if self.key_at(1) == "transaction" && !matches!(self.key_at(2), "as" | "(") => {
                Utility::Transaction(self.transaction_control()?)
            }
            "set" | "reset" | "show" => self.setting_statement()?,
            "execute" => Utility::Execute(self.execute()?),
            "cluster" => return self.cluster(start).map(Some),
            "copy" => return self.copy().map(Some),
            "create" | "alter" | "drop" if self.key_at(1) == "subscription" => {
                return self.subscription().map(Some);
            }

            _ if self.eat("cancel job") => Utility::CancelJob(self.integer()?),
            verb => {
                self.advance();
                let Some(statement) = self.utility_after(verb)? else {
                    self.seek(start);
                    return Ok(None);
                };
                statement
            }
        };
        Ok(Some(statement.into()))
    }

    fn utility_after(&mut self, verb: &str) -> Result<Option<Utility>> {
        Ok(Some(match verb {
            "prepare" => {
                let name = self.ident()?;
                let types =
                    if self.key() == "(" { self.bracketed_list(Self::type_name)? } else { Vec::new() };
                self.expect("as")?;
                let statement = if self.is_lenient() { self.dml()? } else { self.preparable()? };
                Utility::Prepare(Prepare { name, types, statement })
            }
            "deallocate" => {
                self.eat_before_name("prepare");
                Utility::Deallocate(self.ident_unless("all")?)
            }
            "declare" => Utility::Declare(self.declare()?),
            "fetch" | "move" => {
                let fetch = self.fetch_direction()?;
                self.eat_any(&["from", "in"]);
                Utility::Fetch { cursor: self.ident()?, fetch, skip: verb == "move" }
            }
            "close" => Utility::Close(self.ident_unless("all")?),
            "listen" => Utility::Listen(self.ident()?),
            "unlisten" => Utility::Unlisten(self.ident_unless("*")?),
            "notify" => Utility::Notify {
                channel: self.ident()?,
                payload: self.after(",", Self::string)?.unwrap_or_default(),
            },
            "discard" if self.is_lenient() => {
                let word = self.label()?;
                let found = DISCARDS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(&word));
                Utility::Discard(found.ok_or_else(|| self.unexpected())?.1)
            }
            "discard" => Utility::Discard(self.expect_choice(&DISCARDS)?),
            "explain" => Utility::Explain(self.explain()?),
            "vacuum" | "analyze" | "analyse" => Utility::Maintenance(self.maintenance(verb == "vacuum")?),
            "lock" => {
                self.eat("table");
                let tables = self.list(Self::relation)?;
                let mode = self.after("in", |p| p.expect_choice(&TABLE_LOCK_MODES))?;
                let mode = mode.unwrap_or(TableLockMode::AccessExclusive);
                Utility::Lock(LockTables { tables, mode, nowait: self.eat("nowait") })
            }
            "do" => self.code_block()?,
            "checkpoint" => Utility::Checkpoint,
            _ => return Ok(None),
        }))
    }

    /// Takes a statement whose feature is not built, and gives the feature's name.
    fn unbuilt_utility(&mut self) -> Result<Option<&'static str>> {
        let feature = match (self.key(), self.key_at(1)) {
            ("commit", "prepared") => "COMMIT PREPARED",
            ("rollback", "prepared") => "ROLLBACK PREPARED",
            ("load", _) => "LOAD",
            ("alter", "system") => "ALTER SYSTEM",
            _ => return Ok(None),
        };
        self.expect(feature)?;
        match feature {
            "ALTER SYSTEM" => drop(self.setting_change()?),
            _ => drop(self.string()?),
        }
        Ok(Some(feature))
    }

    fn cluster(&mut self, start: usize) -> Result<Statement> {
        self.expect("cluster")?;
        if let Some(option) =
            self.options_or_flags(&["verbose"])?.iter().find(|option| &*option.name != "verbose")
        {
            let message = format!("unrecognized CLUSTER option \"{}\"", option.name.value);
            return Err(self.error_at(message, option.name.span));
        } else if self.is_statement_end() {
            return Ok(Statement::Unsupported(self.unsupported_from(start, "CLUSTER without a table")));
        }
        let before = if self.key_at(1) == "on" { Some(self.ident()?) } else { None };
        if before.is_some() {
            self.expect("on")?;
        }
        let table = self.object_name()?.parts;
        let index = if before.is_some() { before } else { self.after("using", Self::ident)? };
        Ok(Ddl::Cluster(table, index.map(|index| index.value)).into())
    }

    /// Takes an optional word, unless it is the statement's last and so a name.
    fn eat_before_name(&mut self, word: &str) -> bool {
        !matches!(self.key_at(1), "" | ";") && self.eat(word)
    }

    fn ident_unless(&mut self, all: &str) -> Result<Option<Ident>> {
        if self.eat(all) { Ok(None) } else { self.ident().map(Some) }
    }

    /// `EXECUTE name [(argument, ..)]`.
    pub fn execute(&mut self) -> Result<Execute> {
        self.expect("execute")?;
        let name = self.ident()?;
        Ok(Execute {
            name,
            args: if self.key() == "(" { self.bracketed_list(Self::expr)? } else { Vec::new() },
        })
    }

    /// A number, a string, a Boolean, or a word that is not reserved.
    fn plain_value(&mut self) -> Result<String> {
        if self.is_number() || self.is_string() || matches!(self.key(), "true" | "false" | "on") {
            self.option_value()
        } else {
            self.unreserved_word().map(|word| word.value)
        }
    }

    fn utility_option_name(&mut self) -> Result<Ident> {
        match self.key() {
            "analyze" | "analyse" => Ok(Ident::at("analyze", self.advance().span())),
            _ => self.unreserved_word(),
        }
    }

    /// `(name [value], ..)`, or nothing.
    pub fn utility_options(&mut self) -> Result<Vec<UtilityOption>> {
        if self.key() != "(" || self.is_bracketed_query() {
            return Ok(Vec::new());
        }
        self.bracketed(|p| {
            let mut options = Vec::new();
            while options.is_empty() || p.eat(",") || p.is_stored() && p.key() != ")" {
                compile::step();
                let name = p.utility_option_name()?;
                let value = if matches!(p.key(), "," | ")") { None } else { Some(p.plain_value()?) };
                options.push(UtilityOption { name, value });
            }
            Ok(options)
        })
    }

    /// Options in brackets, or some of these words in their order. The lenient mode takes both, in any order.
    fn options_or_flags(&mut self, mut flags: &[&str]) -> Result<Vec<UtilityOption>> {
        let mut options = self.utility_options()?;
        let takes_flags = options.is_empty() || self.is_lenient();
        while takes_flags && let Some(at) = flags.iter().position(|flag| *flag == self.key()) {
            compile::step();
            options.push(UtilityOption { name: self.utility_option_name()?, value: None });
            flags = if self.is_lenient() { flags } else { &flags[at + 1..] };
        }
        Ok(options)
    }

    fn explain(&mut self) -> Result<Explain> {
        let options = self.options_or_flags(&["analyze", "analyse", "verbose"])?;
        let statement = match self.key() {
            "declare" | "execute" | "create" | "refresh" => self.nested(LEVEL_BYTES, Self::statement)?,
            "call" if self.is_lenient() => Statement::Dml(self.dml()?),
            _ => Statement::Dml(self.preparable()?),
        };
        Ok(Explain { options, statement })
    }

    fn maintenance(&mut self, vacuum: bool) -> Result<Maintenance> {
        let flags: &[_] =
            if vacuum { &["full", "freeze", "verbose", "analyze", "analyse"] } else { &["verbose"] };
        let options = self.options_or_flags(flags)?;
        let table = |p: &mut Self| Ok((p.relation()?, p.optional_columns()?));
        let tables = if self.is_statement_end() { Vec::new() } else { self.list(table)? };
        Ok(Maintenance { vacuum, options, tables })
    }

    fn code_block(&mut self) -> Result<Utility> {
        let (mut body, mut language) = (None, None);
        loop {
            let span = self.peek().span();
            let is_repeated = match self.after("language", Self::plain_value)? {
                Some(name) => language.replace(Ident::at(name, span)).is_some(),
                None => body.replace(self.string()?).is_some(),
            };
            if is_repeated {
                return Err(self.error_at("conflicting or redundant options", span));
            }
            if self.is_statement_end() {
                let body = body.ok_or_else(|| Error::syntax("no inline code specified"))?;
                return Ok(Utility::Do { body, language });
            }
        }
    }
}
