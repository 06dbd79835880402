//! The error that has ended a transaction before its COMMIT.
//!
//! Invariant
//!   X4  After an error that breaks X2 or leaves the transaction half read, COMMIT answers that error.

use isochrone_kv::Error;

pub(super) struct Failure {
    error: Option<Error>,
    /// It is the conflict of a read or a lock.
    is_conflict: bool,
}

impl Failure {
    /// No rollback undoes this error.
    pub fn permanent(error: Option<Error>) -> Failure {
        Failure { error, is_conflict: false }
    }

    pub fn check(&self) -> Result<(), Error> {
        self.error.as_ref().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Notes the error of an operation. True: this one ends the transaction.
    pub fn note(&mut self, error: &Error) -> bool {
        let harmless = matches!(
            error,
            Error::ReadOnly | Error::TooLarge(_) | Error::LockTimeout(_) | Error::OutOfMemory(_)
        );
        let ends = !harmless && self.error.is_none();
        if ends {
            self.is_conflict = matches!(error, Error::Serialization(_) | Error::Deadlock);
            self.error = Some(error.clone());
        }
        ends
    }

    /// Undoes a conflict. X2 holds: the snapshot moves only after its validation has succeeded.
    pub fn rollback(&mut self) {
        if std::mem::take(&mut self.is_conflict) {
            self.error = None;
        }
    }
}
