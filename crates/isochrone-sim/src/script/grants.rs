//! Reads at a follower under grants (GR1 to GR7), and what they save.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_consensus::RaftMessageType::MsgAppend;
use isochrone_kv::{Error, KvStore, Lock, TxnOptions};
use isochrone_node::Node;

use super::calls::Action::{Hold, Pass};
use super::hubs::{is_call, observed};
use super::{Stage, account_key, bytes};
use crate::progress::STALL_MAX;
use crate::time::sleep;

const LEADER: NodeId = NodeId(1);
const HOLDER: NodeId = NodeId(3);
const MS: Duration = Duration::from_millis(1);
/// The tag of the call that revokes a lease.
const RETURN_LEASE: u8 = 31;
/// A write that takes longer has waited for a holder.
const WRITE_TIME_MAX: Duration = Duration::from_millis(100);

fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, true, [0; 3])?;
    stage.place(&[(Vec::new(), LEADER), (account_key(0), LEADER)])?;
    Ok(stage)
}

/// Reads a row with an uncertainty window, as a statement of one key does.
async fn read(node: &Node, account: u64) -> Result<Option<isochrone_base::Bytes>, Error> {
    node.store.begin(TxnOptions::default()).get(&account_key(account), Lock::None).await
}

impl Stage {
    fn hops(&self, node: NodeId) -> u64 {
        self.node(node).map_or(0, |node| node.cluster.router.hops())
    }

    /// Reads for long enough to earn a lease, and on until one has just been renewed. False: there was none.
    fn earn_a_lease(&mut self) -> Result<bool, String> {
        let reads = self.spawn(HOLDER, |node| async move {
            let mut was_remote = false;
            for count in 0..200 {
                let hops = node.cluster.router.hops();
                read(&node, 1).await?;
                let is_remote = node.cluster.router.hops() > hops;
                if count > 120 && was_remote && !is_remote {
                    return Ok(true);
                }
                was_remote = is_remote;
                sleep(10 * MS).await;
            }
            Ok(false)
        });
        self.succeeds("the reads", reads)
    }

    fn hold_a_lease(&mut self) -> Result<(), String> {
        self.earn_a_lease()?.then_some(()).ok_or("GR4: an unwritten table gets no lease".into())
    }

    fn write_within(&mut self, time_max: Duration, id: &str, value: i64) -> Result<(), String> {
        let began = self.now();
        self.commit_at(LEADER, value)?;
        match self.now().saturating_sub(began) {
            took if took > time_max => Err(format!("{id}: a write took {took:?}")),
            _ => Ok(()),
        }
    }

    /// The holder gets no entries during a write, and reads right after it.
    fn write_past_the_holder(&mut self, time_max: Duration, value: i64) -> Result<(), String> {
        let shard = self.shard_of(&account_key(0))?;
        self.filter().withhold(shard, |route| matches!(route, (_, HOLDER, MsgAppend)));
        self.write_within(time_max, "SIM91", value)?;
        let row = self.succeeds("a read", self.spawn(HOLDER, |node| async move { read(&node, 0).await }))?;
        self.filter().open();
        (row == Some(bytes(value))).then_some(()).ok_or(format!("CH6: a later read misses {value}"))
    }
}

/// A write revokes a lease, again and again.
pub fn write_under_a_lease(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    (1..=3).try_for_each(|value| {
        stage.hold_a_lease()?;
        stage.write_past_the_holder(WRITE_TIME_MAX, value)
    })
}

/// A holder goes on reading, but gets no revocation. Only the first write waits for it.
pub fn deaf_holder(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.intercept_payloads(|_, _, payload| if is_call(payload, RETURN_LEASE) { Hold } else { Pass });
    stage.hold_a_lease()?;
    stage.write_past_the_holder(400 * MS, 1)?;
    stage.earn_a_lease()?;
    stage.write_past_the_holder(WRITE_TIME_MAX, 2)?;
    stage.release_calls();
    stage.wait(30_000 * MS)?;
    stage.hold_a_lease()
}

/// A node that holds a lease and the other nodes' promises dies in silence, or is cut off.
pub fn failed_holder(seed: u64, dies: bool) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.spawn(HOLDER, |node| async move { while read_a_snapshot(&node, 2).await.is_ok() {} });
    stage.wait(2_000 * MS)?;
    let hops = stage.hops(HOLDER);
    stage.wait(100 * MS)?;
    if stage.hops(HOLDER) > hops + 2 {
        return Err("GR4: an unwritten table gets no lease".into());
    }
    match dies {
        true => stage.kill(HOLDER),
        false => stage.cut_off(HOLDER, true),
    }
    stage.write_within(STALL_MAX, "SIM90", 1)?;
    (2..10).try_for_each(|value| {
        stage.wait(1_100 * MS)?;
        stage.write_within(WRITE_TIME_MAX, "SIM91", value)
    })
}

/// Reads an account several times in one snapshot, and pauses.
async fn read_a_snapshot(node: &Node, reads: u64) -> Result<(), Error> {
    let mut txn = observed(node).await;
    for _ in 0..reads {
        txn.get(&account_key(1), Lock::None).await?;
    }
    sleep(MS).await;
    Ok(())
}

/// What a transaction at a follower costs, in the mean.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// Its requests to the leader.
    pub hops: f64,
    /// All messages of the cluster, beyond those without the reader.
    pub messages: f64,
}

/// Snapshots of ten reads on three nodes. `is_busy`: another row of the table is written all the time.
pub fn snapshots_at_a_follower(seed: u64, is_busy: bool) -> Result<Cost, String> {
    const PERIOD: Duration = Duration::from_secs(3);
    let mut stage = open(seed)?;
    let write = |node: Arc<Node>| async move {
        loop {
            let mut txn = node.store.begin(TxnOptions::default());
            txn.put(account_key(0), Some(bytes(0))).expect("it may write");
            txn.commit().await.expect("nothing is in its way");
        }
    };
    let _writer = is_busy.then(|| stage.spawn::<(), _>(LEADER, write));
    let mut period = |reads: bool| {
        let (traffic, hops) = (stage.world.net.traffic(), stage.hops(HOLDER));
        let reader = stage.spawn(HOLDER, |node| async move {
            let (end_ns, mut done) = (node.clock.monotonic_ns() + PERIOD.as_nanos() as u64, 0);
            while reads && node.clock.monotonic_ns() < end_ns {
                read_a_snapshot(&node, 10).await?;
                done += 1;
            }
            Ok(f64::from(done))
        });
        stage.wait(PERIOD)?;
        let (traffic, hops) = (stage.world.net.traffic() - traffic, stage.hops(HOLDER) - hops);
        Ok::<_, String>((stage.succeeds("the reader", reader)?, traffic as f64, hops as f64))
    };
    let ((_, idle, _), _warm_up, (done, traffic, hops)) = (period(false)?, period(true)?, period(true)?);
    Ok(Cost { hops: hops / done, messages: (traffic - idle) / done })
}
