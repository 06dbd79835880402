//! Clients at every node take a few advisory locks. A holder may commit from its grant until its release, or
//! the end of its lease. These spans of timestamps never overlap for modes that exclude each other (ADL1,
//! ADL9), and in the end every lock is free (ADL4).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{NodeId, Timestamp};
use isochrone_env::SplitMix64;
use isochrone_kv::KvStore;
use isochrone_types::{Datum, SqlState};

use super::sql::{Client, heard, insist};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, over, pause, rest, sequence};
use crate::time::sleep;
use crate::world::{Found, World};

const LOCKS: usize = 4;
/// The latest spans of a lock that are kept.
const SPANS_MAX: usize = 256;
/// A few holders keep their lock for up to this, so that it meets changes of the managers.
const HOLD_MS_MAX: u64 = 4_000;

/// By grant and node: the end, and whether the lock is shared.
type Spans = BTreeMap<(Timestamp, NodeId), (Timestamp, bool)>;

/// What the clients were told.
#[derive(Default)]
pub(crate) struct Book {
    spans: [Mutex<Spans>; LOCKS],
    counts: Mutex<Counts>,
}

impl Book {
    pub(crate) fn counts(&self) -> Counts {
        *lock(&self.counts)
    }

    fn note(
        &self,
        number: usize,
        grant: (Timestamp, NodeId),
        end: Timestamp,
        is_shared: bool,
    ) -> Result<(), Found> {
        let spans = &mut *lock(&self.spans[number]);
        spans.remove(&grant);
        for (&(from, node), &(to, shares)) in &*spans {
            if from.max(grant.0) <= to.min(end) && !(shares && is_shared) {
                let (began, other) = grant;
                let both = format!("node {node} from {from} to {to}, and node {other} from {began} to {end}");
                return Err(Found::new("ADL1", format!("lock {number} is held at {both}")));
            }
        }
        spans.insert(grant, (end, is_shared));
        if spans.len() > SPANS_MAX {
            spans.pop_first();
        }
        Ok(())
    }
}

/// Runs a statement. `None`: it failed in a way that faults explain. False: so was its result.
async fn attempt(world: &World, session: &mut Client, sql: &str) -> Result<Option<bool>, Found> {
    let rows = session.run(sql, &[]).await;
    world.op();
    match rows {
        Ok(rows) => Ok(Some(!matches!(rows[0][0], Datum::Bool(false)))),
        Err(error) if error.sqlstate != SqlState::ADMIN_SHUTDOWN && heard(&error)? == Heard::Down => {
            gone().await
        }
        Err(_) => Ok(None),
    }
}

/// Takes and releases locks in one session, until a statement fails.
async fn session(world: &World, node: &Gateway, random: &SplitMix64) -> Result<(), Found> {
    let mut session = tokio::select! {
        biased;
        session = sequence::connect(node) => session?,
        () = over(world) => return Ok(()),
    };
    let book = &world.books.advisory;
    while goes_on(world) {
        pause(world, random).await;
        let (number, is_shared) = (random.below(LOCKS as u64) as usize, random.below(4) == 0);
        let (tries, mode) = (["", "_try"][random.below(2) as usize], if is_shared { "_shared" } else { "" });
        match attempt(world, &mut session, &format!("SELECT pg{tries}_advisory_lock{mode}({number})")).await?
        {
            Some(true) => {}
            Some(false) => continue,
            None => break,
        }
        let (grant, lease) = ((node.store.now(), node.id), node.store.schema_lease());
        // This fails if the lock is of an earlier lease (ADL3).
        if attempt(world, &mut session, "SELECT true").await?.is_none() {
            break;
        }
        world.note("advisory lock", &[node.id.0.into(), number as u64, is_shared.into()]);
        // The locks of a single node end with its process.
        book.note(number, grant, if lease == Timestamp::MAX { grant.0 } else { lease }, is_shared)?;
        lock(&book.counts).committed += 1;
        let hold_ms_max = if random.below(30) == 0 { HOLD_MS_MAX } else { 20 };
        rest(world, Duration::from_millis(random.below(hold_ms_max))).await;
        book.note(number, grant, lease.min(node.store.now()), is_shared)?;
        if attempt(world, &mut session, "SELECT pg_advisory_unlock_all()").await?.is_none() {
            break;
        }
    }
    Ok(())
}

/// Works until the node goes down or the load ends.
pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64, id: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("advisory {}.{life}.{id}", node.id));
    // A single node that restarts with its clock set back may issue timestamps again that it never stored.
    if id == 0 && node.store.schema_lease() == Timestamp::MAX {
        world.books.advisory.spans.iter().for_each(|spans| lock(spans).clear());
    }
    let _repair = tokio::task::JoinSet::from_iter((id == 0).then(|| node.database.advisory().repair()));
    while goes_on(&world) {
        session(&world, &node, &random).await?;
        sleep(RETRY).await;
    }
    Ok(())
}

/// SIM8 and the end: every lock can be taken at this node.
pub(crate) async fn take_all(node: &Arc<Gateway>) -> Result<(), Found> {
    insist(node, "SELECT pg_advisory_xact_lock(n - 1) FROM generate_series(1, $1) n", &[LOCKS as i64]).await
}
