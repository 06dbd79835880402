//! Transactions and settings as SQL.

use std::fmt::{self, Display, Formatter};

use crate::ast::{SettingChange, SettingStatement, SettingValue, TransactionControl, TransactionModes};
use crate::print::{clause, commas, either, enclosed, separated, when};
use crate::spellings::{INTERVAL_FIELDS, ISOLATION_LEVELS, spelling};
use crate::{quote_ident, quote_literal, quoted};

impl Display for TransactionControl {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Begin { modes, start: false } => write!(f, "BEGIN{modes}"),
            Self::Begin { modes, start: true } => write!(f, "START TRANSACTION{modes}"),
            Self::Commit { chain } => write!(f, "COMMIT{}", when(*chain, " AND CHAIN")),
            Self::Rollback { chain } => write!(f, "ROLLBACK{}", when(*chain, " AND CHAIN")),
            Self::Prepare(name) => write!(f, "PREPARE TRANSACTION {}", quote_literal(name)),
            Self::Savepoint(name) => write!(f, "SAVEPOINT {name}"),
            Self::Release(name) => write!(f, "RELEASE SAVEPOINT {name}"),
            Self::RollbackTo(name) => write!(f, "ROLLBACK TO SAVEPOINT {name}"),
        }
    }
}

/// Each mode follows a blank.
impl Display for TransactionModes {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        clause(" ISOLATION LEVEL ", self.isolation.map(|level| spelling(&ISOLATION_LEVELS, level))).fmt(f)?;
        f.write_str(either(self.read_only, " READ ONLY", " READ WRITE"))?;
        f.write_str(either(self.deferrable, " DEFERRABLE", " NOT DEFERRABLE"))?;
        clause(" AS OF SYSTEM TIME ", &self.as_of).fmt(f)
    }
}

/// The name of a setting. Its dots separate identifiers, unless one of those would be empty.
pub(super) fn setting(name: &str) -> String {
    if name.split('.').any(str::is_empty) {
        quoted(name)
    } else {
        separated(name.split('.').map(quote_ident), ".").to_string()
    }
}

impl Display for SettingStatement {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Change { change, local } => {
                write_change(f, change, if *local { "SET LOCAL" } else { "SET" })
            }
            Self::Transaction(modes) => write!(f, "SET TRANSACTION{modes}"),
            Self::Snapshot(name) => write!(f, "SET TRANSACTION SNAPSHOT {}", quote_literal(name)),
            Self::Characteristics { modes, local } => {
                write!(f, "SET{} SESSION CHARACTERISTICS AS TRANSACTION{modes}", when(*local, " LOCAL"))
            }
            // Without quotes, these are other statements.
            Self::Show(Some(name)) if matches!(name.as_str(), "localities" | "regions" | "schedules") => {
                write!(f, "SHOW {}", quoted(name))
            }
            Self::Show(Some(name)) => write!(f, "SHOW {}", setting(name)),
            Self::Show(None) => f.write_str("SHOW ALL"),
        }
    }
}

fn write_change(f: &mut Formatter, change: &SettingChange, set: &str) -> fmt::Result {
    match change {
        SettingChange::Set(name, values) => match &values[..] {
            [zone @ SettingValue::Interval(..)] => write!(f, "{set} TIME ZONE {zone}"),
            _ => write!(f, "{set} {} TO {}", setting(name), commas(values)),
        },
        SettingChange::Default(name) => write!(f, "{set} {} TO DEFAULT", setting(name)),
        SettingChange::FromCurrent(name) => write!(f, "{set} {} FROM CURRENT", setting(name)),
        SettingChange::Reset(name) => write!(f, "RESET {}", setting(name)),
        SettingChange::ResetAll => f.write_str("RESET ALL"),
    }
}

impl Display for SettingChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write_change(f, self, "SET")
    }
}

impl Display for SettingValue {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Number(number) => f.write_str(number),
            Self::Text(text) => f.write_str(&quote_literal(text)),
            Self::Interval(text, ty) => {
                let fields = clause(" ", ty.fields.map(|fields| spelling(&INTERVAL_FIELDS, fields)));
                write!(f, "INTERVAL{} {}{fields}", enclosed("(", &ty.modifiers, ")"), quote_literal(text))
            }
        }
    }
}
