//! Decides when a follower reads again, and how far.
//!
//! A commit anywhere in the cluster wakes it. Without commits it falls back behind the clock, to timestamps that
//! quiet shards have closed, so that it wakes none of them.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Timestamp, version};
use isochrone_gateway::commits::CommitWatch;
use isochrone_gateway::database::Database;
use isochrone_jobs::state;
use isochrone_types::Error;

/// Followers read up to multiples of this, so that they ask for the same windows. They stay one behind the
/// clock, where their reads push few commits.
const TICK_US: u64 = 4_000;
/// The tick without commits, and while gateways do not tell each other of theirs.
const SLOW_TICK_US: u64 = 100_000;
/// Quiet shards have closed what is older.
const IDLE_LAG_US: u64 = 2_500_000;
/// How long a follower waits for shards that do not answer, before its consumer hears of it and can try another node.
const PATIENCE_US: u64 = 30_000_000;

/// See the module.
#[derive(Default)]
pub(crate) struct Pace {
    /// How far to read now.
    pub upto: Timestamp,
    /// It has reached the present at least once.
    pub is_live: bool,
    watch: Option<Arc<CommitWatch>>,
    /// By the monotonic clock, in microseconds: the end of the last wait, the last wake by a commit, and the first of
    /// a row of failures.
    rested: u64,
    woken: u64,
    failing: Option<u64>,
}

fn monotonic_us(db: &Database) -> u64 {
    db.env().clock.monotonic_ns() / 1_000
}

async fn sleep(db: &Database, micros: u64) {
    db.timer().sleep(Duration::from_micros(micros)).await;
}

impl Pace {
    /// Takes the result of a read up to [`Pace::upto`]. `None`: it has waited, and the read is to be repeated.
    pub async fn after<T>(
        &mut self,
        db: &Arc<Database>,
        read: Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        let failing = self.failing.take();
        match read {
            Ok(None) => {
                self.wait(db).await;
                self.rested = monotonic_us(db);
            }
            Err(e)
                if state::is_transient(&e)
                    && failing.is_none_or(|since| monotonic_us(db) < since + PATIENCE_US) =>
            {
                self.failing = failing.or(Some(monotonic_us(db)));
                sleep(db, SLOW_TICK_US).await;
            }
            read => return read,
        }
        Ok(None)
    }

    async fn wait(&mut self, db: &Arc<Database>) {
        self.is_live = self.upto > Timestamp::MIN;
        if !db.store().has_version(version::JOURNALS) {
            return self.reach(db, self.upto.next(), SLOW_TICK_US).await;
        }
        if self.watch.is_none() {
            self.reach(db, db.store().now(), TICK_US).await;
            self.watch = Some(CommitWatch::of(db));
            return;
        }
        let since_woken = monotonic_us(db) - self.woken;
        if db.log().newest_commit() > self.upto {
            // A follower of many shards spends at most half of its time on asking them.
            sleep(db, (monotonic_us(db) - self.rested).min(SLOW_TICK_US)).await;
        }
        tokio::select! {
            biased;
            commit = db.log().commit_after(self.upto) => self.reach(db, commit, TICK_US).await,
            () = sleep(db, 2 * SLOW_TICK_US) => {
                let behind = db.store().now().micros().saturating_sub((since_woken / 4).min(IDLE_LAG_US));
                self.upto = self.upto.max(Timestamp::from_micros(behind - behind % SLOW_TICK_US));
            }
        }
    }

    /// Waits for the first tick at which a follower may read this timestamp.
    async fn reach(&mut self, db: &Database, ts: Timestamp, tick: u64) {
        loop {
            let now = db.store().now().micros();
            let upto = Timestamp::from_micros((now - now % tick).saturating_sub(tick));
            if upto >= ts {
                (self.upto, self.woken) = (upto, monotonic_us(db));
                return;
            }
            sleep(db, (tick - now % tick).max(TICK_US / 8)).await;
        }
    }
}
