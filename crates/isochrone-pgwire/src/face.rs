//! The words in which the wire protocol and the embedded library talk with a session: formats and outcomes.

use isochrone_types::Error;
use isochrone_types::output::{OutputColumn, RowSink};

/// Takes the results of the statements of a script: the columns of each come before its rows.
pub trait ScriptSink: RowSink {
    /// The running statement has rows, with these columns. Called once, also if no row follows.
    fn columns(&mut self, columns: &[OutputColumn]) -> Result<(), Error>;
    /// The same for the rows of a binary cursor.
    fn binary_columns(&mut self, columns: &[OutputColumn]) -> Result<(), Error> {
        self.columns(columns)
    }
}

/// The formats of a result's columns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Formats {
    /// All text, or all binary.
    All(bool),
    /// One by one: is it binary?
    Each(Box<[bool]>),
}

impl Formats {
    /// Is column `i` binary?
    #[inline]
    pub fn binary(&self, i: usize) -> bool {
        match self {
            Formats::All(b) => *b,
            Formats::Each(each) => each.get(i).copied().unwrap_or(false),
        }
    }
}

/// How a statement ended.
#[derive(Clone, PartialEq, Debug)]
pub enum Outcome {
    /// Complete, with its command tag (`SELECT 3`, `INSERT 0 1`, `BEGIN`).
    Complete(String),
    /// The row limit of Execute was reached: the portal can go on.
    Suspended,
    /// An empty statement.
    Empty,
    /// COPY FROM STDIN: the caller must feed data to the session until done (`copy_data`, `copy_done`, `copy_fail`).
    CopyIn {
        /// Number of columns.
        columns: usize,
        /// The data is in binary format.
        binary: bool,
    },
}

/// Where a session stands, as ReadyForQuery tells it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnStatus {
    /// No transaction: 'I'.
    Idle,
    /// In a transaction block: 'T'.
    InBlock,
    /// In a failed transaction block: 'E'.
    Failed,
}
