//! Clients of etcd's API at all nodes: they put, compare, delete and read keys, hold leases, watch and compact.
//! [`book`] checks ET1 to ET3, and with them the sequencer's invariants.

mod book;
#[cfg(test)]
mod wake_ups;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::{Bytes, KeyRange, version};
use isochrone_env::SplitMix64;
use isochrone_etcd::messages::*;
use isochrone_etcd::{Code, Error, Grants, WatchStream};
use isochrone_kv::KvStore;

use self::book::{Claim, Told};
use super::{Counts, Gateway, RETRY, goes_on, over, pause, rest};
use crate::time::sleep;
use crate::world::{Found, World};

static ROOT: Grants = Grants::ROOT;
/// Keys and their length, such that deleting all takes several entries.
const LONG_KEYS: (u64, usize) = (20, 15 << 10);

#[derive(Default)]
pub(crate) struct Book(Mutex<Told>);

impl Book {
    fn told(&self) -> MutexGuard<'_, Told> {
        self.0.lock().expect("one thread")
    }

    pub(crate) fn counts(&self) -> Counts {
        self.told().counts
    }
}

/// A request's keys.
fn prefix(prefix: &str) -> (Bytes, Bytes, KeyRange) {
    let range = KeyRange::prefix(prefix.as_bytes());
    (range.start.clone().into(), range.end.clone().into(), range)
}

struct Client {
    world: Arc<World>,
    node: Arc<Gateway>,
    random: SplitMix64,
    name: String,
    requests: u64,
}

impl Client {
    fn new(world: &Arc<World>, node: &Arc<Gateway>, name: String) -> Client {
        let random = SplitMix64::split(world.options.seed, &format!("keys {name}"));
        Client { world: world.clone(), node: node.clone(), random, name, requests: 0 }
    }

