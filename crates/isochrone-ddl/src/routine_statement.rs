//! Statements on routines and triggers, before their names and types are resolved.

use isochrone_catalog::routines::Trigger;
use isochrone_plan::bind::signature::Reference;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Volatility};

/// A parsed statement on routines or triggers.
#[derive(Clone, Debug)]
pub struct RoutineStatement {
    /// Its command tag.
    pub tag: String,
    /// What it does.
    pub action: Action,
}

/// What a statement does with routines or triggers.
#[derive(Clone, Debug)]
pub enum Action {
    /// DO, with its body.
    Do(String),
    /// CREATE FUNCTION or PROCEDURE.
    Create {
        /// OR REPLACE.
        replace: bool,
        /// The name and the parameters.
        head: Reference,
        /// The type after RETURNS.
        result: Option<String>,
        /// Whether it returns a set.
        set: bool,
        /// The body and the attributes.
        options: Vec<Clause>,
    },
    /// ALTER FUNCTION, PROCEDURE or ROUTINE.
    Alter(Reference, Vec<Clause>),
    /// DROP FUNCTION, PROCEDURE or ROUTINE.
    Drop {
        /// The routines to drop.
        routines: Vec<Reference>,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
    /// COMMENT ON a routine.
    Comment(Reference, Option<String>),
    /// CREATE TRIGGER.
    CreateTrigger {
        /// OR REPLACE.
        replace: bool,
        /// The table or view.
        table: Name,
        /// The trigger, without its columns and function.
        trigger: Box<Trigger>,
        /// The columns after UPDATE OF.
        columns: Vec<String>,
        /// The function to execute.
        function: Name,
    },
    /// Any change of existing triggers.
    ChangeTriggers {
        /// Their table.
        table: Name,
        /// IF EXISTS.
        if_exists: bool,
        /// The changes, in order.
        changes: Vec<(Which, TriggerChange)>,
    },
}

/// An option of CREATE, or an action of ALTER.
#[derive(Clone, Debug)]
pub enum Clause {
    /// LANGUAGE.
    Language(String),
    /// True: it was written as SQL, and not as a string.
    Body(String, bool),
    /// IMMUTABLE, STABLE or VOLATILE.
    Volatility(Volatility),
    /// STRICT or CALLED ON NULL INPUT.
    Strict(bool),
    /// SECURITY DEFINER or INVOKER.
    Definer(bool),
    /// LEAKPROOF or NOT LEAKPROOF.
    Leakproof(bool),
    /// PARALLEL, as `proparallel` writes it.
    Parallel(u8),
    /// COST.
    Cost(f32),
    /// ROWS.
    Rows(f32),
    /// `None`: FROM CURRENT.
    Set(String, Option<String>),
    /// `None`: ALL.
    Reset(Option<String>),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    Schema(String),
}

/// The triggers of a table that a change applies to.
#[derive(Clone, Debug)]
pub enum Which {
    /// The one with this name.
    Named(String),
    /// TRIGGER USER.
    User,
    /// TRIGGER ALL.
    All,
}

/// A change of a trigger.
#[derive(Clone, Debug)]
pub enum TriggerChange {
    /// DROP TRIGGER.
    Drop,
    /// RENAME TO.
    Rename(String),
    /// ENABLE or DISABLE, as `tgenabled` writes it.
    Enable(u8),
    /// COMMENT ON TRIGGER.
    Comment(Option<String>),
}

/// Is it PL/pgSQL, or else SQL? An error for any other language.
pub fn is_plpgsql(language: &str) -> Result<bool, Error> {
    match language {
        "plpgsql" | "sql" => Ok(language == "plpgsql"),
        "c" | "internal" => Err(Error::unsupported(format!("language {language}"))),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("language \"{language}\" does not exist"))),
    }
}
