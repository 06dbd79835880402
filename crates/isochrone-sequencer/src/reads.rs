//! A gateway's reads: all that wait share one confirmation by the leader, and then the rows here (SEQ5).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, bank};
use isochrone_kv::sequence::{Rows, head};
use tokio::sync::{Notify, oneshot};

use crate::calls::{Call, Reply};
use crate::machine::Failure;
use crate::sequence::Sequence;

/// Readers that wait at a gateway; one more is refused.
const WAITING_MAX: usize = 65_536;
/// How long a replica may take to reach a head. One that takes longer is cut off, or far behind.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);
/// Longest wait for one confirmation. Another node may lead by then.
const CONFIRM_WAIT_MAX: Duration = Duration::from_secs(1);

/// How new rows must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// They hold all that was committed before.
    Linearizable,
    /// No other node is asked. They hold all that this node has answered, unless its replica is far behind.
    Local,
    /// The same, after a short wait for an entry behind this head.
    After(u64),
}

/// The rows here; `None`: the leader has to be asked.
type Found = Option<Arc<dyn Rows>>;

/// The local replica lags. Readers wait for it again once a round finds that it has `head` before `deadline`.
/// A later round sets both anew, so rare reads go to the leader until one finds the replica level.
#[derive(Default)]
struct Lag {
    head: u64,
    deadline: Duration,
}

#[derive(Default)]
pub(crate) struct Reads {
    waiting: std::sync::Mutex<Vec<oneshot::Sender<Found>>>,
    arrived: Notify,
}

impl Sequence {
    /// The rows of this node's replica. `None`: there is none that is new enough, and [`Sequence::query`] is.
    pub async fn rows(&self, consistency: Consistency) -> Result<Found, Failure> {
        self.check_version()?;
        if consistency != Consistency::Linearizable {
            return Ok(self.rows_from(self.head_for(consistency)).await.or_else(|| self.rows_here()));
        }
        let (reply, rows) = oneshot::channel();
        {
            let mut waiting = lock(&self.reads.waiting);
            if waiting.len() >= WAITING_MAX {
                return Err(Failure::Overloaded);
            }
            waiting.push(reply);
        }
        self.reads.arrived.notify_one();
        self.in_time(rows).await?.map_err(|_| Failure::Timeout)
    }

    /// Has the leader answer a query, after [`Sequence::rows`] has found none. Returns the head of its rows too.
    pub async fn query(&self, query: Bytes, consistency: Consistency) -> Result<(u64, Bytes), Failure> {
        let seen = self.seen.load(Ordering::Acquire);
        let call = Call::Query(self.head_for(consistency), query).encode();
        let answered = async {
            loop {
                match self.attempt(call.clone(), crate::WAIT_MAX).await {
                    Some(Reply::Done(head, mut answers)) if head >= seen => {
                        self.note_head(head);
                        return (head, answers.pop().unwrap_or_default());
                    }
                    _ => {}
                }
            }
        };
        self.in_time(answered).await
    }

    /// Waits until the replica here has an entry behind this one, or is gone.
    pub async fn entry_after(&self, number: u64) {
        loop {
            let changed = self.signal.notified();
            if !self.rows_here().is_some_and(|rows| head(&*rows).is_ok_and(|head| head <= number)) {
                return;
            }
            changed.await;
        }
    }

    fn head_for(&self, consistency: Consistency) -> u64 {
        let wanted = if let Consistency::After(head) = consistency { head + 1 } else { 0 };
        self.seen.load(Ordering::Acquire).max(wanted)
    }

    /// The rows here, if their head reaches `number` soon.
    pub(crate) async fn rows_from(&self, number: u64) -> Found {
        let mut timeout = None;
        loop {
            let changed = self.signal.notified();
            let rows = self.rows_here()?;
            if head(&*rows).ok()? >= number {
                return Some(rows);
            }
            drop(rows);
            tokio::select! {
                biased;
                () = changed => {}
                () = timeout.get_or_insert_with(|| self.env.timer.sleep(CATCH_UP_WAIT)) => return None,
            }
        }
    }

    /// Returns the local rows once they reach the confirmed head. After a timeout, later rounds do not wait
    /// until the replica has caught up.
    async fn confirmed_rows(&self, confirmed: u64, lag: &mut Option<Lag>) -> Found {
        if let Some(lag) = lag.as_mut().filter(|_| !bank::has("lagging-replica-is-awaited")) {
            if lag.deadline < self.now() {
                *lag = Lag { head: confirmed, deadline: self.now() + CATCH_UP_WAIT };
            }
            if head(&*self.rows_here()?).ok()? < lag.head {
                return None;
            }
        }
        let rows = self.rows_from(if bank::has("read-before-its-head") { 0 } else { confirmed }).await;
        *lag = rows.is_none().then(Lag::default);
        rows
    }

    pub(crate) async fn confirm_reads(&self) {
        let (mut round, mut lag) = (Vec::new(), None);
        loop {
            // Readers that a failed round leaves go with the next one.
            round.retain(|reader: &oneshot::Sender<Found>| !reader.is_closed());
            if round.is_empty() {
                self.reads.arrived.notified().await;
            }
            round.append(&mut lock(&self.reads.waiting));
            if !round.is_empty()
                && let Some(Reply::Done(head, _)) =
                    self.attempt(Call::Confirm.encode(), CONFIRM_WAIT_MAX).await
            {
                self.note_head(head);
                let rows = self.confirmed_rows(head, &mut lag).await;
                round.drain(..).for_each(|reader| drop(reader.send(rows.clone())));
            }
        }
    }
}
