//! Sequences: counters outside transactions, taken in blocks per node.
//!
//! A sequence's n-th value is `base + n * increment`; n comes from a counter of the store that only grows
//! ([`KvStore::add_counter`]), so that no value is given out twice, whatever rolls back or crashes. `setval` writes a
//! new base and a new epoch, and the counter of the new epoch starts at 0.
//!
//! Invariants
//!   SQ1  Within an epoch no value is given out twice.
//!   SQ2  When `setval` has returned, a value of an epoch that it ended is not given out on any node any more: it tells
//!        all gateways, and one that cannot be told has lost its schema lease and forgets what it knew.
//!
//! Gaps are normal: after a restart, after an error, between sessions. Failure: a `setval` that is committed and cannot
//! be told succeeds, with a warning in the log: other nodes may give out the rest of their blocks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use isochrone_base::keyspace::COUNTER;
use isochrone_base::{Key, version};
use isochrone_kv::{self as kv, BoxFuture, KvStore, Lock, TxnOptions, counter_value};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::advisory::SessionAdvisory;
use crate::descriptor::SequenceDescriptor;
use crate::gateways::tell;
use crate::messages::{Answer, Message};
use crate::relation::{AdvisoryLocks, Sequences};
use crate::snapshot::CatalogSnapshot;
use crate::store::sequence_key;

/// How often `setval` and the first use try again when they meet each other.
const STATE_ATTEMPTS_MAX: usize = 16;
/// How often all gateways are told of a setval that is committed.
const TELL_ATTEMPTS_MAX: usize = 3;
/// Values a node takes from the store at once when the sequence does not say more.
pub const BLOCK: u32 = 32;

#[derive(Clone, Debug, Default)]
struct State {
    base: i128,
    epoch: u64,
    /// Indexes n that this gateway may give out.
    free: Range<u64>,
}

/// The sequences of a gateway.
pub struct NodeSequences {
    store: Arc<dyn KvStore>,
    states: Mutex<BTreeMap<u32, State>>,
}

/// What the keys of a sequence's counters begin with.
pub fn counters_prefix(oid: u32) -> Key {
    [&COUNTER[..], b"seq", &oid.to_be_bytes()].concat()
}

fn counter_key(oid: u32, epoch: u64) -> Key {
    [&counters_prefix(oid)[..], &epoch.to_be_bytes()].concat()
}

fn encode_state(base: i128, epoch: u64) -> Vec<u8> {
    let mut out = base.to_be_bytes().to_vec();
    out.extend_from_slice(&epoch.to_be_bytes());
    out
}

/// At the end of a state since cluster version [`version::CATALOG`]: the value before the base was set as one that was
/// given out.
const CALLED: u8 = 1;

fn decode_state(bytes: &[u8]) -> Result<(i128, u64), Error> {
    let bad = || Error::corrupted("the state of a sequence does not decode");
    let (base, rest) = bytes.split_first_chunk::<16>().ok_or_else(bad)?;
    let (epoch, flags) = rest.split_first_chunk::<8>().ok_or_else(bad)?;
    if !matches!(flags, [] | [CALLED]) {
        return Err(bad());
    }
    Ok((i128::from_be_bytes(*base), u64::from_be_bytes(*epoch)))
}

fn value_of(sequence: &SequenceDescriptor, base: i128, n: u64) -> Result<i64, Error> {
    let (min, max) = (i128::from(sequence.min), i128::from(sequence.max));
    let step = i128::from(sequence.increment);
    let v = base + step * i128::from(n);
    if sequence.cycle && !(min..=max).contains(&v) {
        // Indexes up to the end are used once; then the whole range, again and again.
        let (first, end): (i128, i128) = if step > 0 { (min, max) } else { (max, min) };
        let steps = |from: i128| ((end - from) * step.signum()).div_euclid(step.abs()) + 1;
        let left = i128::from(n) - steps(base).max(0);
        return Ok((first + step * left.rem_euclid(steps(first))) as i64);
    }
    if v > i128::from(sequence.max) || v < i128::from(sequence.min) {
        let (what, bound) =
            if sequence.increment > 0 { ("maximum", sequence.max) } else { ("minimum", sequence.min) };
        return Err(Error::new(
            SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED,
            format!("nextval: reached {what} value of sequence \"{}\" ({bound})", sequence.name),
        ));
    }
    Ok(v as i64)
}

