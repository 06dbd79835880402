//! What makes a routine an aggregate, and the functions that aggregates, operators and casts are made of.

use crate::builtin;
use crate::routines::{Declared, Mode, Parameter, Routine};

/// A user's aggregate. A function is the oid of a routine or of a built-in function, or 0 for none.
#[derive(Clone, PartialEq, Debug)]
pub struct Aggregate {
    /// How it is computed.
    pub plain: Fold,
    /// How it is computed over a window frame whose start moves.
    pub moving: Option<Fold>,
    /// COMBINEFUNC, SERIALFUNC and DESERIALFUNC. They are kept for dumps: one node folds all rows of a group.
    pub partial: [u32; 3],
    /// SORTOP, which is likewise only kept.
    pub sort_operator: u32,
}

/// A state, and the functions that change and read it.
#[derive(Clone, PartialEq, Debug)]
pub struct Fold {
    /// STYPE.
    pub state: Declared,
    /// INITCOND.
    pub initial: Option<String>,
    /// SFUNC.
    pub transition: u32,
    /// MINVFUNC.
    pub inverse: u32,
    /// FINALFUNC.
    pub finish: u32,
    /// FINALFUNC_EXTRA: the final function also gets a NULL for each argument.
    pub has_extra: bool,
    /// The letter of FINALFUNC_MODIFY in `pg_aggregate`.
    pub modify: u8,
    /// SSPACE.
    pub space: i32,
}

impl Aggregate {
    /// The oids of its functions, state types and operator. What is built in may be among them, and so may 0.
    pub fn uses(&self) -> impl Iterator<Item = u32> {
        let of_fold =
            |f: &Fold| [f.transition, f.inverse, f.finish, f.state.element().unwrap_or(f.state).oid()];
        [&self.plain]
            .into_iter()
            .chain(&self.moving)
            .flat_map(of_fold)
            .chain(self.partial)
            .chain([self.sort_operator])
    }
}

impl Fold {
    /// The name of the built-in aggregate with the same functions. Only such a one can have an `internal`
    /// state.
    pub fn built_in_twin(&self) -> Option<&'static str> {
        let twin = builtin::entries("pg_aggregate").find(|a| {
            (a.text("aggkind"), a.oid("aggtransfn"), a.oid("aggfinalfn"))
                == ("n", self.transition, self.finish)
        })?;
        Some(builtin::entry("pg_proc", twin.oid("aggfnoid"))?.text("proname"))
    }
}

impl Routine {
    /// A function without a body that takes the types with these oids, if all of them exist here.
    pub fn taking(oid: u32, name: &str, types: impl Iterator<Item = u32>) -> Option<Routine> {
        let parameter = |ty| {
            Some(Parameter {
                name: String::new(),
                mode: Mode::In,
                ty: Declared::from_oid(ty)?,
                default: None,
            })
        };
        let parameters = types.map(parameter).collect::<Option<_>>()?;
        Some(Routine {
            oid,
            name: name.to_owned(),
            parameters,
            procedure: false,
            ..Routine::block(String::new())
        })
    }
}
