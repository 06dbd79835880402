//! The one SQL error: an SQLSTATE, a message in PostgreSQL's words, and the optional fields that the wire protocol
//! can carry. It travels unchanged from where it is found to the client.
//!
//! Nobody branches on the message.

mod sqlstate;

use std::fmt;

use isochrone_base::memory::OutOfMemory;
pub use sqlstate::SqlState;

/// A result whose error is an SQL [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<OutOfMemory> for Error {
    #[cold]
    fn from(e: OutOfMemory) -> Error {
        Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(format!("{e}."))
            .with_hint(OutOfMemory::HINT)
    }
}

/// What an error tells the client. Reached through [`Error`], which dereferences to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorFields {
    /// The code.
    pub sqlstate: SqlState,
    /// One line, PostgreSQL's wording where PostgreSQL has the same error.
    pub message: String,
    /// More about it.
    pub detail: Option<String>,
    /// What to do about it.
    pub hint: Option<String>,
    /// Where in the statement text, in characters from 1.
    pub position: Option<u32>,
    /// The routines that were running, innermost first, a line each.
    pub context: Option<String>,
    /// The type concerned.
    pub datatype: Option<String>,
    /// The schema concerned.
    pub schema: Option<String>,
    /// The table concerned.
    pub table: Option<String>,
    /// The column concerned.
    pub column: Option<String>,
    /// The constraint that was violated.
    pub constraint: Option<String>,
    /// PostgreSQL's routine for this error, where drivers act on its name.
    pub routine: Option<&'static str>,
    /// Of a 40001 from the store: its cause, with a key by which the session can name the table.
    pub conflict: Option<isochrone_kv::Conflict>,
}

/// An SQL error: one word wide, so that results stay small.
#[derive(Clone, PartialEq, Eq)]
pub struct Error(Box<ErrorFields>);

impl std::ops::Deref for Error {
    type Target = ErrorFields;
    fn deref(&self) -> &ErrorFields {
        &self.0
    }
}

