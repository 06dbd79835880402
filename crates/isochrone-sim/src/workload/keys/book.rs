//! What the clients of etcd's API were told, and whether one history explains all of it.
//!
//! Revisions name the order, so no search is needed. Watchers report what each revision has changed. Every answer is
//! a claim about some revision, which is checked as soon as all revisions up to it are known.

use std::collections::BTreeMap;

use isochrone_base::{Bytes, KeyRange};
use isochrone_etcd::messages::{Event, KeyValue};

use crate::workload::Counts;
use crate::world::Found;

/// How much faster than true time a simulated monotonic clock may run, in percent.
const DRIFT_PERCENT_MAX: u64 = 5;
/// Bytes of a key that tell it from the others. Some keys are long, to make large deletions.
const NAME_BYTES: usize = 16;

/// What an answer says about a revision.
#[derive(Debug)]
pub(super) enum Claim {
    /// These were the keys of a range.
    Contents(KeyRange, Vec<KeyValue>),
    /// It has put exactly these keys, with this value.
    Put(Vec<Bytes>, Bytes),
    /// It has deleted all keys of a range, so many.
    Deleted(KeyRange, i64),
    /// A key had, or had not, this modification revision.
    Compared(Bytes, i64, bool),
    /// These are all events of a range from a revision on up to it.
    Watched(KeyRange, i64, Vec<Event>),
}

#[derive(Default)]
struct Lease {
    /// In true time: it must last until then.
    promised_us: u64,
    /// It was seen to be gone then.
    gone_us: Option<u64>,
}

#[derive(Default)]
pub(super) struct Told {
    pub(super) counts: Counts,
    /// The highest revision that any client has seen.
    pub(super) highest: i64,
    /// The changes of the revisions from 2 on, as far as they are known without a gap.
    history: Vec<Vec<KeyValue>>,
    /// The versions of each key by revision. A deletion has version 0.
    versions: BTreeMap<Bytes, BTreeMap<i64, KeyValue>>,
    /// The revision that has written each value. No two requests write the same.
    values: BTreeMap<Bytes, i64>,
    claims: BTreeMap<i64, Vec<Claim>>,
    leases: BTreeMap<i64, Lease>,
}

fn short(kv: &KeyValue) -> KeyValue {
    KeyValue { key: Bytes::copy_from_slice(&kv.key[..kv.key.len().min(NAME_BYTES)]), ..kv.clone() }
}

fn changes(events: &[Event]) -> Vec<KeyValue> {
    events.iter().filter_map(|event| event.kv.as_ref()).map(short).collect()
}

impl Told {
    /// All revisions up to this one are known.
    pub(super) fn known(&self) -> i64 {
        self.history.len() as i64 + 1
    }

    /// ET1: an answer is at or above `floor`, which was the highest revision when its request began.
    pub(super) fn answered(&mut self, revision: i64, floor: i64) -> Result<(), Found> {
        self.highest = self.highest.max(revision);
        self.counts.committed += 1;
        match revision < floor {
            true => Err(Found::new(
                "ET1",
                format!("an answer has revision {revision}, and must have {floor} or more"),
            )),
            false => Ok(()),
        }
    }

    pub(super) fn claim(&mut self, revision: i64, claim: Claim) -> Result<(), Found> {
        if revision <= self.known() {
            return self.check(revision, &claim);
        }
        self.claims.entry(revision).or_default().push(claim);
        Ok(())
    }

    /// A watcher of all keys has got these events, which are whole revisions.
    pub(super) fn learn(&mut self, events: &[Event], now_us: u64) -> Result<(), Found> {
        for events in events.chunk_by(|a, b| a.revision() == b.revision()) {
            let revision = events[0].revision();
            self.highest = self.highest.max(revision);
            if revision != self.known() + 1 {
                continue; // its claim compares it
            }
            let long = changes(events).iter().filter(|kv| kv.key.starts_with(b"long/")).count() as u64;
            if ![0, super::LONG_KEYS.0].contains(&long) {
                return Err(Found::new(
                    "ET1",
                    format!("revision {revision} has only {long} changes of its request"),
                ));
            }
            for kv in changes(events) {
                self.add(revision, kv, now_us)?;
            }
            self.history.push(changes(events));
            self.claims
                .remove(&revision)
                .unwrap_or_default()
                .iter()
                .try_for_each(|claim| self.check(revision, claim))?;
        }
        Ok(())
    }

