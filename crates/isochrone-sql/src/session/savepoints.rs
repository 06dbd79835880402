//! SAVEPOINT, RELEASE and ROLLBACK TO.
//!
//! A savepoint takes no snapshot. One that comes before the block's first query marks the start of the
//! transaction that this query begins.

use isochrone_catalog::{channels, settings};
use isochrone_ddl::DdlMark;
use isochrone_kv::Savepoint;
use isochrone_pgwire::face::TxnStatus;
use isochrone_types::store_error::survives_savepoint;
use isochrone_types::{Error, SqlState};

use super::Session;
use super::nested::BLOCK;
use super::transaction::Txn;
use super::utility::Modes;

/// Savepoints of one transaction; one more is refused with 54000.
const SAVEPOINTS_MAX: usize = 10_000;

/// What a rollback to a savepoint goes back to.
pub(super) struct Save {
    name: String,
    /// `None` until the transaction has begun.
    txn: Option<TxnMark>,
    settings: settings::Mark,
    /// Advisory locks.
    claims: usize,
    /// Cursors that had been declared.
    declared: u64,
    /// Large objects that had been opened.
    opened: u64,
    channels: channels::Mark,
    /// Table locks.
    locks: usize,
    read_only: bool,
}

struct TxnMark {
    kv: Savepoint,
    ddl: DdlMark,
}

impl TxnMark {
    fn of(txn: &mut Txn) -> TxnMark {
        TxnMark { kv: txn.kv.savepoint(), ddl: txn.ddl.mark() }
    }

    fn restore(&self, txn: &mut Txn) {
        txn.kv.rollback_to(self.kv);
        txn.ddl.restore(self.ddl.clone());
    }
}

impl Session {
    /// SAVEPOINT.
    pub(super) fn savepoint(&mut self, name: &str) -> Result<(), Error> {
        self.need_block("SAVEPOINT")?;
        if self.saves.len() >= SAVEPOINTS_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many savepoints"));
        }
        let save = Save {
            name: name.to_string(),
            txn: self.txn.as_mut().map(TxnMark::of),
            settings: self.settings.mark(),
            claims: self.claims.mark(),
            declared: self.cursors.declared,
            opened: self.shared.objects.large_objects().opened,
            channels: self.shared.objects.channels().mark(),
            locks: self.locks.mark(),
            read_only: self.txn.as_ref().map_or(self.block.read_only(&self.settings), |txn| txn.read_only),
        };
        self.saves.push(save);
        Ok(())
    }

    /// RELEASE SAVEPOINT.
    pub(super) fn release(&mut self, name: &str) -> Result<(), Error> {
        self.need_block("RELEASE SAVEPOINT")?;
        let at = self.find_savepoint(name)?;
        self.restore_read_only(at);
        self.saves.truncate(at);
        Ok(())
    }

    /// ROLLBACK TO SAVEPOINT.
    pub(super) fn rollback_to(&mut self, name: &str) -> Result<(), Error> {
        self.need_block("ROLLBACK TO SAVEPOINT")?;
        let at = self.find_savepoint(name)?;
        if self.txn.as_ref().is_some_and(|txn| txn.dead) {
            return Err(Error::new(
                SqlState::SERIALIZATION_FAILURE,
                "the transaction was aborted by a conflict and cannot go back to a savepoint",
            )
            .with_hint("Roll back and run the transaction again."));
        }
        self.undo_to(at);
        self.restore_read_only(at);
        let save = &self.saves[at];
        self.shared.objects.channels().rollback_to(save.channels);
        self.cursors.close_after(save.declared);
        self.shared.objects.large_objects().close_where(|before, _| before >= save.opened);
        self.sequences.release();
        self.settings.restore(&save.settings);
        self.settings_changed();
        self.block.status = TxnStatus::InBlock;
        Ok(())
    }

    /// After an error in a block: releases what was taken since the client's last savepoint at once, because
    /// its ROLLBACK TO may never come. False if it has none.
    pub(super) fn undo_to_last_savepoint(&mut self, error: &Error) -> bool {
        let Some(at) = self.saves.iter().rposition(|save| save.name != BLOCK) else { return false };
        if let Some(txn) = &mut self.txn {
            // A conflict of a schema change may mean that other nodes no longer keep its tables.
            let is_of_rows_or_waits =
                error.conflict.is_some() || error.sqlstate == SqlState::DEADLOCK_DETECTED;
            let conflict = error.is_retryable() && (is_of_rows_or_waits || self.locks.hold().is_none());
            txn.dead |= !conflict && !survives_savepoint(error);
        }
        self.undo_to(at);
        true
    }

    /// Undoes the writes and the DDL since a savepoint, and releases the locks taken since.
    fn undo_to(&mut self, at: usize) {
        self.saves.truncate(at + 1);
        let save = &self.saves[at];
        if let (Some(mark), Some(txn)) = (&save.txn, &mut self.txn) {
            mark.restore(txn);
        }
        self.locks.rollback_to(&self.db, save.locks);
        self.claims.back_to(save.claims);
    }

    /// As in PostgreSQL, SET TRANSACTION READ ONLY ends with its savepoint, even if that is released.
    fn restore_read_only(&mut self, at: usize) {
        self.block.modes.read_only = self.saves[at].read_only;
        if let Some(txn) = &mut self.txn {
            txn.read_only = self.saves[at].read_only || txn.fixed;
        }
    }

    /// Whether the transaction is read-only, and will be so after any savepoint has ended.
    pub(super) fn stays_read_only(&self) -> bool {
        self.block.read_only(&self.settings) && self.saves.first().is_none_or(|save| save.read_only)
    }

    /// The transaction has begun: the savepoints that came before it mark its start.
    pub(super) fn mark_early_savepoints(&mut self) {
        if let Some(txn) = &mut self.txn {
            self.saves.iter_mut().for_each(|save| save.txn = Some(TxnMark::of(txn)));
        }
    }

    /// Refuses the modes that no rollback to a savepoint could undo.
    pub(super) fn check_modes_in_savepoint(&self, modes: &Modes) -> Result<(), Error> {
        let now = self.block.characteristics(&self.settings);
        let refusal = if modes.isolation.is_some_and(|level| level != now.isolation) {
            "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction"
        } else if modes.deferrable.is_some() {
            "SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction"
        } else if modes.as_of.is_some() {
            "AS OF SYSTEM TIME must not be set in a subtransaction"
        } else if modes.read_only == Some(false) && now.read_only {
            "cannot set transaction read-write mode inside a read-only transaction"
        } else {
            return Ok(());
        };
        Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, refusal))
    }

    fn find_savepoint(&self, name: &str) -> Result<usize, Error> {
        self.saves.iter().rposition(|save| save.name == name).ok_or_else(|| {
            Error::new(
                SqlState::INVALID_SAVEPOINT_SPECIFICATION,
                format!("savepoint \"{name}\" does not exist"),
            )
        })
    }

    fn need_block(&self, what: &str) -> Result<(), Error> {
        if self.block.status == TxnStatus::Idle {
            return Err(Error::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                format!("{what} can only be used in transaction blocks"),
            ));
        }
        Ok(())
    }
}