impl std::ops::DerefMut for Error {
    fn deref_mut(&mut self) -> &mut ErrorFields {
        &mut self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.sqlstate)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl std::error::Error for Error {}

impl Error {
    /// An error with a code and a message.
    #[cold]
    pub fn new(sqlstate: SqlState, message: impl Into<String>) -> Error {
        /// Messages quote input, which may be of any length.
        const MESSAGE_BYTES_MAX: usize = 1 << 20;
        let mut message = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            message = format!("{}...", &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]);
        }
        Error(Box::new(ErrorFields {
            sqlstate,
            message,
            detail: None,
            hint: None,
            position: None,
            context: None,
            datatype: None,
            schema: None,
            table: None,
            column: None,
            constraint: None,
            routine: None,
            conflict: None,
        }))
    }

    /// Adds an outer line to the context.
    pub fn within(mut self, place: &str) -> Error {
        self.context =
            Some(self.context.take().map_or_else(|| place.to_owned(), |inner| inner + "\n" + place));
        self
    }

    /// Adds a detail.
    pub fn with_detail(mut self, detail: impl Into<String>) -> Error {
        self.0.detail = Some(detail.into());
        self
    }

    /// Adds a hint.
    pub fn with_hint(mut self, hint: impl Into<String>) -> Error {
        self.0.hint = Some(hint.into());
        self
    }

    /// Says where in the statement text, in characters from 1; a position that is already there stays.
    pub fn with_position(mut self, position: u32) -> Error {
        self.0.position.get_or_insert(position);
        self
    }

    /// Names the table concerned.
    pub fn with_table(mut self, schema: impl Into<String>, table: impl Into<String>) -> Error {
        self.0.schema = Some(schema.into());
        self.0.table = Some(table.into());
        self
    }

    /// Names the column concerned.
    pub fn with_column(mut self, column: impl Into<String>) -> Error {
        self.0.column = Some(column.into());
        self
    }

    /// Names the routine; see [`ErrorFields::routine`].
    pub fn with_routine(mut self, routine: &'static str) -> Error {
        self.0.routine = Some(routine);
        self
    }

    /// Names the constraint that was violated.
    pub fn with_constraint(mut self, constraint: impl Into<String>) -> Error {
        self.0.constraint = Some(constraint.into());
        self
    }

    /// May the same transaction succeed when it is run again? True for class 40, except where the outcome is
    /// unknown (40003).
    pub fn is_retryable(&self) -> bool {
        self.0.sqlstate.0.starts_with("40")
            && self.0.sqlstate != SqlState::STATEMENT_COMPLETION_UNKNOWN
            && !self.is_raised()
    }

    /// Bytes of memory.
    pub fn bytes(&self) -> usize {
        let texts = [
            &self.detail,
            &self.hint,
            &self.context,
            &self.datatype,
            &self.schema,
            &self.table,
            &self.column,
            &self.constraint,
        ];
        size_of::<ErrorFields>()
            + self.message.len()
            + texts.into_iter().flatten().map(String::len).sum::<usize>()
    }

    /// The [`ErrorFields::routine`] of the 40001 for a row that has moved to another partition.
    pub const ROW_MOVED: &str = "heapam_tuple_lock";

    /// The [`ErrorFields::routine`] of what a user's RAISE made.
    pub const RAISED: &str = "exec_stmt_raise";

    /// Did a user's RAISE make it? Then its code says nothing of the transaction or the node.
    pub fn is_raised(&self) -> bool {
        self.0.routine == Some(Error::RAISED)
    }

    /// 0A000: `feature` is what the user asked for, such as `recursive queries`.
    #[cold]
    pub fn unsupported(feature: impl fmt::Display) -> Error {
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{feature} is not supported"))
    }

    /// XX000: a fact of ours does not hold.
    #[cold]
    pub fn internal(message: impl Into<String>) -> Error {
        Error::new(SqlState::INTERNAL_ERROR, message)
    }

    /// XX001: stored bytes do not decode.
    #[cold]
    pub fn corrupted(message: impl Into<String>) -> Error {
        Error::new(SqlState::DATA_CORRUPTED, message)
    }

    /// 22P02: `input` is no value of the type with this name.
    #[cold]
    pub fn invalid_input(type_name: &str, input: &str) -> Error {
        Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type {type_name}: \"{input}\""),
        )
    }

    /// 22003: such as `integer out of range`.
    #[cold]
    pub fn out_of_range(type_name: &str) -> Error {
        Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{type_name} out of range"))
    }

    /// 22012.
    #[cold]
    pub fn division_by_zero() -> Error {
        Error::new(SqlState::DIVISION_BY_ZERO, "division by zero")
    }

    /// 22023.
    #[cold]
    pub fn invalid_parameter(message: impl Into<String>) -> Error {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
    }

    /// 42601.
    #[cold]
    pub fn syntax(message: impl Into<String>) -> Error {
        Error::new(SqlState::SYNTAX_ERROR, message)
    }
}

impl From<isochrone_base::codec::DecodeError> for Error {
    fn from(e: isochrone_base::codec::DecodeError) -> Error {
        Error::corrupted(format!("stored value does not decode: {e}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_one_word_and_knows_its_table() {
        assert_eq!(size_of::<Error>(), 8);
        assert_eq!(SqlState::from_code("23505"), Some(SqlState::UNIQUE_VIOLATION));
        assert_eq!(SqlState::UNIQUE_VIOLATION.condition(), Some("unique_violation"));
        assert_eq!(SqlState::from_code("99999"), None);
        assert!(Error::new(SqlState::SERIALIZATION_FAILURE, "x").is_retryable());
        assert!(Error::new(SqlState::DEADLOCK_DETECTED, "x").is_retryable());
        assert!(!Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "x").is_retryable());
        assert!(!Error::division_by_zero().is_retryable());
    }
}
