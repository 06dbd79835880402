//! Blocks that keep aborting each other wait in a queue instead (CQ1 to CQ3).
#![allow(clippy::disallowed_methods, reason = "the time of a paused runtime")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{Key, KeyRange};
use isochrone_env::SplitMix64;
use isochrone_kv::{Error, KvTxn, Lock, Read, ScanOptions, TxnOptions};
use isochrone_txn::Config;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::net::{Node, World, node};

const CLIENT_TIME: Duration = Duration::from_millis(2);

fn row(n: u64) -> Key {
    format!("the-index{n:05}").into()
}

fn begin(node: &Node, interactive: bool) -> Box<dyn KvTxn> {
    node.coordinator.begin(TxnOptions { interactive, ..TxnOptions::default() })
}

async fn read(txn: &mut dyn KvTxn, n: u64, lock: Lock) -> Result<u64, Error> {
    let value = txn.get(&row(n), lock).await?;
    Ok(value.map_or(0, |v| str::from_utf8(&v).unwrap().parse().unwrap()))
}

async fn increment(mut txn: Box<dyn KvTxn>, n: u64) -> Result<(), Error> {
    let old = read(&mut *txn, n, Lock::Exclusive).await?;
    txn.put(row(n), Some((old + 1).to_string().into()))?;
    txn.commit().await.map(drop)
}

/// Each block reads `width` of the rows, and writes one. With a width of 1, that one.
#[derive(Clone, Copy)]
struct Load {
    gateways: u64,
    /// Blocks that can compute at once. With few, those that abort take time from the others.
    cores: usize,
    clients: usize,
    rows: u64,
    width: u64,
    blocks: usize,
}

const ONE_ROW: Load = Load { gateways: 1, cores: 100, clients: 9, rows: 1, width: 1, blocks: 100 };
const RANGES: Load = Load { rows: 20, width: 20, blocks: 300, ..ONE_ROW };
const GATEWAYS: Load = Load { gateways: 3, cores: 1, blocks: 900, ..RANGES };

struct Ran {
    world: Arc<World>,
    node: Node,
    others: Vec<Node>,
    aborted: f64,
    goodput: f64,
}

impl Load {
    async fn block(
        self,
        mut txn: Box<dyn KvTxn>,
        random: &SplitMix64,
        cores: &Semaphore,
    ) -> Result<(), Error> {
        let mut n = random.below(self.rows - self.width + 1);
        if self.width == 1 {
            read(&mut *txn, n, Lock::None).await?;
        } else {
            let options = ScanOptions { reverse: false, rows_max: 1_000 };
            txn.scan(&KeyRange::new(row(n), row(n + self.width)), options).await?;
            n = random.below(self.rows);
        }
        let core = cores.acquire().await;
        sleep(CLIENT_TIME).await;
        drop(core);
        increment(txn, n).await
    }

