//! The locks that this gateway keeps for transactions of other gateways.

mod freeze;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::{NodeId, Timestamp, TxnId, task};
use tracing::warn;

use self::freeze::Freeze;
use super::{ANSWER_WAIT, after};
use crate::database::Database;
use crate::locks::TableLocks;
use crate::messages::{Answer, LockStep};

/// A freeze whose end is farther ahead of our clock is refused: a clock is wrong.
const FREEZE_AHEAD_MAX: Duration = Duration::from_secs(60);
/// Freezes of other gateways at once; one more is refused.
const FREEZES_MAX: usize = 100_000;
/// Ended freezes that are remembered for GW5; the oldest are forgotten (their messages are too late by then).
const ENDED_MAX: usize = 1_000;

#[derive(Default)]
struct FreezesState {
    freezes: BTreeMap<TxnId, Freeze>,
    ended: VecDeque<TxnId>,
}

impl FreezesState {
    fn end(&mut self, id: TxnId) -> Option<Freeze> {
        if self.ended.len() >= ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(id);
        self.freezes.remove(&id)
    }
}

/// What other gateways have frozen here.
#[derive(Default)]
pub struct Freezes(Mutex<FreezesState>);

impl Freezes {
    fn lock(&self) -> MutexGuard<'_, FreezesState> {
        // Never held across an await. The lock table is locked after it.
        self.0.lock().expect("no panic while the lock is held")
    }

    /// The other gateway says that its transaction has ended.
    pub(super) fn let_go(&self, table: &TableLocks, id: TxnId) {
        let ended = self.lock().end(id);
        if let Some(mut freeze) = ended {
            freeze.truncate(table, 0);
        }
    }

    /// Ends all freezes, after the catalog was invalidated. Gives the latest end that they had.
    pub(super) fn thaw_all(&self, table: &TableLocks) -> Timestamp {
        let freezes = std::mem::take(&mut self.lock().freezes);
        let last_end = freezes.values().map(|freeze| freeze.until).max().unwrap_or(Timestamp::MIN);
        freezes.into_values().for_each(|mut freeze| freeze.truncate(table, 0));
        last_end
    }

    /// The tables that other gateways have locked here, or wait for, by oid.
    pub fn tables(&self) -> BTreeSet<u32> {
        self.lock().freezes.values().flat_map(|f| &f.locks).map(|r| r.relation.oid).collect()
    }
}

/// What a message asks of a freeze.
pub(super) enum Wanted {
    Step(LockStep),
    Numbers { held: Vec<u32>, more: Vec<u32> },
}

impl Database {
    /// Answers a message that takes, prolongs or releases locks. It may wait a while for a lock.
    pub(super) async fn freeze(
        self: &Arc<Database>,
        from: NodeId,
        id: TxnId,
        wanted: Wanted,
        until: Timestamp,
        wait_ms: u64,
    ) -> Result<Answer, String> {
        let now = self.store().now();
        if until > after(now, FREEZE_AHEAD_MAX) {
            return Err(format!("a freeze until {until} is too far ahead of this node's clock, {now}"));
        }
        let may_begin = match &wanted {
            Wanted::Step(step) => step.held == 0,
            Wanted::Numbers { held, .. } => held.is_empty(),
        };
        {
            let mut state = self.freezes().lock();
            if until <= now || state.ended.contains(&id) {
                return Ok(Answer::Lost);
            }
            if may_begin && !state.freezes.contains_key(&id) {
                if state.freezes.len() >= FREEZES_MAX {
                    return Err("too many transactions lock tables at once".to_string());
                }
                let freeze =
                    Freeze { from, owner: self.locks().next_owner(), until, step: 0, locks: Vec::new() };
                state.freezes.insert(id, freeze);
                drop(task::spawn(end_of_freeze(self.clone(), id)));
            }
        }
        let mut timeout = self.timer().sleep(Duration::from_millis(wait_ms).min(ANSWER_WAIT));
        loop {
            let changed = self.locks().changed();
            let answer = match self.freezes().lock().freezes.get_mut(&id) {
                None => Answer::Lost,
                Some(freeze) => {
                    freeze.until = freeze.until.max(until);
                    match &wanted {
                        Wanted::Step(step) => freeze.apply(self.locks(), step)?,
                        Wanted::Numbers { held, more } => {
                            upgrade::apply_numbers(freeze, self.locks(), self.store().now(), held, more)?
                        }
                    }
                }
            };
            if answer != Answer::Waiting || wait_ms == 0 {
                return Ok(answer);
            }
            tokio::select! {
                biased;
                () = &mut timeout => return Ok(answer),
                () = changed => {}
            }
        }
    }
}

/// GW2: lets go when the end of a freeze is past and nothing was heard.
async fn end_of_freeze(db: Arc<Database>, id: TxnId) {
    loop {
        let now = db.store().now();
        let (left, ended) = {
            let mut state = db.freezes().lock();
            let Some(freeze) = state.freezes.get(&id) else { return };
            if freeze.until >= now {
                (freeze.until.micros().saturating_sub(now.micros()), None)
            } else {
                // In the same step as the look at its end, which is moved by whoever prolongs it (GW5).
                (0, state.end(id))
            }
        };
        if let Some(mut freeze) = ended {
            let (node, tables) = (freeze.from, freeze.locks.len());
            warn!(%node, tables, "a schema change of another node was not ended in time; its tables are free");
            db.catalog().mark_stale();
            return freeze.truncate(db.locks(), 0);
        }
        db.timer().sleep(Duration::from_micros(left + 1_000)).await;
    }
}