impl NodeSequences {
    /// The sequences in this store.
    pub fn new(store: Arc<dyn KvStore>) -> NodeSequences {
        NodeSequences { store, states: Mutex::default() }
    }

    fn with<R>(&self, f: impl FnOnce(&mut BTreeMap<u32, State>) -> R) -> R {
        f(&mut self.states.lock().expect("no panic while the lock is held"))
    }

    /// Where the sequence stands, from the cache or the store.
    async fn state(&self, sequence: &SequenceDescriptor) -> Result<(i128, u64), Error> {
        if let Some(s) = self.with(|m| m.get(&sequence.counter).map(|s| (s.base, s.epoch))) {
            return Ok(s);
        }
        let options =
            TxnOptions { isolation: kv::Isolation::ReadCommitted, read_only: true, ..TxnOptions::default() };
        let mut txn = self.store.begin(options);
        let row = txn.get(&sequence_key(sequence.counter), Lock::None).await.map_err(kv_error)?;
        let (base, epoch) = match row {
            Some(row) => decode_state(&row)?,
            None => (i128::from(sequence.start), 0),
        };
        Ok(self.with(|m| {
            let s = m.entry(sequence.counter).or_insert(State { base, epoch, free: 0..0 });
            (s.base, s.epoch)
        }))
    }

    /// Where sequences stand: the last value that was given out, or the next one and false if there was none. What other
    /// nodes have taken counts as given out.
    pub async fn positions(&self, sequences: &[&SequenceDescriptor]) -> Result<Vec<(i64, bool)>, Error> {
        let options =
            TxnOptions { isolation: kv::Isolation::ReadCommitted, read_only: true, ..TxnOptions::default() };
        let mut txn = self.store.begin(options);
        let mut out = Vec::with_capacity(sequences.len());
        for sequence in sequences {
            let row = txn.get(&sequence_key(sequence.counter), Lock::None).await.map_err(kv_error)?;
            let (base, epoch) = match &row {
                Some(row) => decode_state(row)?,
                None => (i128::from(sequence.start), 0),
            };
            let set_as_called = row.is_some_and(|r| r.get(24) == Some(&CALLED));
            let counter =
                txn.get(&counter_key(sequence.counter, epoch), Lock::None).await.map_err(kv_error)?;
            let taken = counter_value(counter.as_ref()).map_err(kv_error)?;
            let mine = self.with(|m| {
                m.get(&sequence.counter)
                    .filter(|s| s.epoch == epoch && s.free.end == taken)
                    .map(|s| s.free.start)
            });
            out.push(match mine.unwrap_or(taken) {
                0 if set_as_called => ((base - i128::from(sequence.increment)) as i64, true),
                0 => (base as i64, false),
                // Past the end nothing was given out.
                n => match value_of(sequence, base, n - 1) {
                    Ok(last) => (last, true),
                    Err(_) if sequence.increment > 0 => (sequence.max, true),
                    Err(_) => (sequence.min, true),
                },
            });
        }
        Ok(out)
    }

    /// Takes `n` indexes out of the node's block, and fetches a new block if need be.
    async fn take_range(
        &self,
        sequence: &SequenceDescriptor,
        n: u64,
        block_min: u64,
    ) -> Result<(u64, Range<u64>), Error> {
        loop {
            let (_, epoch) = self.state(sequence).await?;
            let got = self.with(|m| {
                let s = m.get_mut(&sequence.counter)?;
                (s.epoch == epoch && s.free.end - s.free.start >= n).then(|| {
                    let r = s.free.start..s.free.start + n;
                    s.free.start += n;
                    r
                })
            });
            if let Some(range) = got {
                return Ok((epoch, range));
            }
            let block = n.max(block_min).max(u64::from(sequence.cache.max(BLOCK)));
            let first = self
                .store
                .add_counter(counter_key(sequence.counter, epoch), block)
                .await
                .map_err(kv_error)?;
            self.with(|m| {
                if let Some(s) = m.get_mut(&sequence.counter).filter(|s| s.epoch == epoch) {
                    if s.free.end == first {
                        s.free.end = first + block;
                    } else if s.free.end < first {
                        // Another node's block lies between: what is left of ours becomes a gap.
                        s.free = first..first + block;
                    }
                    // A later block is here already (a concurrent call): ours becomes a gap.
                }
            });
        }
    }

