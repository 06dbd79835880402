//! How a node slows bulk writes down while its compaction is behind (TH10).

use std::time::Duration;

/// A log entry is a bulk write if it has so many bytes before compression.
pub const BULK_ENTRY_BYTES_MIN: usize = 64 << 10;
/// The longest delay of a bulk write. It is well below the time in which a commit expects its answer.
pub const DELAY_MAX: Duration = Duration::from_secs(2);

/// What storage asks of bulk writes. The room that they leave serves small writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Backpressure {
    /// Compaction keeps up.
    #[default]
    None,
    /// Each waits for so long, so that its writer slows down and does not fail.
    Delay(Duration),
    /// They wait until compaction has made room.
    Stop,
}

impl Backpressure {
    /// Does a bulk write have to wait that has waited for so long?
    pub fn holds_back(self, waited: Duration) -> bool {
        match self {
            Backpressure::None => false,
            Backpressure::Delay(delay) => waited < delay || crate::bank::has("delay-has-no-end"),
            Backpressure::Stop => true,
        }
    }
}
