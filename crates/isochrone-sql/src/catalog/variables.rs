//! What a statement inside a routine can name beside the catalog: variables, and the transition tables of a trigger.
//!
//! The binder makes a parameter of each variable or field that it meets. The plan holds while these keep their types.

use std::sync::{Arc, Mutex, PoisonError};

use isochrone_kv::BoxFuture;
use isochrone_types::record::Fields;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

use crate::descriptor::ColumnDescriptor;
use crate::relation::{VirtualContext, VirtualTable};

/// What a name means that is both a column and a variable.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Conflict {
    #[default]
    Error,
    Variable,
    Column,
}

/// A value and its type, which is no domain.
pub(crate) type Value = (Datum, Type);

/// The fields of a row value, with their declared types; `None` for other values, and for a NULL of type `record`.
pub(crate) fn fields_of(value: &Value, settings: &Settings) -> Result<Option<Fields>, Error> {
    match value {
        (Datum::Record(row), _) => row.fields(settings).map(Some),
        (_, ty @ Type::Composite(_)) => settings.catalog.fields(*ty).map(Some),
        _ => Ok(None),
    }
}

/// 55000.
pub(crate) fn unassigned(name: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("record \"{name}\" is not assigned yet"))
}

/// The position of a field of a variable; 42703.
pub(crate) fn position(fields: &Fields, variable: &str, field: &str) -> Result<usize, Error> {
    fields.iter().position(|f| *f.0 == *field).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_COLUMN, format!("record \"{variable}\" has no field \"{field}\""))
    })
}

pub(crate) struct Variable {
    pub label: String,
    pub name: String,
    pub slot: usize,
    pub value: Value,
}

/// A variable, or a field of it, that a plan takes as a parameter.
#[derive(Clone, PartialEq)]
pub(crate) struct Use {
    pub slot: usize,
    /// The variable's.
    pub ty: Type,
    pub field: Option<(usize, Fields)>,
}

impl Use {
    /// Is the variable as it was when the plan was made?
    pub fn holds(&self, value: &Value, settings: &Settings) -> bool {
        let same = |then: &Fields| matches!(fields_of(value, settings), Ok(Some(now)) if Arc::ptr_eq(then, &now) || *then == now);
        value.1 == self.ty && (self.ty != Type::Record || self.field.as_ref().is_none_or(|f| same(&f.1)))
    }

    pub fn read(&self, value: &Datum) -> Datum {
        match (&self.field, value) {
            (Some((at, _)), Datum::Record(row)) => row.get(*at).clone(),
            _ => value.clone(),
        }
    }
}

/// Those of one statement, while it is bound.
#[derive(Default)]
pub struct Variables {
    /// Innermost first.
    pub(crate) visible: Vec<Variable>,
    pub(crate) conflict: Conflict,
    /// The routine that the statement is part of.
    pub(crate) routine: Option<Arc<crate::catalog::routines::Routine>>,
    pub(crate) tables: Vec<Arc<Transition>>,
    /// Their values become constants: the statement takes no parameters.
    pub(crate) constant: bool,
    /// There is no session (RT2).
    pub(crate) detached: bool,
    pub(crate) uses: Mutex<Vec<Use>>,
}

impl Variables {
    /// The number of the parameter, from 0.
    pub(crate) fn parameter(&self, used: Use) -> usize {
        let mut uses = self.uses.lock().unwrap_or_else(PoisonError::into_inner);
        uses.iter().position(|u| *u == used).unwrap_or_else(|| {
            uses.push(used);
            uses.len() - 1
        })
    }
}

/// OLD TABLE or NEW TABLE.
pub struct Transition {
    pub name: String,
    pub columns: Vec<ColumnDescriptor>,
    pub rows: Arc<Vec<Vec<Datum>>>,
}

impl VirtualTable for Transition {
    fn schema(&self) -> &str {
        ""
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &self.columns
    }

    fn rows<'a>(&'a self, context: VirtualContext<'a>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>, Error>> {
        Box::pin(async move {
            Ok(self
                .rows
                .iter()
                .map(|row| context.columns.iter().map(|at| row[*at].clone()).collect())
                .collect())
        })
    }
}
