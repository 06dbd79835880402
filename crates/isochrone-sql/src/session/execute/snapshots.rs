//! What each statement sees when statements run inside each other, as in PostgreSQL.
//!
//!     UPDATE t SET n = f()    snapshot 1, writes up to mark 1
//!       f, volatile           each statement: a new snapshot, all writes so far
//!         SELECT g()          snapshot 2, writes up to mark 2
//!           g, stable         each statement: snapshot 2, writes up to mark 2
//!     the UPDATE goes on      snapshot 1, writes up to mark 1
//!
//! Above READ COMMITTED there is one snapshot, and only the marks differ.
//!
//! Invariants
//!   NE2  Each statement of a volatile routine takes a snapshot as a client's statement does, and sees all that
//!        its transaction has written. Those of a long loop may share one ([`super::deferral`]).
//!   NE4  The statements of a stable or immutable routine see what the calling statement saw when it began.
//!   NE5  When a routine returns or fails, the calling statement has its snapshot again.

use isochrone_kv::{KvTxn, Savepoint, StatementSnapshot};
use isochrone_types::Volatility;

/// What a statement sees.
#[derive(Clone, Copy)]
pub(crate) struct StatementView {
    pub snapshot: StatementSnapshot,
    /// It sees the writes of its transaction up to here.
    pub writes: Savepoint,
}

impl StatementView {
    /// Of the statement that has just taken its snapshot.
    pub fn current(txn: &mut dyn KvTxn) -> StatementView {
        StatementView { snapshot: txn.statement(), writes: txn.mark() }
    }
}

/// The views of the innermost routine and of the statement that runs in it.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// Of the statement that runs, if it may call routines.
    pub caller: Option<StatementView>,
    /// NE4: of all statements of the routine. `None` in a volatile one, and outside routines.
    pub stable: Option<StatementView>,
}

/// What [`Snapshots::leave`] puts back.
pub(crate) struct Outer {
    snapshots: Snapshots,
    /// `None` for DO and CALL, which read nothing afterwards, and whose transaction may end.
    snapshot: Option<StatementSnapshot>,
}

impl Snapshots {
    /// A routine begins.
    pub fn enter(&mut self, volatility: Volatility, txn: &dyn KvTxn) -> Outer {
        let snapshot = self.caller.is_some().then(|| txn.statement());
        let stable = self.caller.filter(|_| volatility != Volatility::Volatile);
        Outer { snapshots: std::mem::replace(self, Snapshots { caller: None, stable }), snapshot }
    }

    /// NE5. `txn` is `None` after a COMMIT in the routine has failed.
    pub fn leave(&mut self, outer: Outer, txn: Option<&mut (dyn KvTxn + 'static)>) {
        *self = outer.snapshots;
        if let (Some(snapshot), Some(txn)) = (outer.snapshot, txn) {
            txn.resume_statement(snapshot);
        }
    }
}
