//! The statements of a session as SQL.

mod cluster;
mod session;

use std::fmt::{self, Display, Formatter, from_fn};

use super::{clause, commas, either, enclosed, when};
use crate::ast::{
    CopySource, CopyStatement, CopyValue, Declare, Execute, Explain, Fetch, Ident, LockTables, Maintenance,
    Prepare, Utility, UtilityOption,
};
use crate::quote_literal;
use crate::spellings::{DISCARDS, TABLE_LOCK_MODES, spelling};

fn name_or(name: &Option<Ident>, all: &str) -> String {
    name.as_ref().map_or_else(|| all.to_owned(), Ident::to_string)
}

impl Display for Utility {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Utility::Transaction(statement) => statement.fmt(f),
            Utility::Setting(statement) => statement.fmt(f),
            Utility::SetConstraints { names, deferred } => {
                let mode = if *deferred { "DEFERRED" } else { "IMMEDIATE" };
                write!(f, "SET CONSTRAINTS {}{} {mode}", when(names.is_empty(), "ALL"), commas(names))
            }
            Utility::Prepare(Prepare { name, types, statement }) => {
                write!(f, "PREPARE {name}{} AS {statement}", enclosed(" (", types, ")"))
            }
            Utility::Execute(statement) => statement.fmt(f),
            Utility::Deallocate(name) => write!(f, "DEALLOCATE {}", name_or(name, "ALL")),
            Utility::Declare(Declare { name, binary, scroll, hold, query }) => {
                write!(
                    f,
                    "DECLARE {name}{}{}",
                    when(*binary, " BINARY"),
                    either(*scroll, " SCROLL", " NO SCROLL")
                )?;
                write!(f, " CURSOR{} FOR {query}", when(*hold, " WITH HOLD"))
            }
            Utility::Fetch { cursor, fetch, skip } => {
                write!(f, "{} {fetch} FROM {cursor}", if *skip { "MOVE" } else { "FETCH" })
            }
            Utility::Close(name) => write!(f, "CLOSE {}", name_or(name, "ALL")),
            Utility::Listen(channel) => write!(f, "LISTEN {channel}"),
            Utility::Unlisten(channel) => write!(f, "UNLISTEN {}", name_or(channel, "*")),
            Utility::Notify { channel, payload } => write!(f, "NOTIFY {channel}, {}", quote_literal(payload)),
            Utility::Discard(what) => write!(f, "DISCARD {}", spelling(&DISCARDS, *what)),
            Utility::Explain(Explain { options, statement }) => {
                write!(f, "EXPLAIN{} {statement}", enclosed(" (", options, ")"))
            }
            Utility::Copy(statement) => statement.fmt(f),
            Utility::Maintenance(Maintenance { vacuum, options, tables }) => {
                let verb = if *vacuum { "VACUUM" } else { "ANALYZE" };
                let tables =
                    tables.iter().map(|(name, columns)| format!("{name}{}", enclosed(" (", columns, ")")));
                write!(f, "{verb}{}{}", enclosed(" (", options, ")"), clause(" ", tables))
            }
            Utility::Lock(LockTables { tables, mode, nowait }) => {
                let mode = spelling(&TABLE_LOCK_MODES, *mode);
                write!(f, "LOCK TABLE {} IN {mode}{}", commas(tables), when(*nowait, " NOWAIT"))
            }
            Utility::Do { body, language } => write!(
                f,
                "DO {}{}",
                quote_literal(body),
                clause(" LANGUAGE ", language.as_deref().map(quote_literal))
            ),
            Utility::Checkpoint => f.write_str("CHECKPOINT"),
            Utility::Placement(statement) => statement.fmt(f),
            Utility::Backup(statement) => statement.fmt(f),
            Utility::Recovery(statement) => statement.fmt(f),
            Utility::CancelJob(id) => write!(f, "CANCEL JOB {id}"),
            Utility::Subscription(name, action) => cluster::subscription(f, name, action),
            Utility::Replication(command) => command.fmt(f),
        }
    }
}

impl Display for UtilityOption {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", self.name, clause(" ", self.value.as_deref().map(quote_literal)))
    }
}

impl Display for Execute {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "EXECUTE {}{}", self.name, enclosed("(", &self.args, ")"))
    }
}

impl Display for Fetch {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match *self {
            Fetch::Rows(i64::MAX) => f.write_str("ALL"),
            Fetch::Rows(n) if n == -i64::MAX => f.write_str("BACKWARD ALL"),
            Fetch::Rows(n) => write!(f, "{n}"),
            Fetch::Absolute(n) => write!(f, "ABSOLUTE {n}"),
            Fetch::Relative(n) => write!(f, "RELATIVE {n}"),
        }
    }
}

impl Display for CopyStatement {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match &self.source {
            CopySource::Table(name, columns) => write!(f, "COPY {name}{}", enclosed(" (", columns, ")"))?,
            CopySource::Query(query) => write!(f, "COPY ({query})")?,
        }
        f.write_str(if self.from { " FROM STDIN" } else { " TO STDOUT" })?;
        let options = self.options.iter().map(|(name, value)| {
            from_fn(move |f| match value {
                CopyValue::None => name.fmt(f),
                CopyValue::Text(text) => write!(f, "{name} {}", quote_literal(text)),
                CopyValue::AllColumns => write!(f, "{name} *"),
                CopyValue::Columns(columns) => {
                    write!(f, "{name} ({})", commas(columns.iter().map(|c| quote_literal(c))))
                }
            })
        });
        write!(f, "{}{}", enclosed(" (", options, ")"), clause(" WHERE ", &self.filter))
    }
}
