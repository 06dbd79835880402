//! The built-in functions that may wait. The binder names them, and the executor calls them.

/// A function that may wait, and so is called by an operator rather than inside an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitingCall {
    /// One on advisory locks.
    Advisory(AdvisoryCall),
    /// `pg_sleep`, `pg_sleep_for` or `pg_sleep_until`, by the type of the argument.
    Sleep,
    /// One that concerns another session.
    Backend(BackendCall),
    /// `pg_relation_size` or one of its kin, by its name.
    Size(&'static str),
    /// `isochrone.leader_of`.
    LeaderOf,
    /// `isochrone.key_ranges`, whose rows come as an array of records.
    KeyRanges,
    /// A function of the global log, by its name.
    Log(&'static str),
    /// A function on topics, by its name.
    Topic(&'static str),
    /// A function on large objects, by its name.
    LargeObject(&'static str),
    /// `has_largeobject_privilege`.
    LargeObjectPrivilege,
    /// `pg_get_acl`, which also knows large objects.
    Acl,
    /// Gives its argument, which is thus evaluated in order with the other calls that wait.
    InOrder,
    /// The name of a role, after the statement's calls of `set_config` so far.
    UserName {
        /// `session_user` rather than `current_user`.
        of_session: bool,
    },
    /// `pg_stat_reset` or `pg_stat_statements_reset`, by its name.
    Reset(&'static str),
    /// `pg_trigger_depth`.
    TriggerDepth,
    /// `ts_stat`, whose rows come as an array of records.
    LexemeStatistics,
    /// `crosstab`, whose rows come in the same way.
    Crosstab,
    /// `ts_rewrite` with a query that gives the rules.
    RewriteByRules,
    /// `nextval`, `currval` or `setval`, by its name, of a sequence that is known only when it runs.
    Sequence(&'static str),
    /// `pg_sequence_last_value`.
    SequencePosition,
    /// `pg_get_sequence_data`, whose row comes in an array.
    SequenceData,
}

impl WaitingCall {
    /// For EXPLAIN and errors.
    pub fn name(self) -> &'static str {
        match self {
            WaitingCall::Advisory(_) => "pg_advisory",
            WaitingCall::Sleep => "pg_sleep",
            WaitingCall::LeaderOf => "isochrone.leader_of",
            WaitingCall::KeyRanges => "isochrone.key_ranges",
            WaitingCall::InOrder => "",
            WaitingCall::UserName { of_session: true } => "session_user",
            WaitingCall::UserName { of_session: false } => "current_user",
            WaitingCall::TriggerDepth => "pg_trigger_depth",
            WaitingCall::LexemeStatistics => "ts_stat",
            WaitingCall::SequencePosition => "pg_sequence_last_value",
            WaitingCall::SequenceData => "pg_get_sequence_data",
            WaitingCall::Crosstab => "crosstab",
            WaitingCall::LargeObjectPrivilege => "has_largeobject_privilege",
            WaitingCall::Acl => "pg_get_acl",
            WaitingCall::RewriteByRules => "ts_rewrite",
            WaitingCall::Sequence(name)
            | WaitingCall::Log(name)
            | WaitingCall::Topic(name)
            | WaitingCall::Reset(name)
            | WaitingCall::Size(name)
            | WaitingCall::LargeObject(name) => name,
            WaitingCall::Backend(call) => call.name(),
        }
    }
}

/// A call of a function on advisory locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdvisoryCall {
    /// `pg_advisory_lock` and its like.
    Lock {
        /// How.
        mode: Mode,
        /// Until the end of the transaction, not of the session.
        transaction: bool,
        /// Wait for it; otherwise say whether it was got.
        wait: bool,
    },
    /// `pg_advisory_unlock`.
    Unlock {
        /// How it is held.
        mode: Mode,
    },
    /// `pg_advisory_unlock_all`.
    UnlockAll,
}

/// How an advisory lock is held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// By one.
    Exclusive,
    /// By many, and nobody holds it exclusively.
    Shared,
}

impl Mode {
    /// Its bit in a set of modes.
    pub fn bit(self) -> u8 {
        match self {
            Mode::Exclusive => 1,
            Mode::Shared => 2,
        }
    }

    /// Its index in an array with an entry for each mode.
    pub fn at(self) -> usize {
        match self {
            Mode::Exclusive => 0,
            Mode::Shared => 1,
        }
    }

    /// Its name in `pg_locks`.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Exclusive => "ExclusiveLock",
            Mode::Shared => "ShareLock",
        }
    }
}

/// The SQL functions that concern another session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackendCall {
    /// `pg_cancel_backend`.
    Cancel,
    /// `pg_terminate_backend`.
    Terminate,
    /// `pg_blocking_pids`.
    BlockingPids,
    /// `pg_safe_snapshot_blocking_pids`.
    SafeSnapshotBlockingPids,
    /// `pg_isolation_test_session_is_blocked`.
    IsBlocked,
}

impl BackendCall {
    /// The function's name.
    pub fn name(self) -> &'static str {
        match self {
            BackendCall::Cancel => "pg_cancel_backend",
            BackendCall::Terminate => "pg_terminate_backend",
            BackendCall::BlockingPids => "pg_blocking_pids",
            BackendCall::SafeSnapshotBlockingPids => "pg_safe_snapshot_blocking_pids",
            BackendCall::IsBlocked => "pg_isolation_test_session_is_blocked",
        }
    }
}
