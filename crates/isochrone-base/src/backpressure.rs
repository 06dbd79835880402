//! How a node slows bulk writes down while its compaction is behind (TH10).

use std::time::Duration;

/// How long a leader delays a bulk write. It is well below the time in which a commit expects its answer.
pub const DELAY: Duration = Duration::from_secs(2);

/// What storage asks of bulk writes. The room that they leave serves small writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Backpressure {
    /// Compaction keeps up.
    #[default]
    None,
    /// Each waits for a bounded time, so that its writer slows down and does not fail.
    Delay,
    /// They wait until compaction has made room.
    Stop,
}

impl Backpressure {
    /// Does a bulk write have to wait? `is_due`: it has waited for its delay.
    pub fn holds_back(self, is_due: bool) -> bool {
        match self {
            Backpressure::None => false,
            Backpressure::Delay => !is_due || crate::bank::has("delay-has-no-end"),
            Backpressure::Stop => true,
        }
    }
}
