//! Functions, procedures and triggers that users define.
//!
//! The catalog keeps a routine's text ([`Routine`]). The binder resolves a call to a [`Call`]. At its first use in a session
//! the text becomes a flat `program` (`plpgsql`), which `interpret` runs. Every expression and statement in it goes through
//! the ordinary binder, planner and executor, with [`variables`] as parameters.
//!
//! Invariants
//!   RT1  A routine runs in its caller's session and transaction. The scans of the calling statement do not see its writes.
//!   RT2  Where nothing can wait (keys of indexes, generated columns) it runs `detached`: reading a table there is 0A000.
//!   RT3  Calls nest at most [`DEPTH_MAX`] deep (54001), each on a stack that holds it. Every step looks at the interrupt.
//!        Programs, plans, variables and kept rows are charged (53200).
//!   RT4  No handler catches a cancel, or an error after which the transaction cannot go on. So conflicts are still retried.

pub(crate) mod body;
mod detached;
mod frame;
mod interpret;
pub(crate) mod lexer;
mod plpgsql;
mod program;
mod raise;
mod statements;
pub mod syntax;
pub mod trigger;
pub mod variables;

use std::sync::Arc;

use isochrone_types::record::Fields;
use isochrone_types::{Error, SqlState, Type};

use crate::catalog::Names;
use crate::catalog::routines::{Declared, Routine};
use crate::opaque::Opaque;
pub(crate) use interpret::{invoke, validate};
pub(crate) use program::Programs;
pub(crate) use statements::Answer;

/// Most routines that run inside each other.
pub const DEPTH_MAX: usize = 500;
/// Most statements inside each other that need a large stack of their own.
pub(crate) const DEEP_PLANS_MAX: usize = 4;

pub(crate) fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .with_detail(format!("Routines can be nested {DEPTH_MAX} deep."))
}

/// A routine with the types of one call. It takes the values of the input parameters. A set comes back as an array of rows.
pub struct Call {
    /// What is called.
    pub routine: Arc<Routine>,
    /// Its name, with the schema where the search path does not find it.
    pub name: String,
    /// The declared type of every parameter.
    pub types: Vec<Type>,
    /// The declared type of the result, or of each member of the set. For a trigger, the row type of its table.
    pub result: Type,
    /// The fields of the result, if it is a row and they are known.
    pub fields: Option<Fields>,
    /// It is evaluated inside its expression, without a session (RT2).
    pub detached: bool,
    names: Opaque<Names>,
    /// Of detached runs that begin here.
    programs: Opaque<Arc<Programs>>,
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

impl Call {
    /// `concrete` gives each declared type its meaning.
    pub(crate) fn new(
        routine: &Arc<Routine>,
        names: &Names,
        settings: &isochrone_types::Settings,
        concrete: impl Fn(Declared) -> Result<Type, Error>,
    ) -> Result<Call, Error> {
        let types = routine.parameters.iter().map(|p| concrete(p.ty)).collect::<Result<Vec<_>, _>>()?;
        let result = concrete(routine.result)?;
        let field = |(n, at): (usize, usize)| match routine.parameters[at].name.as_str() {
            "" => (format!("column{}", n + 1).into(), types[at]),
            name => (name.into(), types[at]),
        };
        let fields = match settings.catalog.plain(result)? {
            _ if routine.returns_outputs() => Some(routine.outputs().enumerate().map(field).collect()),
            row @ Type::Composite(_) => Some(settings.catalog.fields(row)?),
            _ => None,
        };
        let (name, programs) = (names.routine_name(routine), Opaque::from(Arc::new(Programs::default())));
        Ok(Call {
            routine: routine.clone(),
            name,
            types,
            result,
            fields,
            detached: false,
            names: names.clone().into(),
            programs,
        })
    }

    /// The routine's owner in the catalog that its body comes from. It may have been dropped since.
    pub(crate) fn owner(&self) -> u32 {
        self.names.snapshot.owner(self.routine.oid)
    }

    /// Is the result, or each member of the set, a row?
    pub fn gives_rows(&self) -> bool {
        self.fields.is_some() || self.result == Type::Record
    }
}