    async fn run(self, interactive: bool) -> Ran {
        let (world, random, began) = (World::new(&[]), SplitMix64::new(1), Instant::now());
        let mut nodes = Vec::from_iter((1..=self.gateways).map(|id| node(&world, id, Config::default())));
        let cores = Semaphore::new(self.cores);
        let client = async |node| {
            let mut commits = 0;
            for _ in 0..self.blocks {
                match self.block(begin(node, interactive), &random, &cores).await {
                    Ok(()) => commits += 1,
                    Err(e) => assert!(matches!(e, Error::Serialization(_)), "{e}"),
                }
            }
            commits
        };
        let commits: u32 = join_all(nodes.iter().cycle().take(self.clients).map(client)).await.iter().sum();
        let sum: u32 = (0..self.rows).filter_map(|n| world.value(&row(n))?.parse::<u32>().ok()).sum();
        assert_eq!(sum, commits);
        assert!(world.state().locks.is_empty());
        world.assert_clean();
        let aborted = 1.0 - f64::from(commits) / (self.clients * self.blocks) as f64;
        Ran {
            world,
            node: nodes.remove(0),
            others: nodes,
            aborted,
            goodput: f64::from(commits) / began.elapsed().as_secs_f64(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queues_make_aborts_rare() {
    for load in [ONE_ROW, Load { rows: 4, ..ONE_ROW }, RANGES, GATEWAYS] {
        let (without, with) = (load.run(false).await, load.run(true).await);
        assert!(without.aborted > 0.5 && with.aborted < 0.05, "{} and {}", without.aborted, with.aborted);
        assert!(with.goodput > 0.75 * without.goodput, "{} and {}", without.goodput, with.goodput);
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_costs_goodput_is_given_up() {
    let load = Load { clients: 20, rows: 100, width: 6, blocks: 1_000, ..ONE_ROW };
    let (without, with) = (load.run(false).await, load.run(true).await);
    assert!(without.aborted > 0.25, "{}", without.aborted);
    assert!(with.goodput > 0.75 * without.goodput, "{} and {}", without.goodput, with.goodput);
}

#[tokio::test(start_paused = true)]
async fn an_idle_block_delays_one_reader_for_a_moment_and_no_writer() {
    for (load, wait_ms) in [(ONE_ROW, 1_000), (RANGES, 100)] {
        let Ran { node, .. } = load.run(true).await;
        let mut idle = begin(&node, true);
        read(&mut *idle, 0, Lock::None).await.unwrap();
        let began = Instant::now();
        increment(begin(&node, false), 0).await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
        for _ in 0..3 {
            read(&mut *begin(&node, true), 0, Lock::None).await.unwrap();
            assert_eq!(began.elapsed().as_millis(), wait_ms);
        }
        assert!(matches!(increment(idle, 0).await, Err(Error::Serialization(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_queue_outlasts_one_idle_block_but_not_many() {
    let Ran { node, .. } = RANGES.run(true).await;
    let (mut idle, mut waits_ms) = (Vec::new(), Vec::new());
    for _ in 0..11 {
        let (mut txn, began) = (begin(&node, true), Instant::now());
        read(&mut *txn, 0, Lock::None).await.unwrap();
        waits_ms.push(began.elapsed().as_millis());
        idle.push(txn);
    }
    assert_eq!(waits_ms, [0, 100, 100, 100, 100, 100, 100, 100, 100, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_block_delays_another_gateway_only_a_few_times() {
    let Ran { node, others, .. } = GATEWAYS.run(true).await;
    let (mut idle, began) = (begin(&node, true), Instant::now());
    read(&mut *idle, 0, Lock::None).await.unwrap();
    for _ in 0..20 {
        read(&mut *begin(&others[0], true), 0, Lock::None).await.unwrap();
    }
    assert_eq!(began.elapsed().as_millis(), 800);
}

#[tokio::test(start_paused = true)]
async fn a_turn_does_not_move_a_snapshot_past_a_change_of_what_was_read() {
    let Ran { world, node, .. } = ONE_ROW.run(true).await;
    let (mut reader, before) = (begin(&node, true), world.value(&row(0)));
    assert_eq!(read(&mut *reader, 1, Lock::None).await, Ok(0));
    for n in [1, 0] {
        increment(begin(&node, false), n).await.unwrap();
    }
    assert_eq!(Some(read(&mut *reader, 0, Lock::None).await.unwrap().to_string()), before);
    assert_eq!(world.state().locks.len(), 1, "it has its turn");
    reader.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn locks_held_snapshots_and_short_timeouts_keep_a_block_out_of_queues() {
    for load in [ONE_ROW, RANGES] {
        let Ran { node, .. } = load.run(true).await;
        let [mut idle, mut locker, mut cursor, mut hurried, mut plain] = [(); 5].map(|()| begin(&node, true));
        read(&mut *idle, 0, Lock::None).await.unwrap();
        locker.read(&row(0), Read::TryLockRow(Lock::Exclusive)).await.unwrap();
        cursor.hold_snapshot();
        hurried.set_lock_wait_max(CLIENT_TIME);
        let began = Instant::now();
        for txn in [&mut locker, &mut cursor, &mut hurried] {
            read(&mut **txn, 0, Lock::None).await.unwrap();
        }
        assert_eq!(began.elapsed(), CLIENT_TIME);
        read(&mut *plain, 0, Lock::None).await.unwrap();
        assert!(began.elapsed() > 10 * CLIENT_TIME, "the queue is still there");
    }
}