    /// setval: the next value is `value`, or the one after it.
    pub async fn set(&self, sequence: &SequenceDescriptor, value: i64, called: bool) -> Result<(), Error> {
        if value < sequence.min || value > sequence.max {
            return Err(Error::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!(
                    "setval: value {value} is out of bounds for sequence \"{}\" ({}..{})",
                    sequence.name, sequence.min, sequence.max
                ),
            ));
        }
        // A base beyond the bounds is fine: the next value is refused then.
        let base = i128::from(value) + if called { i128::from(sequence.increment) } else { 0 };
        let key = sequence_key(sequence.counter);
        for attempt in 1.. {
            let mut txn = self.store.begin(TxnOptions::default());
            let result = async {
                let row = txn.get(&key, Lock::Exclusive).await?;
                let epoch = match &row {
                    Some(row) => decode_state(row).map_err(|e| kv::Error::Internal(e.message.clone()))?.1,
                    None => 0,
                };
                let mut state = encode_state(base, epoch + 1);
                if called && self.store.has_version(version::CATALOG) {
                    state.push(CALLED);
                }
                txn.put(key.clone(), Some(state.into()))?;
                txn.commit().await?;
                Ok::<u64, kv::Error>(epoch + 1)
            }
            .await;
            match result {
                Ok(epoch) => {
                    self.know(sequence.counter, base, epoch);
                    self.tell_all(sequence, base, epoch).await;
                    return Ok(());
                }
                Err(kv::Error::Serialization(_) | kv::Error::Deadlock) if attempt < STATE_ATTEMPTS_MAX => {}
                Err(e) => return Err(kv_error(e)),
            }
        }
        unreachable!("the loop returns at its bound")
    }

    /// SQ2.
    async fn tell_all(&self, sequence: &SequenceDescriptor, base: i128, epoch: u64) {
        let message = Message::Sequence { oid: sequence.counter, epoch, base };
        for _ in 0..TELL_ATTEMPTS_MAX {
            match tell(&self.store, &message).await {
                Ok(answers) if answers.iter().all(|(_, a)| *a == Ok(Answer::Done)) => return,
                Ok(_) => {}
                Err(e) => tracing::debug!(error = %e, "a setval was not told"),
            }
        }
        tracing::warn!(sequence = %sequence.name, "not every node has heard that a sequence was set");
    }

    /// The sequence was set, here or by another gateway. Kept also if it was not used here yet: what we would read of
    /// it, with a clock that is behind, may be from before.
    pub fn know(&self, oid: u32, base: i128, epoch: u64) {
        self.with(|m| {
            if m.get(&oid).is_none_or(|s| s.epoch < epoch) {
                m.insert(oid, State { base, epoch, free: 0..0 });
            }
        });
    }

    /// The schema lease was lost: what is known may be old.
    pub fn forget_all(&self) {
        self.with(BTreeMap::clear);
    }

    /// Back to the start (TRUNCATE .. RESTART IDENTITY).
    pub async fn restart(&self, sequence: &SequenceDescriptor) -> Result<(), Error> {
        self.set(sequence, sequence.start, false).await
    }

    /// The sequence is gone: forgets it.
    pub fn forget(&self, oid: u32) {
        self.with(|m| m.remove(&oid));
    }
}

#[derive(Default)]
struct Mine {
    /// Reserved by this session: epoch and indexes.
    reserved: BTreeMap<u32, VecDeque<(u64, Range<u64>)>>,
    current: BTreeMap<u32, i64>,
    last: Option<u32>,
    catalog: Option<Arc<CatalogSnapshot>>,
}

/// The sequences as one session sees them.
pub struct SessionSequences {
    node: Arc<NodeSequences>,
    mine: Mutex<Mine>,
    advisory: Arc<SessionAdvisory>,
}

impl SessionSequences {
    /// For a new session.
    pub fn new(node: Arc<NodeSequences>, advisory: Arc<SessionAdvisory>) -> SessionSequences {
        SessionSequences { node, mine: Mutex::default(), advisory }
    }