    fn add(&mut self, revision: i64, kv: KeyValue, now_us: u64) -> Result<(), Found> {
        let before = self.at(&kv.key, revision - 1).cloned();
        let follows = match &before {
            _ if kv.version == 0 => before.is_some(),
            Some(before) => (kv.create_revision, kv.version) == (before.create_revision, before.version + 1),
            None => (kv.create_revision, kv.version) == (revision, 1),
        };
        if !follows {
            return Err(Found::new("ET1", format!("{kv:?} does not follow {before:?}")));
        }
        if kv.version > 0 && *self.values.entry(kv.value.clone()).or_insert(revision) != revision {
            return Err(Found::new("ET1", format!("the request that has put {kv:?} was done twice")));
        }
        if let Some(before) = before.filter(|before| kv.version == 0 && before.lease != 0) {
            self.lease_is_gone(before.lease, now_us)?;
        }
        self.versions.entry(kv.key.clone()).or_default().insert(revision, kv);
        Ok(())
    }

    fn at(&self, key: &Bytes, revision: i64) -> Option<&KeyValue> {
        self.versions.get(key)?.range(..=revision).next_back().map(|(_, kv)| kv).filter(|kv| kv.version > 0)
    }

    fn held(&self, range: &KeyRange, revision: i64) -> Vec<KeyValue> {
        let keys = self
            .versions
            .range(Bytes::from(range.start.clone())..)
            .take_while(|(key, _)| range.contains(key));
        keys.filter_map(|(key, _)| self.at(key, revision)).cloned().collect()
    }

    fn changed(&self, revision: i64) -> &[KeyValue] {
        usize::try_from(revision - 2).map_or(&[], |at| &self.history[at])
    }

    fn check(&self, revision: i64, claim: &Claim) -> Result<(), Found> {
        let changed = self.changed(revision);
        let holds = match claim {
            Claim::Contents(range, kvs) => {
                self.held(range, revision) == Vec::from_iter(kvs.iter().map(short))
            }
            Claim::Put(keys, value) => {
                let keys = keys.iter().map(|key| &key[..key.len().min(NAME_BYTES)]);
                changed.iter().map(|kv| &kv.key[..]).eq(keys) && changed.iter().all(|kv| kv.value == value)
            }
            Claim::Deleted(range, count) => {
                let doomed = self.held(range, revision - 1);
                doomed.len() as i64 == *count
                    && changed.iter().map(|kv| (&kv.key, kv.version)).eq(doomed.iter().map(|kv| (&kv.key, 0)))
            }
            Claim::Compared(key, expected, succeeded) => {
                (self.at(key, revision).map_or(0, |kv| kv.mod_revision) == *expected) == *succeeded
            }
            Claim::Watched(range, from, events) => {
                let all = (*from..=revision).flat_map(|revision| self.changed(revision));
                all.filter(|kv| range.contains(&kv.key)).eq(&changes(events))
                    && events.iter().all(|event| {
                        let before = event.prev_kv.as_ref().map(short);
                        before.as_ref().is_none_or(|kv| self.at(&kv.key, event.revision() - 1) == Some(kv))
                    })
            }
        };
        let id = if matches!(claim, Claim::Watched(..)) { "ET2" } else { "ET1" };
        let what = || format!("revision {revision} has changed {changed:?}, and a client was told {claim:?}");
        if holds { Ok(()) } else { Err(Found::new(id, String::from_iter(what().chars().take(2_000)))) }
    }

    /// A grant or a renewal that was sent at `sent_us` has succeeded.
    pub(super) fn lease_lasts(&mut self, id: i64, ttl: i64, sent_us: u64) -> Result<(), Found> {
        let lease = self.leases.entry(id).or_default();
        lease.promised_us =
            lease.promised_us.max(sent_us + ttl as u64 * 100_000_000 / (100 + DRIFT_PERCENT_MAX));
        self.check_lease(id)
    }

    pub(super) fn lease_is_gone(&mut self, id: i64, now_us: u64) -> Result<(), Found> {
        self.leases.entry(id).or_default().gone_us.get_or_insert(now_us);
        self.check_lease(id)
    }

    /// ET3. No client revokes a lease.
    fn check_lease(&self, id: i64) -> Result<(), Found> {
        match self.leases[&id] {
            Lease { promised_us, gone_us: Some(gone_us) } if gone_us < promised_us => Err(Found::new(
                "ET3",
                format!("lease {id} has ended {} ms early", (promised_us - gone_us) / 1_000),
            )),
            _ => Ok(()),
        }
    }
}
