//! Statements on routines and triggers, before their names and types are resolved.

use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Volatility};

use crate::bind::signature::Reference;
use crate::catalog::routines::Trigger;

/// Such a statement.
#[derive(Clone, Debug)]
pub struct RoutineStatement {
    /// Its command tag.
    pub tag: String,
    pub(crate) action: Action,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Do(String),
    Create { replace: bool, head: Reference, result: Option<String>, set: bool, options: Vec<Clause> },
    Alter(Reference, Vec<Clause>),
    Drop { routines: Vec<Reference>, if_exists: bool, cascade: bool },
    Comment(Reference, Option<String>),
    CreateTrigger { replace: bool, table: Name, trigger: Box<Trigger>, columns: Vec<String>, function: Name },
    ChangeTriggers { table: Name, if_exists: bool, changes: Vec<(Which, TriggerChange)> },
}

/// An option of CREATE, or an action of ALTER.
#[derive(Clone, Debug)]
pub(crate) enum Clause {
    Language(String),
    /// True: it was written as SQL, and not as a string.
    Body(String, bool),
    Volatility(Volatility),
    Strict(bool),
    Definer(bool),
    Leakproof(bool),
    Parallel(u8),
    Cost(f32),
    Rows(f32),
    /// `None`: FROM CURRENT.
    Set(String, Option<String>),
    /// `None`: ALL.
    Reset(Option<String>),
    Rename(String),
    Schema(String),
}

#[derive(Clone, Debug)]
pub(crate) enum Which {
    Named(String),
    User,
    All,
}

#[derive(Clone, Debug)]
pub(crate) enum TriggerChange {
    Drop,
    Rename(String),
    Enable(u8),
    Comment(Option<String>),
}

/// Is it PL/pgSQL, or else SQL? An error for any other language.
pub(crate) fn is_plpgsql(language: &str) -> Result<bool, Error> {
    match language {
        "plpgsql" | "sql" => Ok(language == "plpgsql"),
        "c" | "internal" => Err(Error::unsupported(format!("language {language}"))),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("language \"{language}\" does not exist"))),
    }
}
