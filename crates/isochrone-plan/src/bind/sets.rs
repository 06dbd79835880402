//! Binding of set-returning functions. In a select list, all those of one nesting level advance together.

use std::collections::BTreeSet;

use isochrone_syntax::compile::check_list;
use isochrone_types::function::sets::{SetFunction, is_set_function, resolve_set_function};
use isochrone_types::search::text_search::statistics;
use isochrone_types::{Error, SqlState, Type};

use super::Binder;
use super::from::joined;
use crate::bind::log_functions::{self, gives_rows};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel, SetCall};

/// Does the built-in function of this name return a set?
pub(super) fn gives_set(name: &str) -> bool {
    is_set_function(name) || gives_rows(name) || computed_columns(name).is_some()
}

/// The columns of a function whose rows a scalar call of the same name gives, as an array.
fn computed_columns(name: &str) -> Option<(&'static str, &'static [(&'static str, Type)])> {
    let all: [(_, &[_]); 4] = [
        ("ts_stat", &statistics::COLUMNS),
        (
            "pg_available_extensions",
            &[("name", Type::Name), ("default_version", Type::Text), ("comment", Type::Text)],
        ),
        ("pg_get_sequence_data", &[("last_value", Type::Int8), ("is_called", Type::Bool)]),
        (
            "pg_input_error_info",
            &[
                ("message", Type::Text),
                ("detail", Type::Text),
                ("hint", Type::Text),
                ("sql_error_code", Type::Text),
            ],
        ),
    ];
    all.into_iter().find(|known| known.0 == name)
}

/// Takes out the calls whose values the expressions need, directly or not.
pub(super) fn take_needed<'e>(
    calls: &mut Vec<(Vec<ColId>, SetCall)>,
    exprs: impl Iterator<Item = &'e Expr>,
) -> Vec<(Vec<ColId>, SetCall)> {
    let mut needed = BTreeSet::new();
    exprs.for_each(|e| e.columns(&mut needed));
    for (cols, call) in calls.iter().rev() {
        if cols.iter().any(|c| needed.contains(c)) {
            call.args.iter().for_each(|e| e.columns(&mut needed));
        }
    }
    calls.extract_if(.., |(cols, _)| cols.iter().any(|c| needed.contains(c))).collect()
}

/// A set is computed before the select list, so no CASE can keep it from being.
pub(super) fn refuse_conditional<'e>(
    calls: &[(Vec<ColId>, SetCall)],
    items: impl IntoIterator<Item = &'e Expr>,
) -> Result<(), Error> {
    let cols: Vec<ColId> = calls.iter().flat_map(|(cols, _)| cols).copied().collect();
    let conditional = |e: &Expr| match &e.kind {
        // NULLIF is a CASE whose test has all its operands.
        Kind::Case(whens, _)
            if whens.len() == 1
                && matches!(&whens[0].1.kind, Kind::Const(d) if d.is_null())
                && whens[0].0.refers_to(&cols) =>
        {
            false
        }
        kind => matches!(kind, Kind::Case(..) | Kind::Coalesce(_)) && e.refers_to(&cols),
    };
    if !cols.is_empty() && items.into_iter().any(|e| e.any(&conditional)) {
        return Err(not_allowed("in CASE or COALESCE"));
    }
    Ok(())
}

fn not_allowed(place: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("set-returning functions are not allowed {place}"))
}

/// Names and types of a call's columns; the name is empty where the function gives none.
pub(super) fn columns(call: &SetCall) -> Vec<(&'static str, Type)> {
    call.function.as_ref().map_or_else(|| vec![("", call.args[0].ty)], |f| f.columns.clone())
}

impl Binder<'_> {
    pub(super) fn set_call(&mut self, name: &str, args: Vec<Expr>) -> Result<SetCall, Error> {
        if name == "pg_listening_channels" {
            let channels = self.call(name, args)?;
            return self.set_call("unnest", vec![channels]);
        }
        if let Some((name, columns)) = computed_columns(name) {
            let function = SetFunction::of_records(name, columns.to_vec());
            return Ok(SetCall { function: Some(function), args: vec![self.scalar_call(name, args)?] });
        }
        if name == log_functions::PUBLICATION_TABLES
            && matches!(&args[..], [names] if names.ty == Type::Array(&Type::Text))
        {
            if self.is_new_text() {
                self.require_postgres_18(&format!("VARIADIC in a call of {name}"))?;
            }
            let f = &log_functions::TABLES_OF_PUBLICATIONS;
            let function = SetFunction::of_records(log_functions::PUBLICATION_TABLES, f.columns.to_vec());
            return Ok(SetCall { function: Some(function), args: vec![self.log_rows(f, args)?] });
        }
        if let Some(f) = log_functions::find(name) {
            let function = SetFunction::of_records(f.name, f.columns.to_vec());
            return Ok(SetCall { function: Some(function), args: vec![self.log_rows(f, args)?] });
        }
        let types = Vec::from_iter(args.iter().map(|a| a.ty));
        self.check_function_version(name, &types)?;
        let function = resolve_set_function(name, &types)
            .map_err(|e| super::support::missing_overload(e, name, &types))?;
        let args = args
            .into_iter()
            .zip(&function.arg_types)
            .map(|(a, ty)| self.coerce(a, *ty))
            .collect::<Result<_, _>>()?;
        Ok(SetCall { function: Some(function), args })
    }

    /// A call in an expression.
    pub(super) fn set_function_value(&mut self, name: &str, args: Vec<Expr>) -> Result<Expr, Error> {
        if !self.scopes.last().is_some_and(|s| s.set_functions_allowed && !s.in_aggregate) {
            return Err(not_allowed("here"));
        }
        let mut call = self.set_call(name, args)?;
        let fields = call.function.as_mut().and_then(|f| f.pack());
        let ty = columns(&call)[0].1;
        let same = |other: &SetCall| {
            other.function.as_ref().is_some_and(|f| f.name == name) && other.args == call.args
        };
        if let Some((cols, _)) = self.scope().set_functions.iter().find(|(_, other)| same(other)) {
            return Ok(Expr::col(cols[0], ty));
        }
        let col = self.new_col(name, ty);
        self.note_result_domain(col, name, &call.args);
        self.row_fields.extend(fields.map(|fields| (col, fields)));
        self.scope().set_functions.push((vec![col], call));
        check_list(self.scope().set_functions.len())?;
        Ok(Expr::col(col, ty))
    }

    /// Joins each row with the sets that calls of the select list make of it.
    pub(super) fn expand_sets(
        &mut self,
        mut rel: Rel,
        calls: Vec<(Vec<ColId>, SetCall)>,
    ) -> Result<Rel, Error> {
        let mut levels: Vec<(Vec<ColId>, Vec<SetCall>)> = Vec::new();
        for (cols, call) in calls {
            let level = levels
                .iter()
                .rposition(|(cols, _)| call.args.iter().any(|a| a.refers_to(cols)))
                .map_or(0, |l| l + 1);
            levels.resize_with(levels.len().max(level + 1), Default::default);
            levels[level].0.extend(cols);
            levels[level].1.push(call);
        }
        for (cols, calls) in levels {
            self.one_more_join()?;
            rel = match (rel, Rel::Function { calls, cols }) {
                (Rel::One, sets) => sets,
                (rows, sets) => joined(JoinKind::Inner, true, rows, sets, Vec::new()),
            };
        }
        Ok(rel)
    }
}
