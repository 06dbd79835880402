//! Transactions and settings.

use crate::ast::{Expr, Ident, TypeName};

#[derive(Clone, PartialEq, Debug)]
pub enum TransactionControl {
    /// BEGIN, or with `start` START TRANSACTION.
    Begin {
        modes: TransactionModes,
        start: bool,
    },
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
    /// PREPARE TRANSACTION.
    Prepare(String),
    Savepoint(Ident),
    Release(Ident),
    RollbackTo(Ident),
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct TransactionModes {
    pub isolation: Option<IsolationLevel>,
    pub read_only: Option<bool>,
    pub deferrable: Option<bool>,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<Box<Expr>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IsolationLevel {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

#[derive(Clone, PartialEq, Debug)]
pub enum SettingStatement {
    Change {
        change: SettingChange,
        local: bool,
    },
    /// SET TRANSACTION.
    Transaction(TransactionModes),
    /// SET TRANSACTION SNAPSHOT.
    Snapshot(String),
    /// SET SESSION CHARACTERISTICS AS TRANSACTION.
    Characteristics {
        modes: TransactionModes,
        local: bool,
    },
    /// `None` stands for ALL.
    Show(Option<String>),
}

/// A SET or a RESET. Forms such as SET TIME ZONE and SET ROLE have the name of their setting.
#[derive(Clone, PartialEq, Debug)]
pub enum SettingChange {
    Set(String, Vec<SettingValue>),
    /// `SET name TO DEFAULT`.
    Default(String),
    FromCurrent(String),
    Reset(String),
    ResetAll,
}

#[derive(Clone, PartialEq, Debug)]
pub enum SettingValue {
    Number(String),
    /// A string or a name.
    Text(String),
    /// The constant of SET TIME ZONE INTERVAL, and its type.
    Interval(String, Box<TypeName>),
}
