//! Which transactions have a coordinator that is at work (R26): their anchors' leaseholder remembers it for a while.
//!
//! Memory only: a heartbeat that is forgotten (a new leaseholder, a full table) costs a long transaction an abort, never
//! safety.

use std::sync::{Mutex, MutexGuard};

use isochrone_base::TxnId;
use rustc_hash::FxHashMap;

/// Transactions that one node remembers; those that are over make room first, then the next one is not remembered.
const HEARTBEATS_MAX: usize = 65_536;

/// See the module.
#[derive(Default)]
pub(crate) struct Heartbeats(Mutex<FxHashMap<TxnId, u64>>);

impl Heartbeats {
    fn lock(&self) -> MutexGuard<'_, FxHashMap<TxnId, u64>> {
        self.0.lock().expect("nothing panics while heartbeats are looked at")
    }

    /// Its coordinator was heard from. It counts as alive until `until_ns` of the monotonic clock.
    pub(crate) fn hear(&self, txn: TxnId, now_ns: u64, until_ns: u64) {
        let mut all = self.lock();
        if all.len() >= HEARTBEATS_MAX && !all.contains_key(&txn) {
            all.retain(|_, until| *until > now_ns);
            if all.len() >= HEARTBEATS_MAX {
                return;
            }
        }
        all.insert(txn, until_ns);
    }

    /// Was it heard from lately?
    pub(crate) fn is_alive(&self, txn: TxnId, now_ns: u64) -> bool {
        let mut all = self.lock();
        match all.get(&txn) {
            Some(until) if *until > now_ns => true,
            Some(_) => {
                all.remove(&txn);
                false
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_lasts_for_its_time_and_the_table_is_bounded() {
        let all = Heartbeats::default();
        all.hear(TxnId(1), 10, 20);
        assert!(all.is_alive(TxnId(1), 19) && !all.is_alive(TxnId(2), 19));
        assert!(!all.is_alive(TxnId(1), 20) && all.lock().is_empty());
        for n in 0..HEARTBEATS_MAX as u128 {
            all.hear(TxnId(n), 10, 20);
        }
        all.hear(TxnId(u128::MAX), 19, 30);
        assert!(!all.is_alive(TxnId(u128::MAX), 19));
        all.hear(TxnId(u128::MAX), 20, 30);
        assert!(all.is_alive(TxnId(u128::MAX), 21) && all.lock().len() == 1);
    }
}
