//! Functions, procedures and triggers that users define.
//!
//! The catalog keeps a routine's text. The binder resolves a call to a [`Call`]. At its first use in a session
//! the text becomes a flat `program` (`plpgsql`), which `interpret` runs. Every expression and statement in it goes through
//! the ordinary binder, planner and executor, with [`variables`] as parameters.
//!
//! Invariants
//!   RT1  A routine runs in its caller's session and transaction. The scans of the calling statement do not see its writes.
//!   RT2  Where nothing can wait (keys of indexes, generated columns) it runs `detached`: reading a table there is 0A000.
//!   RT3  Calls nest at most [`DEPTH_MAX`] deep (54001), each on a stack that holds it. Every step looks at the interrupt.
//!        Programs, plans and variables are charged (53200). The rows of its queries and of its set spill.
//!   RT4  No handler catches a cancel, or an error after which the transaction cannot go on. So conflicts are still retried.

mod call_stack;
pub(crate) mod detached;
mod extra_checks;
mod frame;
mod in_place;
mod interpret;
pub(crate) mod plpgsql;
pub(crate) mod program;
mod query_loop;
mod raise;
mod statements;

use std::sync::Arc;

use isochrone_catalog::call::{Call, Compute, Interpreter};
use isochrone_catalog::variables::{Variable, Variables};
use isochrone_types::{Datum, Error, Settings, SqlState};

pub(crate) use call_stack::CallStack;
pub(crate) use interpret::{invoke, validate};
pub(crate) use program::Programs;
pub(crate) use raise::locate;
pub(crate) use statements::Answer;

/// Most routines that run inside each other.
pub const DEPTH_MAX: usize = 500;
/// Most statements inside each other that need a large stack of their own.
pub(crate) const DEEP_PLANS_MAX: usize = 4;

pub(crate) fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .with_detail(format!("Routines can be nested {DEPTH_MAX} deep."))
}

/// The interpreter of SQL and PL/pgSQL routines.
pub(crate) struct Languages;

impl Interpreter for Languages {
    fn detached(&self) -> Compute {
        let programs = Arc::default();
        Box::new(move |call, arguments, eval| detached::compute(call, &programs, arguments, eval))
    }

    fn variables(&self, call: &Call, settings: &Settings) -> Result<Variables, Error> {
        let program = plpgsql::compile(call, false, &call.names, settings)?;
        let mut visible = Vec::new();
        for binding in program.bindings.iter().rev() {
            let value = (Datum::Null, settings.catalog.plain(program.slots[binding.slot].ty)?);
            let (label, name) = (binding.label.clone(), binding.name.clone());
            let collation = program.slots[binding.slot].collation.clone();
            visible.push(Variable {
                label,
                name,
                slot: binding.slot,
                value,
                is_cursor: program.slots[binding.slot].ty == isochrone_types::Type::REFCURSOR,
                collation,
                field_collations: None,
            });
        }
        let (conflict, routine) = (program.conflict, Some(call.routine.clone()));
        Ok(Variables { visible, conflict, routine, ..Variables::default() })
    }
}