    fn with<R>(&self, f: impl FnOnce(&mut Mine) -> R) -> R {
        f(&mut self.mine.lock().expect("no panic while the lock is held"))
    }

    /// The catalog that sequences are looked up in from now on.
    pub fn set_catalog(&self, catalog: &Arc<CatalogSnapshot>) {
        self.with(|m| match &m.catalog {
            Some(c) if c.stamp == catalog.stamp => {}
            _ => m.catalog = Some(catalog.clone()),
        });
    }

    /// DISCARD SEQUENCES.
    pub fn discard(&self) {
        self.with(|m| {
            m.current.clear();
            m.reserved.clear();
            m.last = None;
        });
    }

    fn descriptor(&self, oid: u32) -> Result<Arc<SequenceDescriptor>, Error> {
        self.with(|m| m.catalog.as_ref().and_then(|c| c.sequence_by_oid(oid).cloned())).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_TABLE, format!("sequence with OID {oid} does not exist"))
        })
    }

    /// [`Sequences::reserve`]. If the node needs a new block for that, it takes at least `block_min` values.
    pub async fn reserve_from_block(&self, sequence: u32, n: usize, block_min: u64) -> Result<(), Error> {
        let descriptor = self.descriptor(sequence)?;
        // SQ2: what was reserved before a setval does not count.
        let epoch = self.node.with(|m| m.get(&descriptor.counter).map(|s| s.epoch));
        let have: u64 = self.with(|m| {
            let ranges = m.reserved.get(&descriptor.counter).into_iter().flatten();
            ranges.filter(|(e, _)| Some(*e) == epoch).map(|(_, r)| r.end - r.start).sum()
        });
        let need = (n as u64).saturating_sub(have);
        if need == 0 {
            return Ok(());
        }
        let range = self.node.take_range(&descriptor, need, block_min).await?;
        self.with(|m| m.reserved.entry(descriptor.counter).or_default().push_back(range));
        Ok(())
    }
}

impl Sequences for SessionSequences {
    fn advisory(&self) -> Option<&dyn AdvisoryLocks> {
        Some(&*self.advisory)
    }

    fn reserve<'a>(&'a self, sequence: u32, n: usize) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.reserve_from_block(sequence, n, 0))
    }

    fn take(&self, sequence: u32) -> Result<i64, Error> {
        let descriptor = self.descriptor(sequence)?;
        let (base, epoch) = self
            .node
            .with(|m| m.get(&descriptor.counter).map(|s| (s.base, s.epoch)))
            // Forgotten between reserve and take (a lost lease, a drop): a new attempt reserves anew.
            .ok_or_else(|| Error::new(SqlState::SERIALIZATION_FAILURE, "the sequence is read again"))?;
        self.with(|m| {
            let queue = m.reserved.entry(descriptor.counter).or_default();
            while let Some((e, range)) = queue.front_mut() {
                // SQ2: what was reserved before a setval is dropped.
                if *e != epoch || range.is_empty() {
                    queue.pop_front();
                    continue;
                }
                let n = range.start;
                range.start += 1;
                let v = value_of(&descriptor, base, n)?;
                m.current.insert(sequence, v);
                m.last = Some(sequence);
                return Ok(v);
            }
            // A setval of another session came between reserve and take: a new attempt reserves anew.
            Err(Error::new(SqlState::SERIALIZATION_FAILURE, "the sequence was set by another session"))
        })
    }

    fn current(&self, sequence: u32) -> Result<i64, Error> {
        self.with(|m| m.current.get(&sequence).copied()).ok_or_else(|| {
            let name = self.descriptor(sequence).map(|d| d.name.clone()).unwrap_or_default();
            Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("currval of sequence \"{name}\" is not yet defined in this session"),
            )
        })
    }

    fn last(&self) -> Result<i64, Error> {
        self.with(|m| m.last.and_then(|s| m.current.get(&s).copied())).ok_or_else(|| {
            Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "lastval is not yet defined in this session",
            )
        })
    }

    fn set<'a>(&'a self, sequence: u32, value: i64, called: bool) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let descriptor = self.descriptor(sequence)?;
            self.node.set(&descriptor, value, called).await?;
            self.with(|m| {
                if called {
                    m.current.insert(sequence, value);
                }
            });
            Ok(())
        })
    }
}
