//! What a plan assumes of the values of its parameters, and of the settings that its conditions read.
//!
//! Invariant
//!   PAR1  Whatever the planner learns from a parameter's value is recorded here. A plan that was made with
//!         values runs only with values that meet all its assumptions. One that was made without is right for
//!         all values, and its assumptions tell whether it is also good for them.

use std::borrow::Cow;

use isochrone_types::Datum;

use crate::costs::selectivity::{Distributions, Selectivity};
use crate::costs::values::Values;
use crate::expr::{ColId, Expr};
use crate::physical::implies::{implies, normal};

/// Numbers of rows want the same plan if they differ by less than this factor, after so many are added to both.
/// A plan has several such numbers, and their errors multiply.
const ROWS_FACTOR: f64 = 2.0;
const ROWS_SLACK: f64 = 10.0;

/// One thing that a plan counts on.
#[derive(Debug, PartialEq)]
pub(crate) enum Assumption {
    /// A condition or a count has this value. `None`: it could not be computed.
    Value(Expr, Option<Datum>),
    /// Whether conditions imply the predicate of a partial index.
    Implies { facts: Vec<Expr>, predicate: Expr, holds: bool },
    /// A limit or an array counts about so many rows.
    Count(Expr, f64),
    /// Whether a pattern of LIKE narrows a range of keys.
    Prefix(Expr, bool),
    /// About so many of a table's rows meet conditions on some of its columns.
    Rows { conditions: Vec<Expr>, cols: Vec<ColId>, total: f64, rows: f64 },
}

/// See the file's head.
#[derive(Debug, Default)]
pub(crate) struct Assumptions {
    pub list: Vec<Assumption>,
    pub known: Distributions,
}

/// Is the predicate true wherever the facts are, with these values?
pub(crate) fn implies_with(values: Values, facts: &[Expr], predicate: &Expr) -> bool {
    let with_values = |mut fact: Expr| {
        values.substitute(&mut fact);
        normal(fact)
    };
    implies(&Vec::from_iter(facts.iter().cloned().map(with_values)), predicate)
}

fn is_near(a: f64, b: f64) -> bool {
    a.max(b) + ROWS_SLACK <= (a.min(b) + ROWS_SLACK) * ROWS_FACTOR
}

impl Assumptions {
    pub fn hold(&self, values: Values) -> bool {
        self.list.iter().all(|assumption| match assumption {
            Assumption::Value(e, value) => values.of(e).map(Cow::into_owned) == *value,
            Assumption::Implies { facts, predicate, holds } => {
                implies_with(values, facts, predicate) == *holds
            }
            Assumption::Prefix(e, has) => values.has_prefix(e).is_none_or(|now| now == *has),
            Assumption::Count(e, rows) => values.count(e).is_none_or(|now| is_near(now, *rows)),
            Assumption::Rows { conditions, cols, total, rows } => {
                is_near(total * Selectivity { known: &self.known, values, own: cols }.all(conditions), *rows)
            }
        })
    }
}
