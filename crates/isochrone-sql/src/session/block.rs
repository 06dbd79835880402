//! The state of a transaction block: its status, and the modes that BEGIN and SET TRANSACTION gave it.

use isochrone_base::Timestamp;
use isochrone_catalog::session_state::Characteristics;
use isochrone_catalog::settings::Settings;
use isochrone_kv::Isolation;
use isochrone_pgwire::face::TxnStatus;

use super::AsOf;

/// Outside a block the session's defaults apply, unless SET TRANSACTION has overridden them.
pub(super) struct Block {
    pub status: TxnStatus,
    pub modes: Characteristics,
    /// AS OF SYSTEM TIME as it was written, and the timestamp that it meant then.
    pub as_of: Option<(AsOf, Timestamp)>,
    /// SET TRANSACTION has set the modes of an implicit block.
    implicit: bool,
}

impl Block {
    pub fn new() -> Block {
        Block { status: TxnStatus::Idle, modes: Characteristics::default(), as_of: None, implicit: false }
    }

    fn uses_defaults(&self) -> bool {
        self.status == TxnStatus::Idle && !self.implicit
    }

    pub fn isolation(&self, settings: &Settings) -> Isolation {
        if self.uses_defaults() { settings.default_isolation() } else { self.modes.isolation }
    }

    pub fn read_only(&self, settings: &Settings) -> bool {
        if self.uses_defaults() { settings.default_read_only() } else { self.modes.read_only }
    }

    pub fn deferrable(&self, settings: &Settings) -> bool {
        if self.uses_defaults() { settings.default_deferrable() } else { self.modes.deferrable }
    }

    /// The modes of the running transaction, or of the next one.
    pub fn characteristics(&self, settings: &Settings) -> Characteristics {
        if !self.uses_defaults() {
            return self.modes;
        }
        Characteristics {
            isolation: settings.default_isolation(),
            uncommitted: settings.default_uncommitted(),
            read_only: settings.default_read_only(),
            deferrable: settings.default_deferrable(),
        }
    }

    /// BEGIN. The block keeps the modes that apply now.
    pub fn begin(&mut self, settings: &Settings) {
        self.modes = self.characteristics(settings);
        (self.status, self.implicit) = (TxnStatus::InBlock, false);
    }

    /// Prepares for SET TRANSACTION, which may also come outside BEGIN.
    pub fn override_defaults(&mut self, settings: &Settings) {
        if self.uses_defaults() {
            (self.modes, self.implicit) = (self.characteristics(settings), true);
        }
    }

    /// Forgets what only the transaction that has ended asked for.
    pub fn reset(&mut self) {
        self.modes = Characteristics { deferrable: false, uncommitted: false, ..self.modes };
        (self.as_of, self.implicit) = (None, false);
    }
}
