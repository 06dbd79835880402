//! A user's aggregate with the types of one call, as the executor runs it.

use isochrone_types::{Datum, Type};

use crate::expr::Expr;

/// See the module.
#[derive(Debug)]
pub struct Fold {
    /// The oid of the aggregate.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// The state before the first row.
    pub initial: Datum,
    /// Makes the next state.
    pub transition: Step,
    /// Takes a row out of the state again, or gives NULL if it cannot.
    pub inverse: Option<Step>,
    /// Makes the result. Without it, that is the state.
    pub finish: Option<Step>,
    /// The first argument as a state, with which a strict transition begins if there is no initial value.
    pub first: Option<Expr>,
    /// The transition only appends values of this type to an array that begins empty. They are collected
    /// instead, since each call would copy the array.
    pub collects: Option<Type>,
}

/// A call of one of its functions.
#[derive(Debug)]
pub struct Step {
    /// Slot 0 is the state, and the arguments follow. Only its root can need the session.
    pub expr: Expr,
    /// It is not evaluated with a NULL.
    pub is_strict: bool,
}