    fn told(&self) -> MutexGuard<'_, Told> {
        self.world.books.keys.told()
    }

    fn some_key(&self) -> Bytes {
        format!("k/{}", self.random.below(self.world.options.accounts.min(10))).into()
    }

    fn new_value(&mut self) -> Bytes {
        self.requests += 1;
        format!("{} {}", self.name, self.requests).into()
    }

    /// Runs a linearizable request. `None`: it has no answer, or one of the errors that it `may_get`.
    async fn ask<R: Response>(
        &self,
        may_get: &[Error],
        request: impl Future<Output = Result<R, Error>>,
    ) -> Result<Option<(i64, R)>, Found> {
        let floor = self.told().highest;
        match request.await {
            Ok(mut response) => {
                let revision = response.header().revision;
                self.world.op();
                self.world.note("keys", &[self.node.id.0.into(), revision as u64]);
                self.told().answered(revision, floor)?;
                Ok(Some((revision, response)))
            }
            Err(error) if may_get.contains(&error) => Ok(None),
            Err(error) => {
                expect_outage(&self.node, &error)?;
                self.told().counts.unknown += 1;
                sleep(RETRY).await;
                Ok(None)
            }
        }
    }

    /// Reads the newest keys, or those of an earlier revision.
    async fn read(&self, name: &str, revision: i64) -> Result<Option<Vec<KeyValue>>, Found> {
        let (key, range_end, range) = prefix(name);
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let Some((now, found)) = self.ask(&[Error::COMPACTED], self.node.keys.range(request, &ROOT)).await?
        else {
            return Ok(None);
        };
        self.told()
            .claim(if revision == 0 { now } else { revision }, Claim::Contents(range, found.kvs.clone()))?;
        Ok(Some(found.kvs))
    }

    /// A serializable read may be old, but is of one revision.
    async fn read_here(&self, name: &str) -> Result<(), Found> {
        let (key, range_end, range) = prefix(name);
        match self
            .node
            .keys
            .range(RangeRequest { key, range_end, serializable: true, ..Default::default() }, &ROOT)
            .await
        {
            Ok(mut found) => self.told().claim(found.header().revision, Claim::Contents(range, found.kvs)),
            Err(error) => expect_outage(&self.node, &error),
        }
    }

    async fn put(&mut self, key: Bytes, lease: i64) -> Result<bool, Found> {
        let put = PutRequest { key: key.clone(), value: self.new_value(), lease, ..PutRequest::default() };
        let answer = self.ask(&[Error::LEASE_NOT_FOUND], self.node.keys.put(put.clone(), &ROOT)).await?;
        let Some((revision, _)) = answer else { return Ok(false) };
        self.told().claim(revision, Claim::Put(vec![key], put.value)).map(|()| true)
    }

    /// Puts keys in one transaction, if a key has a modification revision.
    async fn put_if(&mut self, key: Bytes, mod_revision: i64, keys: Vec<Bytes>) -> Result<(), Found> {
        let value = self.new_value();
        let put = |key: &Bytes| {
            Op::Put(&PutRequest { key: key.clone(), value: value.clone(), ..Default::default() }).into()
        };
        let compare =
            vec![Compare { target: Compare::MOD, key: key.clone(), mod_revision, ..Compare::default() }];
        let txn = TxnRequest { compare, success: keys.iter().map(put).collect(), failure: Vec::new() };
        let Some((revision, done)) = self.ask(&[], self.node.keys.txn(txn, &ROOT)).await? else {
            return Ok(());
        };
        let compared = Claim::Compared(key, mod_revision, done.succeeded);
        self.told().claim(revision - i64::from(done.succeeded), compared)?;
        if done.succeeded { self.told().claim(revision, Claim::Put(keys, value)) } else { Ok(()) }
    }

    async fn delete(&self, name: &str) -> Result<(), Found> {
        let (key, range_end, range) = prefix(name);
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        match self.ask(&[], self.node.keys.delete_range(request, &ROOT)).await? {
            Some((revision, done)) if done.deleted > 0 => {
                self.told().claim(revision, Claim::Deleted(range, done.deleted))
            }
            Some((revision, _)) => self.told().claim(revision, Claim::Contents(range, Vec::new())),
            None => Ok(()),
        }
    }

    async fn step(&mut self) -> Result<(), Found> {
        let known = self.told().known();
        let highest = self.told().highest;
        match self.random.below(200) {
            0 => {
                let long = |n| format!("long/{n:<width$}", width = LONG_KEYS.1).into();
                self.put_if("none".into(), 0, (0..LONG_KEYS.0).map(long).collect()).await?;
                self.delete("long/").await
            }
            // Only what is known is compacted: the book learns the rest from watchers.
            1..5 => {
                let request = CompactionRequest { revision: known, physical: self.random.below(4) == 0 };
                self.ask(&[Error::COMPACTED], self.node.keys.compact(request, &ROOT)).await.map(drop)
            }
            5..10 => self.delete(["k/", "k/1"][self.random.below(2) as usize]).await,
            10..20 => self.read("k/", (highest - self.random.below(30) as i64).max(1)).await.map(drop),
            20..30 => self.read_here(["k/", "l"][self.random.below(2) as usize]).await,
            30..80 => self.read("k/", 0).await.map(drop),
            80..130 => {
                let Some(all) = self.read("k/", 0).await? else { return Ok(()) };
                let key = self.some_key();
                let mod_revision = all.iter().find(|kv| kv.key == key).map_or(0, |kv| kv.mod_revision);
                self.put_if(key.clone(), mod_revision, vec![key, "k/last".into()]).await
            }
            _ => self.put(self.some_key(), 0).await.map(drop),
        }
    }

    /// Takes a lease with a key, renews it for a while, and lets it end.
    async fn hold_a_lease(&mut self) -> Result<(), Found> {
        let (ttl, sent_us) = (2 + self.random.below(3) as i64, self.world.now_us());
        let granted = self.ask(&[], self.node.keys.grant(LeaseGrantRequest { ttl, id: 0 }, &ROOT)).await?;
        let Some((_, LeaseResponse { id, .. })) = granted else { return Ok(()) };
        self.told().lease_lasts(id, ttl, sent_us)?;
        self.put(format!("lease/{:010x}", id >> 24).into(), id).await?;
        for _ in 0..self.random.below(8) {
            rest(&self.world, Duration::from_millis(self.random.below(ttl as u64 * 900))).await;
            let sent_us = self.world.now_us();
            match self.ask(&[], self.node.keys.renew(LeaseKeepAliveRequest { id }, &ROOT)).await? {
                Some((_, renewed)) if renewed.ttl > 0 => self.told().lease_lasts(id, ttl, sent_us)?,
                Some(_) => return self.told().lease_is_gone(id, self.world.now_us()),
                None => {}
            }
            if !goes_on(&self.world) {
                break;
            }
        }
        Ok(())
    }

    /// Watches some keys from a revision on, until `is_done` says so of the revision that it has reached. It may be
    /// slow, and asks for progress now and then. It also ends when it is cancelled.
    async fn watch(&self, name: &str, mut next: i64, is_done: impl Fn(i64) -> bool) -> Result<(), Found> {
        let (key, range_end, range) =
            if name.is_empty() { (vec![0].into(), vec![0].into(), KeyRange::all()) } else { prefix(name) };
        let create =
            WatchCreateRequest { key, range_end, start_revision: next, prev_kv: true, ..Default::default() };
        let mut stream = WatchStream::new(self.node.watches.clone());
        let mut responses =
            stream.request(WatchRequest { create_request: Some(create), ..Default::default() }, &ROOT).await;
        loop {
            let sent = match responses {
                Ok(responses) => responses,
                Err(error) => return expect_outage(&self.node, &error),
            };
            for mut response in sent.into_iter().filter(|response| !response.created) {
                if response.canceled {
                    let is_right = response.compact_revision > next;
                    return if is_right {
                        Ok(())
                    } else {
                        Err(Found::new("ET2", format!("{response:?} at {next}")))
                    };
                }
                let (upto, told) = (response.header().revision, &mut *self.told());
                if name.is_empty() {
                    told.learn(&response.events, self.world.now_us())?;
                }
                told.claim(upto, Claim::Watched(range.clone(), next, response.events))?;
                (next, told.counts.audits) = (next.max(upto + 1), told.counts.audits + 1);
            }
            if is_done(next - 1) {
                return Ok(());
            }
            if !name.is_empty() && self.random.below(20) == 0 {
                rest(&self.world, Duration::from_millis(self.random.below(3_000))).await;
            }
            let progress = WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() };
            let is_ready = tokio::select! {
                biased;
                () = stream.ready() => true,
                () = sleep(RETRY) => false,
            };
            responses =
                if is_ready { stream.responses().await } else { stream.request(progress, &ROOT).await };
        }
    }
}

