//! Statements on functions, procedures and triggers.

use isochrone_types::Volatility;

use crate::Span;
use crate::ast::{
    ConstraintAttributes, Expr, Ident, ObjectKind, ObjectName, SettingChange, Statement, TypeName,
    Unsupported,
};
use crate::name::Name;

/// A routine's name, with its parameters if they are listed.
#[derive(Clone, PartialEq, Debug)]
pub struct RoutineName {
    pub name: ObjectName,
    pub parameters: Option<Vec<RoutineParameter>>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct RoutineParameter {
    pub mode: ParameterMode,
    pub name: Option<Ident>,
    pub ty: DeclaredType,
    pub default: Option<Expr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
    Variadic,
}

#[derive(Clone, PartialEq, Debug)]
pub enum DeclaredType {
    Named(TypeName),
    /// `table.column%TYPE`.
    OfColumn(Vec<Ident>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateRoutine {
    pub replace: bool,
    pub kind: ObjectKind,
    pub head: RoutineName,
    pub returns: Option<Returns>,
    pub options: Vec<RoutineOption>,
    pub body: Option<StandardBody>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Returns {
    Value(DeclaredType),
    SetOf(DeclaredType),
    Table(Vec<(Ident, DeclaredType)>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum RoutineOption {
    Language(String),
    /// A quoted body, or a library and a symbol.
    As(String, Option<String>),
    Volatility(Volatility),
    Strict(bool),
    Definer(bool),
    Leakproof(bool),
    Parallel(String),
    Cost(String),
    Rows(String),
    Setting(SettingChange),
    Unsupported(Unsupported),
}

/// A body that is written as SQL, and not as a string.
#[derive(Clone, PartialEq, Debug)]
pub enum StandardBody {
    Return(Expr),
    Atomic(Vec<BodyStatement>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum BodyStatement {
    Return(Expr),
    Statement(Statement, Span),
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateTrigger {
    pub replace: bool,
    pub constraint: bool,
    pub name: String,
    pub timing: TriggerTiming,
    pub events: Vec<TriggerEvent>,
    /// The columns after UPDATE OF.
    pub columns: Vec<String>,
    pub table: Name,
    pub from: Option<Name>,
    pub attributes: ConstraintAttributes,
    pub transitions: Vec<Transition>,
    pub for_each_row: bool,
    pub when: Option<Expr>,
    pub function: ObjectName,
    pub arguments: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TriggerTiming {
    Before,
    After,
    InsteadOf,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TriggerEvent {
    Insert,
    Update,
    Delete,
    Truncate,
}

/// An item of REFERENCING.
#[derive(Clone, PartialEq, Debug)]
pub struct Transition {
    pub is_new: bool,
    pub is_table: bool,
    pub name: String,
}
