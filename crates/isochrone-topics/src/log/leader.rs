//! The broker that a partition's clients are sent to, and its leader epoch (TP6).

use isochrone_base::bank;
use isochrone_base::codec::Reader;

use crate::stored::{Decoded, Stored};

/// A new epoch is at least the seconds since this moment, the start of 2026. So a topic that is restored or
/// created again begins above the epochs that clients remember under its name.
const EPOCHS_FROM_MS: i64 = 1_767_225_600_000;
/// It stands before a stored leader. A state without one begins with its start offset, which is not negative.
const MARK: i64 = -1;

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leader {
    /// 0 until the first append or the first question for the leader at cluster version 4.
    pub epoch: i32,
    /// The id of its node, or 0 for none.
    pub broker: u32,
}

impl Leader {
    /// Which of the live brokers should serve a partition whose shard this node leads. If the node has no
    /// Kafka port, another one forwards.
    pub(crate) fn best_broker(self, node: u32, live: &[u32]) -> Option<u32> {
        [node, self.broker].into_iter().find(|broker| live.contains(broker)).or(live.first().copied())
    }

    /// The leader once this broker serves the partition.
    pub(super) fn succeeded_by(self, broker: u32, now_ms: i64) -> Leader {
        if broker == self.broker || self.epoch > 0 && bank::has("leader-epoch-stays") {
            return Leader { broker, ..self };
        }
        self.next(broker, now_ms)
    }

    pub(super) fn next(self, broker: u32, now_ms: i64) -> Leader {
        let by_clock = i32::try_from((now_ms - EPOCHS_FROM_MS) / 1_000).unwrap_or(0);
        Leader { epoch: self.epoch.saturating_add(1).max(by_clock), broker }
    }
}

/// Epoch 0 takes no bytes, which gives the state the form of cluster version 3.
impl Stored for Leader {
    fn put(&self, out: &mut Vec<u8>) {
        if self.epoch > 0 {
            (MARK, (self.epoch, self.broker)).put(out);
        }
    }

    fn take(r: &mut Reader) -> Decoded<Leader> {
        if i64::take(&mut r.clone())? != MARK {
            return Ok(Leader::default());
        }
        let (_, (epoch, broker)): (i64, _) = Stored::take(r)?;
        Ok(Leader { epoch, broker })
    }
}
