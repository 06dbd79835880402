//! Where the running routines stand, for `PG_CONTEXT` and the context of errors.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::routines::Routine;

use super::program::{Op, Program, Query};

/// A caller's statement is shown up to this length.
const STATEMENT_BYTES_MAX: usize = 8 << 10;

/// The routines that run inside each other, outermost first, each with its current step.
#[derive(Default)]
pub(crate) struct CallStack(Vec<(Arc<Routine>, Arc<Program>, usize)>);

impl CallStack {
    pub(super) fn enter(&mut self, routine: &Arc<Routine>, program: &Arc<Program>) {
        self.0.push((routine.clone(), program.clone(), 0));
    }

    pub(super) fn leave(&mut self) {
        self.0.pop();
    }

    /// The innermost routine has come to this step.
    pub(super) fn advance(&mut self, step: usize) {
        if let Some((.., at)) = self.0.last_mut() {
            *at = step;
        }
    }

    /// A line for each routine and for each static statement between two of them, innermost first.
    pub(super) fn describe(&self, names: &Names) -> String {
        let mut lines = Vec::new();
        for (routine, program, at) in self.0.iter().rev() {
            if routine.plpgsql
                && let Op::Perform(Query::Static(sql))
                | Op::ReturnQuery(Query::Static(sql))
                | Op::Run { query: Query::Static(sql), .. } = &program.steps[*at].op
            {
                let text = &sql.text[..sql.text.floor_char_boundary(STATEMENT_BYTES_MAX)];
                lines.push(format!("SQL statement \"{}\"", text.trim()));
            }
            lines.push(place(routine, program, *at, names));
        }
        lines.join("\n")
    }
}

/// The line of context for a step of a routine.
pub(super) fn place(routine: &Routine, program: &Program, at: usize, names: &Names) -> String {
    let (line, what) = program.steps.get(at).map_or((0, ""), |step| (step.line, step.what));
    match (routine.plpgsql, routine.oid) {
        (false, _) => format!("SQL function \"{}\" statement {line}", routine.name),
        (true, 0) => format!("PL/pgSQL function {} line {line} at {what}", routine.name),
        (true, _) => format!("PL/pgSQL function {} line {line} at {what}", names.signature(routine)),
    }
}
