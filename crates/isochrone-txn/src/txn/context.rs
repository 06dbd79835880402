//! What all parts of a transaction use: its id, its options and its way to the shards.

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::row::ColumnSet;
use isochrone_base::{Timestamp, TxnId, bank, version};
use isochrone_kv::{Error, Isolation, StatementSnapshot, TxnOptions};
use isochrone_shard::api::{self, BoxFuture, ReadAs, ReadSpan};

use crate::coordinator::{Coordinator, not_committed};
use crate::spill::STEP_ENTRIES;

/// About how many bytes of rows one page of a scan carries.
pub(super) const SCAN_BYTES_MAX: usize = 1 << 20;
/// How often one read may move its timestamp before the transaction gives up with [`Error::Serialization`].
pub(super) const MOVES_MAX: u32 = 100;

pub(super) struct Context {
    pub coordinator: Arc<Coordinator>,
    pub id: TxnId,
    pub options: TxnOptions,
}

impl Context {
    /// Has the cluster reached this version?
    pub fn has(&self, version: u32) -> bool {
        self.coordinator.config.version.has(version)
    }

    pub fn is_serializable(&self) -> bool {
        self.options.isolation == Isolation::Serializable
    }

    pub fn above_read_committed(&self) -> bool {
        self.options.isolation != Isolation::ReadCommitted
    }

    pub fn who(&self, ts: Timestamp, uncertain_to: Timestamp) -> ReadAs {
        ReadAs { uncertain_to: uncertain_to.max(ts), ..ReadAs::exactly(self.id, ts) }
    }

    /// The columns to ask the shards for, when these are wanted.
    pub fn columns(&self, wanted: ColumnSet) -> ColumnSet {
        if self.has(version::LARGE_COLUMNS) { wanted } else { ColumnSet::ALL }
    }

    pub fn new_account(&self) -> Account {
        match &self.options.memory {
            Some(gauge) => self.coordinator.config.memory.account_in(gauge),
            None => self.coordinator.config.memory.account(),
        }
    }

    /// A snapshot of the present, and the end of its uncertainty window.
    pub fn present(&self) -> (Timestamp, Timestamp) {
        let clock = &self.coordinator.clock;
        let behind_us = clock.behind_max_us();
        // R25: the clock was told of every commit this node acknowledged, so now is above them.
        let now = clock.now();
        let (ts, uncertain_to) = match self.options.external {
            // R24: above everything that was acknowledged to external transactions.
            Some(_) => {
                let latest = now.max(clock.latest());
                (latest, latest)
            }
            None => (now, self.coordinator.uncertain_to(now)),
        };
        (ts, uncertain_to.plus_micros(behind_us))
    }

    /// A snapshot of the present without a window (OB1), if all nodes answer.
    pub async fn observed_present(&self) -> Option<StatementSnapshot> {
        let (now, observation) = (self.present().0, self.coordinator.client.observe().await);
        let read_ts = observation.snapshot.max(now);
        let snapshot = StatementSnapshot { read_ts, uncertain_to: read_ts, observed: observation.at };
        observation.is_complete.then_some(snapshot)
    }

    /// Runs one read above all that was committed before, and gives the timestamp that it ran at.
    ///
    /// A lock passes on before its holder's commit is acknowledged (R23), so that commit may lie beyond the
    /// uncertainty window. Only the last attempt therefore has a window with an end.
    pub async fn at_present<'a, T>(
        &self,
        read: impl Fn(ReadAs) -> BoxFuture<'a, Result<T, api::Error>>,
    ) -> Result<(T, Timestamp), Error> {
        let (mut ts, uncertain_to) = self.present();
        let mut moves = 0;
        loop {
            moves += 1;
            let is_last = moves > MOVES_MAX || bank::has("next-holder-misses-a-pushed-commit");
            let who = self.who(ts, if is_last { uncertain_to } else { Timestamp::MAX });
            match self.coordinator.attempts(|| read(who), || false).await {
                Ok(answer) => return Ok((answer, ts)),
                // Nothing is uncertain at the end of the window, however often the rows change.
                Err(api::Error::Uncertain(at)) if moves <= MOVES_MAX => {
                    ts = at.max(if moves == MOVES_MAX { uncertain_to } else { self.coordinator.clock.now() });
                    self.coordinator.wait_for(ts).await;
                    self.coordinator.clock.update(ts);
                }
                Err(e) => return Err(not_committed(e)),
            }
        }
    }

    /// Validates reads that were spilled (SP2).
    pub async fn validate_in_steps(
        &self,
        reads: impl Iterator<Item = Result<Option<ReadSpan>, Error>>,
        to: Timestamp,
    ) -> Result<(), Error> {
        let mut reads = reads.peekable();
        while reads.peek().is_some() {
            let spans =
                reads.by_ref().take(STEP_ENTRIES).filter_map(Result::transpose).collect::<Result<_, _>>()?;
            self.coordinator.validate(self.id, spans, to).await.map_err(not_committed)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
