//! What a session has counted since its gateway last collected it. Counting thus shares nothing.

use std::sync::Arc;

use crate::Wait;

/// A session hands its tally over when its statements take so many bytes, or it has so many indexes.
const STATEMENT_BYTES_MAX: usize = 64 << 10;
const INDEXES_MAX: usize = 256;

/// In place of the id of an index: the table itself, which is written and is read from end to end.
pub const TABLE: u32 = u32::MAX;

/// Defines a struct of counters that are added field by field.
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
        pub struct $name { $($(#[$about])* pub $field: u64,)* }

        impl $name {
            /// Adds other counts.
            pub fn add(&mut self, other: &$name) {
                $(self.$field = self.$field.saturating_add(other.$field);)*
            }
        }
    };
}

counters! {
    /// The use of a table or an index.
    Accesses {
        /// Scans and lookups that began.
        scans,
        /// The rows or entries that they read.
        read,
        /// Inserted rows, whether or not they were committed.
        inserted,
        /// Updated rows, likewise.
        updated,
        /// Deleted rows, likewise.
        deleted,
    }
}

counters! {
    /// The use of a database.
    Totals {
        /// Transactions that committed.
        commits,
        /// Transactions that did not.
        rollbacks,
        /// Statements that failed with a deadlock.
        deadlocks,
        /// Rows and entries that were read.
        rows_read,
        /// Statements whose operators wrote to temporary files.
        spills,
        /// What they wrote.
        temp_bytes,
        /// Sessions that began.
        sessions,
        /// The time of statements.
        active_us,
    }
}

/// Statements count as one if these are equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct StatementKey {
    /// The hash of the text without its constants.
    pub query: i64,
    /// The oid of the current role.
    pub role: u32,
    /// The oid of the database.
    pub database: u32,
}

/// The calls of one statement. Those that failed count only in the fields from `errors` on.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StatementCounts {
    /// See [`StatementKey`].
    pub key: StatementKey,
    /// The text without its constants.
    pub text: Arc<str>,
    /// Calls that succeeded.
    pub calls: u64,
    /// The rows that they returned or changed.
    pub rows: u64,
    /// Their time.
    pub total_ms: f64,
    /// The sum of the squares of their times.
    pub squares: f64,
    /// The shortest time.
    pub min_ms: f64,
    /// The longest time.
    pub max_ms: f64,
    /// Calls that failed.
    pub errors: u64,
    /// Their time.
    pub error_ms: f64,
    /// Rows and index entries that were read.
    pub rows_read: u64,
    /// Attempts that were repeated after a conflict.
    pub retries: u64,
    /// Bytes written to temporary files.
    pub temp_bytes: u64,
    /// Microseconds of waiting, by [`Wait`].
    pub waited_us: [u64; Wait::ALL.len()],
    /// The plan of the slowest call, if it is known.
    pub plan: Option<Arc<str>>,
    /// The time of that call.
    pub plan_ms: f64,
}

impl StatementCounts {
    /// Counts a call that has succeeded.
    #[inline]
    pub fn add_call(&mut self, ms: f64, rows: u64) {
        self.min_ms = if self.calls == 0 { ms } else { self.min_ms.min(ms) };
        self.max_ms = self.max_ms.max(ms);
        self.calls += 1;
        self.rows += rows;
        self.total_ms += ms;
        self.squares += ms * ms;
    }

    /// Adds the calls of another session or node.
    pub fn add(&mut self, other: StatementCounts) {
        if other.calls > 0 {
            self.min_ms = if self.calls == 0 { other.min_ms } else { self.min_ms.min(other.min_ms) };
        }
        self.max_ms = self.max_ms.max(other.max_ms);
        self.total_ms += other.total_ms;
        self.squares += other.squares;
        self.error_ms += other.error_ms;
        let sums = [
            &mut self.calls,
            &mut self.rows,
            &mut self.errors,
            &mut self.rows_read,
            &mut self.retries,
            &mut self.temp_bytes,
        ];
        let more = [other.calls, other.rows, other.errors, other.rows_read, other.retries, other.temp_bytes];
        for (sum, more) in sums.into_iter().zip(more).chain(self.waited_us.iter_mut().zip(other.waited_us)) {
            *sum = sum.saturating_add(more);
        }
        if other.plan.is_some() && other.plan_ms >= self.plan_ms {
            (self.plan, self.plan_ms) = (other.plan, other.plan_ms);
        }
        (self.key, self.text) = (other.key, other.text);
    }
}

/// See the module.
#[derive(Default)]
pub struct Tally {
    /// The oid of the session's database.
    pub database: u32,
    /// See [`Totals`].
    pub totals: Totals,
    /// Sorted by the oid of the table and the id of the index.
    pub accesses: Vec<((u32, u32), Accesses)>,
    /// Sorted by key.
    pub statements: Vec<Box<StatementCounts>>,
    /// What they take, with their texts.
    pub statement_bytes: usize,
    /// The rows and entries that the running statement has read.
    pub rows_read: u64,
    /// The bytes that it has written to temporary files.
    pub temp_bytes: u64,
}

impl Tally {
    /// The counts of an index, or of the [`TABLE`].
    #[inline]
    pub fn of(&mut self, table: u32, index: u32) -> &mut Accesses {
        let at = self.accesses.binary_search_by_key(&(table, index), |entry| entry.0).unwrap_or_else(|at| {
            self.accesses.insert(at, ((table, index), Accesses::default()));
            at
        });
        &mut self.accesses[at].1
    }

    /// Counts scans that have begun, and what scans have read.
    #[inline]
    pub fn read(&mut self, (table, index): (u32, u32), scans: u64, rows: u64) {
        self.rows_read += rows;
        let counts = self.of(table, index);
        counts.scans += scans;
        counts.read += rows;
    }

    /// Whether it should be collected.
    pub fn is_full(&self) -> bool {
        self.statement_bytes >= STATEMENT_BYTES_MAX || self.accesses.len() >= INDEXES_MAX
    }
}
