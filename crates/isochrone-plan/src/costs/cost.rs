//! What plans are expected to cost. The unit is the work of reading one row in a scan.

use std::ops::Add;

/// Of an entry of an index, which is shorter than a row.
pub(crate) const ENTRY: f64 = 0.9;
/// Of evaluating expressions for a row.
pub(crate) const EVALUATE: f64 = 0.1;
/// Of putting a row into a hash table, and of looking one up there.
pub(crate) const BUILD: f64 = 1.0;
pub(crate) const PROBE: f64 = 0.5;
/// Of making the operators of a plan that runs for each row of another.
pub(crate) const OPEN: f64 = 20.0;
/// The penalty of a method that a setting has turned off.
pub(crate) const DISABLED: f64 = 1e10;
/// Of a request to another node.
const ROUND_TRIP: f64 = 300.0;
/// How often a part of a plan is expected to run, if it can run more than once.
const RUNS_EXPECTED: f64 = 100.0;
/// Estimates stop growing here, so that sums and products of them stay finite.
pub(crate) const ESTIMATE_MAX: f64 = 1e18;

/// The work that one run of a node is expected to take, with that of its inputs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Before the first row.
    pub startup: f64,
    /// For all rows.
    pub total: f64,
    /// Further work that all runs of one execution share.
    pub shared: f64,
    /// Counts in choices, but is no work: risks, and methods that are turned off.
    pub penalty: f64,
}

impl Cost {
    /// Work that is spread evenly over the rows.
    pub(crate) fn of(total: f64) -> Cost {
        Cost { total, ..Cost::default() }
    }

    pub(crate) fn plus(self, work: f64) -> Cost {
        Cost { total: self.total + work, ..self }
    }

    pub(crate) fn penalized(self, penalty: f64) -> Cost {
        Cost { penalty: self.penalty + penalty, ..self }
    }

    /// The same work, all of it before the first row.
    pub(crate) fn blocking(self) -> Cost {
        Cost { startup: self.total, ..self }
    }

    /// For this part of the rows.
    pub(crate) fn part(self, fraction: f64) -> Cost {
        Cost { total: self.startup + (self.total - self.startup) * fraction.min(1.0), ..self }
    }

    /// For so many runs.
    pub(crate) fn times(self, runs: f64) -> Cost {
        Cost { total: (self.total * runs).min(ESTIMATE_MAX).max(self.startup), ..self }
    }

    /// Of two plans, the one with the lower weight is taken.
    pub(crate) fn weight(self) -> f64 {
        self.total + self.shared / RUNS_EXPECTED + self.penalty
    }
}

impl Add for Cost {
    type Output = Cost;

    fn add(self, other: Cost) -> Cost {
        Cost {
            startup: self.startup + other.startup,
            total: self.total + other.total,
            shared: self.shared + other.shared,
            penalty: self.penalty + other.penalty,
        }
    }
}

/// Of sorting rows, when each is compared within a group of this size.
pub(crate) fn sorting(rows: f64, group: f64) -> f64 {
    rows * group.max(2.0).log2() * 0.2
}

/// What it costs to get at rows.
#[derive(Clone, Copy)]
pub(crate) struct Prices {
    /// Finding one key.
    pub point: f64,
    /// Opening a range.
    pub range: f64,
    /// Reading the row of an entry of an index.
    pub fetch: f64,
    /// A request to a shard, which may be at another node.
    pub round_trip: f64,
}

impl Prices {
    /// Without statistics the tables may be of any size, so keys are preferred.
    pub const UNINFORMED: Prices = Prices { point: 2.0, range: 2.0, fetch: 4.0, round_trip: 0.0 };

    /// `remote_share`: the part of the requests that go to another node.
    pub fn informed(remote_share: f64) -> Prices {
        Prices { point: 12.0, range: 50.0, fetch: 5.0, round_trip: ROUND_TRIP * remote_share }
    }
}