/// SIM0: a request fails only for lack of a leader, or before the upgrade.
fn expect_outage(node: &Gateway, error: &Error) -> Result<(), Found> {
    let is_old = error.code == Code::FAILED_PRECONDITION && !node.store.has_version(version::SEQUENCES);
    if error.code == Code::UNAVAILABLE || is_old {
        Ok(())
    } else {
        Err(format!("etcd's API answers: {error}").into())
    }
}

/// Runs `work` again and again until the load ends. What it is doing then, it is told nothing about.
async fn repeat(
    world: &World,
    mut client: Client,
    work: impl AsyncFn(&mut Client) -> Result<(), Found>,
) -> Result<(), Found> {
    let again = async {
        loop {
            pause(world, &client.random).await;
            work(&mut client).await?;
        }
    };
    tokio::select! {
        biased;
        () = over(world) => Ok(()),
        failed = again => failed,
    }
}

pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64, id: u64) -> Result<(), Found> {
    repeat(&world, Client::new(&world, &node, format!("{}.{life}.{id}", node.id)), Client::step).await
}

pub(crate) async fn lessee(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    repeat(&world, Client::new(&world, &node, format!("{}.{life} lessee", node.id)), Client::hold_a_lease)
        .await
}

async fn follow_all(client: &mut Client) -> Result<(), Found> {
    let from = client.told().known() + 1;
    client.watch("", from, |_| false).await?;
    sleep(RETRY).await;
    Ok(())
}

/// The watcher of all keys, from which the book learns the history.
pub(crate) async fn historian(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    repeat(&world, Client::new(&world, &node, format!("{}.{life} historian", node.id)), follow_all).await
}

async fn follow_some(client: &mut Client) -> Result<(), Found> {
    let from = (client.told().highest + 3 - client.random.below(200) as i64).max(1);
    let (name, upto) =
        (["k/", "k/1", "l"][client.random.below(3) as usize], from + client.random.below(400) as i64);
    client.watch(name, from, |reached| reached >= upto).await?;
    sleep(RETRY).await;
    Ok(())
}

/// Short watches of some keys, which begin in the past or in the future.
pub(crate) async fn watcher(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    repeat(&world, Client::new(&world, &node, format!("{}.{life} watcher", node.id)), follow_some).await
}

/// SIM8 and the end: all leases end without a write that would wake the sequencer (SEQ6), a key can be put,
/// and the history that a watcher gives explains every answer.
pub(crate) async fn check(world: &Arc<World>, node: &Arc<Gateway>) -> Result<(), Found> {
    if !node.store.has_version(version::SEQUENCES) {
        return Ok(());
    }
    let mut client = Client::new(world, node, format!("{} at {}", node.id, world.now_us()));
    while client.read("lease/", 0).await?.is_none_or(|leased| !leased.is_empty()) {
        sleep(RETRY).await;
    }
    while !client.put("k/0".into(), 0).await? {}
    while client.read("k/", 0).await?.is_none() {}
    let highest = client.told().highest;
    loop {
        let known = client.told().known();
        if known >= highest {
            return Ok(());
        }
        client.watch("", known + 1, |reached| reached >= highest).await?;
        sleep(RETRY).await;
    }
}
