//! Limits on unauthenticated connections, for every port of a node.
//!
//! Both count by source: an IPv4 address, or the /64 of an IPv6 address. A source that floods or guesses slows down itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

/// No connection is evicted before it is this old, so that a burst of honest clients only waits.
const EVICTION_AGE_MIN: Duration = Duration::from_millis(250);
/// Wrong passwords of one source before it has to wait.
const FREE_FAILURES: u32 = 10;
/// From then on it has one attempt in this time.
const FAILURE_COST: Duration = Duration::from_secs(1);
/// Sources with recent failures that are told apart. Further ones share one allowance.
const SOURCES_MAX: usize = 4_096;

#[expect(clippy::disallowed_methods, reason = "only real sockets come here")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

/// The connections of one port before their login. When it is full, the source with the most loses its oldest.
pub struct Admission {
    max: usize,
    pending: Mutex<Pending>,
    left: Notify,
}

#[derive(Default)]
struct Pending {
    last: u64,
    by_source: BTreeMap<IpAddr, BTreeMap<u64, (Instant, oneshot::Sender<()>)>>,
}

/// A place in an [`Admission`], until it is dropped.
pub struct Ticket {
    admission: Arc<Admission>,
    source: IpAddr,
    number: u64,
    evicted: oneshot::Receiver<()>,
}

impl Admission {
    /// For at most `max` connections, at least 1.
    pub fn new(max: usize) -> Arc<Admission> {
        Arc::new(Admission { max, pending: Mutex::default(), left: Notify::new() })
    }

    /// Makes room for a connection, within 250 ms.
    pub async fn enter(self: &Arc<Admission>, address: IpAddr) -> Ticket {
        loop {
            match self.try_enter(source(address)) {
                Ok(ticket) => return ticket,
                Err(until) => _ = timeout_at(until, self.left.notified()).await,
            }
        }
    }

    fn try_enter(self: &Arc<Admission>, source: IpAddr) -> Result<Ticket, Instant> {
        let Pending { last, by_source } = &mut *lock(&self.pending);
        by_source.retain(|_, of| !of.is_empty());
        if by_source.values().map(BTreeMap::len).sum::<usize>() >= self.max
            && let Some(most) =
                by_source.values_mut().max_by_key(|of| (of.len(), of.keys().next().map(|n| !n)))
            && let Some(oldest) = most.first_entry()
        {
            if oldest.get().0 > now() {
                return Err(oldest.get().0);
            }
            oldest.remove();
        }
        *last += 1;
        let (evict, evicted) = oneshot::channel();
        by_source.entry(source).or_default().insert(*last, (now() + EVICTION_AGE_MIN, evict));
        Ok(Ticket { admission: self.clone(), source, number: *last, evicted })
    }
}

impl Ticket {
    /// Resolves, with the reason, when the connection has to be closed.
    pub async fn evicted(&mut self) -> &'static str {
        if !self.evicted.is_terminated() {
            let _dropped = (&mut self.evicted).await;
        }
        "too many connections have not logged in"
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(of) = lock(&self.admission.pending).by_source.get_mut(&self.source) {
            of.remove(&self.number);
        }
        self.admission.left.notify_one();
    }
}

/// Slows down guessing: a leaky bucket of failures for each source.
#[derive(Default)]
pub struct Throttle(Mutex<BTreeMap<Option<IpAddr>, Instant>>);

impl Throttle {
    /// Runs `check` when this source may try again; `None` is a failure. The wait comes first, so neither hanging up early nor
    /// many connections at once tell more.
    pub async fn attempt<T>(&self, address: IpAddr, check: impl Future<Output = Option<T>>) -> Option<T> {
        let key = loop {
            match self.charge(source(address)) {
                Ok(key) => break key,
                Err(until) => sleep_until(until).await,
            }
        };
        let proved = check.await?;
        lock(&self.0).entry(key).and_modify(|empty_at| *empty_at -= FAILURE_COST);
        Some(proved)
    }

    fn charge(&self, source: IpAddr) -> Result<Option<IpAddr>, Instant> {
        let (mut buckets, now) = (lock(&self.0), now());
        buckets.retain(|_, empty_at| *empty_at > now);
        let key = Some(source).filter(|s| buckets.len() < SOURCES_MAX || buckets.contains_key(&Some(*s)));
        let (empty_at, free) = (buckets.entry(key).or_insert(now), FAILURE_COST * (FREE_FAILURES - 1));
        if *empty_at > now + free {
            return Err(*empty_at - free);
        }
        *empty_at += FAILURE_COST;
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_evicts_its_own_connections() {
        let admission = Admission::new(8);
        let mut neighbour = admission.enter([192, 0, 2, 1].into()).await;
        let mut flood = Vec::new();
        for n in 0..10_000 {
            flood.push(admission.enter([0x2001, 0xdb8, 0, 0, 0, 0, 0, n].into()).await);
        }
        let stays = |t: &mut Ticket| t.evicted.try_recv() == Err(oneshot::error::TryRecvError::Empty);
        assert!(stays(&mut neighbour));
        assert_eq!(flood.iter_mut().position(stays), Some(10_000 - 7));
    }

    #[tokio::test(start_paused = true)]
    async fn guessing_is_slow_for_its_source_only() {
        let (throttle, began) = (Throttle::default(), now());
        for _ in 0..FREE_FAILURES + 20 {
            throttle.attempt([192, 0, 2, 1].into(), async { None::<()> }).await;
            throttle.attempt([192, 0, 2, 2].into(), async { Some(()) }).await.unwrap();
            throttle.attempt([192, 0, 2, 2].into(), async { Some(()) }).await.unwrap();
        }
        assert_eq!((now() - began).as_secs(), 20);
    }
}
