//! What one node's transaction layer can be told, with the defaults and their reasons.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::ClusterVersion;
use isochrone_base::memory::Budget;
use isochrone_kv::TempSpace;

/// When the writes of a transaction are staged ahead of its commit, and how (R27).
#[derive(Clone, Debug)]
pub struct Staging {
    /// Bytes of keys and values above which a transaction is staged. Default 1 MiB: less than that is soon
    /// written.
    pub bytes_min: usize,
    /// Rows above which it is. Default 4,096.
    pub rows_min: usize,
    /// Bytes of keys and values in one piece, about; a larger row is a piece of its own. Default 256 KiB:
    /// small commits wait for one such piece at most.
    pub piece_bytes: usize,
    /// Rows in one piece. Default 1,024.
    pub piece_rows: usize,
    /// Pieces of one large write that are under way at once, at most. Default 8.
    pub parallel: usize,
    /// How often a staged piece or a large one-step commit without an answer is sent again, or one that finds no
    /// leader. A leader holds it back while compaction is behind (TH10). Default 9, which makes a minute with the
    /// default `answer_wait_max`.
    pub resends_max: usize,
    /// Bytes of memory above which the write buffer goes to a temporary file. Default 16 MiB; at most an
    /// eighth of a transaction's share.
    pub spill_bytes: usize,
    /// Row locks above which announced rows are locked by spans. Default 100,000; at most a quarter of a
    /// transaction's share.
    pub escalate_locks: usize,
}

impl Staging {
    /// Point reads after which a transaction reads ahead: it is on its way to being large.
    pub(crate) fn read_ahead_after(&self) -> usize {
        self.rows_min / 16
    }

    /// Requests to other nodes for single rows, after which a statement is taken to be a loop over many.
    pub(crate) fn scattered_after(&self) -> usize {
        self.rows_min / 128
    }

    /// Pieces resolved at once. Fewer than may be staged at once: whoever writes beside it waits behind each of
    /// them, and nobody waits for the last one.
    pub(crate) fn resolves(&self) -> usize {
        (self.parallel / 2).max(1)
    }
}

impl Default for Staging {
    fn default() -> Staging {
        Staging {
            bytes_min: 1 << 20,
            rows_min: 4_096,
            piece_bytes: 256 << 10,
            piece_rows: 1_024,
            parallel: 8,
            resends_max: 9,
            spill_bytes: 16 << 20,
            escalate_locks: 100_000,
        }
    }
}

/// Settings of a [`crate::Coordinator`]. Times are this node's.
#[derive(Clone, Debug)]
pub struct Config {
    /// Distance from the sending of a commit's pieces to their deadline: how long a prepare may be under
    /// way before shards may forget that it could come (R11.2, R20). Default 10 s.
    pub deadline: Duration,
    /// The uncertainty window of a reader is at least this wide (R5): the widest clock interval of any node.
    /// The node's own clock error counts as well. Default 0: the only node.
    pub uncertainty: Duration,
    /// How often one request is sent before the shard counts as not reachable. Default 30: with the back-off
    /// below about 5 s, which spans an election.
    pub attempts_max: u32,
    /// First pause between two attempts; doubles each time. Default 1 ms.
    pub backoff_min: Duration,
    /// Longest pause between two attempts. Default 250 ms.
    pub backoff_max: Duration,
    /// A commit gives up a request that has no answer after this (R19). Below `deadline`. Default 6 s.
    pub answer_wait_max: Duration,
    /// Commits of several pieces that may be unfinished at once, the part after the client's answer included;
    /// the next one waits before its prepares leave. Default 16,384.
    pub unfinished_max: usize,
    /// How long an aborted commit waits for its prepares to be gone before it answers, so that a retry does
    /// not run into them. Default 300 ms.
    pub abort_settle_max: Duration,
    /// Recoveries that may run at once; more suspects are dropped, and named again by whoever waits. Default
    /// 256.
    pub recoveries_max: usize,
    /// Attempts of the layer's own transactions (counters). Default 100.
    pub own_attempts_max: u32,
    /// Pause between two heartbeats of a commit that is not over (R26). Default 400 ms: before its prepares
    /// are suspected, and several within `alive_for` of the shards.
    pub heartbeat: Duration,
    /// Large transactions.
    pub staging: Staging,
    /// What transactions hold in memory until they end counts here: writes, what was read, locks.
    pub memory: Arc<Budget>,
    /// Where large transactions keep their writes. Default none: in memory.
    pub temp: Option<Arc<TempSpace>>,
    /// Large transactions are staged where every node of the cluster knows how. Default: it does.
    pub version: Arc<ClusterVersion>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            deadline: Duration::from_secs(10),
            uncertainty: Duration::ZERO,
            attempts_max: 30,
            backoff_min: Duration::from_millis(1),
            backoff_max: Duration::from_millis(250),
            answer_wait_max: Duration::from_secs(6),
            unfinished_max: 16_384,
            abort_settle_max: Duration::from_millis(300),
            recoveries_max: 256,
            own_attempts_max: 100,
            heartbeat: Duration::from_millis(400),
            staging: Staging::default(),
            memory: Budget::new(usize::MAX, usize::MAX),
            temp: None,
            version: Arc::default(),
        }
    }
}

impl Config {
    /// Refuses settings that cannot work, and says why.
    pub fn validate(&self) -> Result<(), String> {
        if self.answer_wait_max >= self.deadline {
            return Err(format!(
                "answer_wait_max {:?} must be below deadline {:?}",
                self.answer_wait_max, self.deadline
            ));
        }
        if self.attempts_max == 0 || self.own_attempts_max == 0 {
            return Err("attempts_max and own_attempts_max must be at least 1".to_string());
        }
        let s = &self.staging;
        if s.piece_rows == 0 || s.parallel == 0 || s.piece_bytes > crate::commit::PIECE_BYTES_MAX {
            return Err("staged pieces need at least one row and must fit a log entry".to_string());
        }
        if self.unfinished_max == 0 || self.recoveries_max == 0 {
            return Err("unfinished_max and recoveries_max must be at least 1".to_string());
        }
        if self.backoff_min > self.backoff_max {
            return Err(format!(
                "backoff_min {:?} is above backoff_max {:?}",
                self.backoff_min, self.backoff_max
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_hold_and_nonsense_is_refused() {
        Config::default().validate().unwrap();
        let late = Config { answer_wait_max: Duration::from_secs(10), ..Config::default() };
        assert!(late.validate().unwrap_err().contains("deadline"));
        assert!(Config { recoveries_max: 0, ..Config::default() }.validate().is_err());
    }
}
