//! Transfers between accounts on several shards, with messages lost, repeated and late, coordinators that die, floors
//! that rise at any moment, and recovery by everybody at once.
//!
//! Checked: T1, T4, T8, T10 and T6 for writes by the model at every step; every full read sees the whole total
//! (T6 for reads); T2 and T3 for every answer a client got; at the end, faults over, T11; the total.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId};
use isochrone_env::SplitMix64;
use isochrone_kv::{Error, Isolation, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_shard::api::{Decision, Recover};
use isochrone_txn::{Config, RecoverInBackground};

use crate::net::{Chaos, Node, World, node};

const ACCOUNTS: u64 = 12;
const START: u64 = 100;

fn account(n: u64) -> Key {
    format!("acct{n:02}").into_bytes()
}

fn amount(v: Option<&Bytes>) -> u64 {
    v.map_or(START, |v| String::from_utf8(v.to_vec()).unwrap().parse().unwrap())
}

fn bytes(n: u64) -> Option<Bytes> {
    Some(Bytes::from(n.to_string()))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Heard {
    Commit(Timestamp),
    Abort,
    Unknown,
}

#[derive(Default)]
struct Log {
    heard: BTreeMap<TxnId, Heard>,
    full_reads: u64,
    deaths: u64,
}

async fn transfer(txn: &mut Box<dyn KvTxn>, r: &SplitMix64, lock: Lock) -> Result<(), Error> {
    txn.begin_statement();
    let (from, to) = (r.below(ACCOUNTS), r.below(ACCOUNTS));
    if from == to {
        return Ok(());
    }
    let a = amount(txn.get(&account(from), lock).await?.as_ref());
    txn.begin_statement();
    let b = amount(txn.get(&account(to), lock).await?.as_ref());
    let n = r.below(20).min(a);
    txn.put(account(from), bytes(a - n))?;
    txn.put(account(to), bytes(b + n))
}

/// Reads everything; the sum must be whole if the transaction commits.
async fn sum(txn: &mut Box<dyn KvTxn>) -> Result<u64, Error> {
    let mut total = ACCOUNTS * START;
    let mut rest = Some(KeyRange::new(*b"acct", *b"accu"));
    while let Some(range) = rest {
        let page = txn.scan(&range, ScanOptions { reverse: false, rows_max: 5 }).await?;
        for (_, v) in &page.rows {
            total = total + amount(Some(v)) - START;
        }
        rest = page.rest;
    }
    Ok(total)
}

async fn client(world: Arc<World>, seed: u64, log: Arc<Mutex<Log>>, end: tokio::time::Instant) {
    let r = SplitMix64::split(seed, "client");
    let mut life = 0;
    'lives: while end.elapsed().is_zero() {
        life += 1;
        let n: Node = node(&world, seed * 1_000 + life, Config::default());
        if r.below(2) == 0 {
            n.net.die_in(r.below(400) as i64);
        }
        let background = RecoverInBackground(n.recoverer.clone());
        while end.elapsed().is_zero() {
            let isolation = match r.below(3) {
                0 => Isolation::ReadCommitted,
                1 => Isolation::RepeatableRead,
                _ => Isolation::Serializable,
            };
            // READ COMMITTED and snapshot isolation keep the total when the rows are locked or read in one snapshot.
            let lock = if isolation == Isolation::ReadCommitted || r.below(2) == 0 {
                Lock::Exclusive
            } else {
                Lock::None
            };
            let options =
                TxnOptions { isolation, lock_wait_max: Duration::from_secs(5), ..TxnOptions::default() };
            let mut txn = n.coordinator.begin(options);
            let id = txn.id();
            let full = r.below(4) == 0 && isolation == Isolation::Serializable;
            let work = async {
                // A full read that also writes is at-candidate; with its own transfer the sum is read before.
                let total = if full { Some(sum(&mut txn).await?) } else { None };
                let transfers = if full && r.below(2) == 0 { 0 } else { r.below(2) + 1 };
                for _ in 0..transfers {
                    transfer(&mut txn, &r, lock).await?;
                }
                Ok::<_, Error>(total)
            };
            let done = tokio::select! {
                biased;
                done = work => done,
                () = n.net.death() => {
                    log.lock().unwrap().deaths += 1;
                    continue 'lives;
                }
            };
            let heard = match done {
                Err(_) => Heard::Abort, // before COMMIT: nothing was sent
                Ok(total) => {
                    let commit = txn.commit();
                    let answer = tokio::select! {
                        biased;
                        answer = commit => Some(answer),
                        () = n.net.death() => None,
                    };
                    if let (Some(Ok(_)), Some(total)) = (&answer, total) {
                        assert_eq!(
                            total,
                            ACCOUNTS * START,
                            "T6: a serializable read saw a part of a transfer"
                        );
                        log.lock().unwrap().full_reads += 1;
                    }
                    match answer {
                        Some(Ok(c)) => Heard::Commit(c),
                        Some(Err(Error::Unknown(_))) | None => Heard::Unknown,
                        Some(Err(Error::Internal(e))) => panic!("{e}"),
                        Some(Err(_)) => Heard::Abort,
                    }
                }
            };
            log.lock().unwrap().heard.insert(id, heard);
            // Suspicion without reason costs aborts, never safety.
            if r.below(10) == 0 {
                let suspect = {
                    let state = world.state();
                    let nth = r.below(state.prepares.len().max(1) as u64) as usize;
                    state.prepares.values().nth(nth).and_then(|(t, p, _)| state.suspect(*t, *p))
                };
                if let Some(suspect) = suspect {
                    background.recover(suspect);
                }
            }
        }
        n.net.die();
    }
}

async fn run(seed: u64, minutes: u64) -> (u64, u64, u64, String) {
    let cuts: [Key; 3] = [account(3), account(6), account(9)];
    let cuts: Vec<&[u8]> = cuts.iter().map(|k| k.as_slice()).collect();
    let world = World::new(&cuts);
    let r = Arc::new(SplitMix64::split(seed, "chaos"));
    *world.chaos.lock().unwrap() = Some(Chaos { random: r.clone() });
    let healthy = node(&world, seed ^ 77, Config::default());
    world.set_recoverer(healthy.recoverer.clone());
    let log = Arc::new(Mutex::new(Log::default()));
    #[expect(clippy::disallowed_methods, reason = "virtual time of a paused runtime")]
    let end = tokio::time::Instant::now() + Duration::from_secs(60 * minutes);
    let clients: Vec<_> =
        (1..=5).map(|i| tokio::spawn(client(world.clone(), seed * 10 + i, log.clone(), end))).collect();
    // Floors rise at any moment and on each shard by itself; splits come; closed timestamps too.
    while end.elapsed().is_zero() {
        tokio::time::sleep(Duration::from_millis(r.below(4_000))).await;
        let mut state = world.state();
        let starts: Vec<Key> = state.cuts.iter().cloned().collect();
        let start = &starts[r.below(starts.len() as u64) as usize];
        let now = healthy.clock.now();
        match r.below(10) {
            0 if starts.len() < 8 => {
                // Both halves inherit floor and closed; no split inside the span of a prepare (section 11).
                let key = account(r.below(ACCOUNTS));
                if state.prepares.is_empty() {
                    let old = state.shard_of(&key).start;
                    let (floor, closed) = (state.floor.get(&old).copied(), state.closed.get(&old).copied());
                    state.floor.insert(key.clone(), floor.unwrap_or_default());
                    state.closed.insert(key.clone(), closed.unwrap_or_default());
                    state.cuts.insert(key);
                }
            }
            1..4 => {
                let to = now.minus_micros(r.below(2_000_000));
                let lowest = state.prepares.values().map(|p| p.2).min().unwrap_or(Timestamp::MAX);
                let closed = state.closed.entry(start.clone()).or_default();
                *closed = (*closed).max(to.min(lowest.prev()));
            }
            _ => {
                let to = now.plus_micros(r.below(12_000_000)).minus_micros(r.below(40_000_000));
                state.raise_floor(start, to);
            }
        }
    }
    for c in clients {
        c.await.unwrap();
    }
    // Late copies of everything arrive, then faults stop.
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.heal();

    // T11: one recoverer with working links removes every prepare.
    let left: Vec<_> = {
        let state = world.state();
        state.prepares.values().filter_map(|(t, p, _)| state.suspect(*t, *p)).collect()
    };
    for suspect in left {
        healthy.recoverer.run(&suspect).await.unwrap();
    }
    assert!(world.state().prepares.is_empty(), "T11: {:?}", world.state().prepares);
    world.assert_clean();

    let state = world.state();
    let log = log.lock().unwrap();
    let mut versions: BTreeMap<TxnId, Vec<Timestamp>> = BTreeMap::new();
    for row in state.rows.values() {
        assert!(row.windows(2).all(|w| w[0].0 < w[1].0));
        for v in row {
            versions.entry(v.2).or_default().push(v.0);
        }
    }
    for (txn, at) in &versions {
        assert!(at.iter().all(|ts| ts == &at[0]), "T1: {txn} committed at {at:?}");
    }
    let mut counts = [0; 3];
    for (txn, heard) in &log.heard {
        match heard {
            Heard::Commit(c) => {
                counts[0] += 1;
                let ends: Vec<_> =
                    state.ends.iter().filter(|((t, _), _)| t == txn).map(|(_, d)| *d).collect();
                // CM6: a pushed attempt goes on under another id, and a late copy of its first message finds what it wants changed.
                let went_on =
                    !versions.contains_key(txn) && versions.values().any(|committed| committed[0] == *c);
                let expected = if went_on { Decision::Abort } else { Decision::Commit(*c) };
                assert!(ends.iter().all(|d| *d == expected), "T2: {txn} heard {c}, pieces {ends:?}");
                if let Some(at) = versions.get(txn) {
                    assert_eq!(at[0], *c, "T2");
                }
            }
            Heard::Abort => {
                counts[1] += 1;
                assert_eq!(versions.get(txn), None, "T3: {txn} heard ABORT and committed");
            }
            Heard::Unknown => counts[2] += 1,
        }
    }
    let total: u64 = (0..ACCOUNTS)
        .map(|n| amount(state.rows.get(&account(n)).and_then(|v| v.last()).and_then(|v| v.1.as_ref())))
        .sum();
    assert_eq!(total, ACCOUNTS * START, "the total");
    assert!(log.full_reads > 0 && log.deaths > 0, "{} full reads, {} deaths", log.full_reads, log.deaths);
    let trace = format!("{:?} {:?}", log.heard, state.rows);
    (counts[0], counts[1], counts[2], trace)
}

fn on_paused_time<T>(f: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(f)
}

#[test]
fn totals_are_conserved_whatever_happens_to_messages() {
    let (mut committed, mut unknown) = (0, 0);
    for seed in 1..=SEEDS {
        println!("seed {seed}");
        let (c, a, u, _) = on_paused_time(run(seed, 5));
        println!("seed {seed}: {c} committed, {a} aborted, {u} unknown");
        committed += c;
        unknown += u;
    }
    assert!(committed > 100 && unknown > 0, "{committed} committed, {unknown} unknown");
}

/// Seeds of the everyday run.
const SEEDS: u64 = 8;

#[test]
fn the_same_seed_gives_the_same_run() {
    let (a, b) = (on_paused_time(run(42, 1)).3, on_paused_time(run(42, 1)).3);
    assert!(a == b, "two runs of one seed differ");
}
