//! Sequences: counters outside transactions.
//!
//! A sequence's n-th value is `base + n * increment`; the index n comes from a counter of the store, which is logged
//! ahead in blocks. `setval` writes a new base and a new epoch, and the counter of the new epoch starts at 0.
//!
//! In a cluster, a sequence with CACHE 1 is *ordered*: one gateway owns it (`owner`), and the others ask that one
//! (`rounds`). Of every other sequence, and on a single node, each gateway takes blocks of its own. A temporary
//! sequence is only in its gateway's memory. The keys of the others follow their table to its home region
//! (PL12).
//!
//! Invariants
//!   SQ1  Within an epoch no value is given out twice, whatever rolls back or crashes.
//!   SQ2  When `setval` has returned, a value of an epoch that it ended is not drawn on any node any more: it tells
//!        all gateways, and one that cannot be told has lost its schema lease and forgets what it knew.
//!   SQ3  If one draw from an ordered sequence has ended before another began, at any gateways, its indexes are lower.
//!        A statement draws for a batch of rows at once, and keeps nothing beyond its end (`session`).
//!
//! Gaps are normal: after a restart, and after an error. Failure: a `setval` that is committed and cannot be told
//! succeeds, with a warning in the log: other nodes may give out the rest of their blocks.

mod history;
mod messages;
mod owner;
mod rounds;
mod session;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use isochrone_base::keyspace::SEQUENCE_COUNTER;
use isochrone_base::sync::Striped;
use isochrone_base::{Key, KeyRange, NodeId, Timestamp, version};
use isochrone_catalog::descriptor::SequenceDescriptor;
use isochrone_catalog::schemas::is_temporary;
use isochrone_catalog::store::sequence_key;
use isochrone_env::Timer;
use isochrone_kv::{self as kv, KvStore, KvTxn, Lock, TxnOptions, counter_value};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

pub use self::history::EndedEpochs;
pub use self::messages::is_request;
pub use self::owner::{LEASE, owner_key};
use self::owner::{Lease, Owner};
pub use self::rounds::HANDOVER_AFTER;
pub use self::session::SessionSequences;
use crate::gateways::tell;
use crate::messages::{Answer, Message};

/// How often `setval` and the first use try again when they meet each other.
const STATE_ATTEMPTS_MAX: usize = 16;
/// How often all gateways are told of a setval that is committed.
const TELL_ATTEMPTS_MAX: usize = 3;
/// Values a node takes from the store at once when the sequence does not say more.
pub const BLOCK: u32 = 32;

/// What a gateway knows of a sequence.
#[derive(Debug)]
struct State {
    base: i128,
    epoch: u64,
    /// Indexes n that this gateway may give out.
    free: Range<u64>,
    /// It has drawn `free` as the owner, which it may have ceased to be.
    lease: Option<Lease>,
    /// Of a temporary sequence, which has no other state: see [`StoredState::called`].
    temporary_called: Option<bool>,
}

impl State {
    fn new(base: i128, epoch: u64) -> State {
        State { base, epoch, free: 0..0, lease: None, temporary_called: None }
    }

    fn temporary(StoredState { base, epoch, called }: StoredState) -> State {
        State { free: 0..u64::MAX, temporary_called: Some(called), ..State::new(base, epoch) }
    }

    fn left(&self) -> u64 {
        self.free.end - self.free.start
    }

    fn take(&mut self, count: u64) -> Option<Drawn> {
        (self.left() >= count).then(|| {
            self.free.start += count;
            Drawn { epoch: self.epoch, base: self.base, indexes: self.free.start - count..self.free.start }
        })
    }
}

/// Values that belong to one session.
#[derive(Debug)]
struct Drawn {
    epoch: u64,
    base: i128,
    indexes: Range<u64>,
}

impl Drawn {
    fn split_first(&mut self, count: u64) -> Drawn {
        self.indexes.start += count;
        Drawn { indexes: self.indexes.start - count..self.indexes.start, ..*self }
    }
}

/// The sequences of a gateway.
pub struct NodeSequences {
    store: Arc<dyn KvStore>,
    timer: Arc<dyn Timer>,
    states: Striped<BTreeMap<u32, State>>,
    queues: rounds::Queues,
}

/// What the keys of a sequence's counters begin with.
pub fn counters_prefix(oid: u32) -> Key {
    [&SEQUENCE_COUNTER[..], &oid.to_be_bytes()].concat()
}

/// All keys of the sequences with these counter ids.
pub(crate) fn keys(counters: Range<u32>) -> [KeyRange; 3] {
    [counters_prefix, owner_key, sequence_key]
        .map(|key| KeyRange::new(key(counters.start), key(counters.end)))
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

/// What `setval` has stored.
struct StoredState {
    base: i128,
    epoch: u64,
    called: bool,
}

impl StoredState {
    /// Of a sequence that was never set.
    fn initial(sequence: &SequenceDescriptor) -> StoredState {
        StoredState { base: sequence.start.into(), epoch: 0, called: false }
    }

    /// Where the sequence stands after so many values. See [`NodeSequences::positions`].
    fn position(&self, sequence: &SequenceDescriptor, drawn: u64) -> (i64, bool) {
        match drawn {
            0 if self.called => ((self.base - i128::from(sequence.increment)) as i64, true),
            0 => (self.base as i64, false),
            // Past the end nothing was given out.
            n => match value_of(sequence, self.base, n - 1) {
                Ok(last) => (last, true),
                Err(_) if sequence.increment > 0 => (sequence.max, true),
                Err(_) => (sequence.min, true),
            },
        }
    }
}

fn decode_state(bytes: &[u8]) -> Result<StoredState, Error> {
    let bad = || Error::corrupted("the state of a sequence does not decode");
    let (base, rest) = bytes.split_first_chunk::<16>().ok_or_else(bad)?;
    let (epoch, flags) = rest.split_first_chunk::<8>().ok_or_else(bad)?;
    if !matches!(flags, [] | [CALLED]) {
        return Err(bad());
    }
    Ok(StoredState {
        base: i128::from_be_bytes(*base),
        epoch: u64::from_be_bytes(*epoch),
        called: !flags.is_empty(),
    })
}

/// `None`: the sequence was never set. It is in epoch 0, whose base is its start.
async fn read_state(txn: &mut dyn KvTxn, counter: u32) -> Result<Option<StoredState>, Error> {
    let row = txn.get(&sequence_key(counter), Lock::None).await.map_err(kv_error)?;
    row.as_deref().map(decode_state).transpose()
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
    pub fn new(store: Arc<dyn KvStore>, timer: Arc<dyn Timer>) -> NodeSequences {
        NodeSequences { store, timer, states: Striped::default(), queues: Default::default() }
    }

    /// Do sequences have owners? A single node keeps the order by itself, and an older release cannot keep it.
    fn has_owners(&self) -> bool {
        self.store.schema_lease() != Timestamp::MAX && self.store.has_version(version::CONCURRENCY)
    }

    fn begin_read(&self) -> Box<dyn KvTxn> {
        let isolation = kv::Isolation::ReadCommitted;
        self.store.begin(TxnOptions { isolation, read_only: true, ..TxnOptions::default() })
    }

    /// Locks some states, among them that of this counter.
    fn with<R>(&self, counter: u32, f: impl FnOnce(&mut BTreeMap<u32, State>) -> R) -> R {
        f(&mut self.states.of(counter))
    }

    /// Locks the state of a temporary sequence.
    fn with_temporary<R>(&self, sequence: &SequenceDescriptor, f: impl FnOnce(&mut State) -> R) -> R {
        let initial = || State::temporary(StoredState::initial(sequence));
        self.with(sequence.counter, |m| f(m.entry(sequence.counter).or_insert_with(initial)))
    }

    /// The sequence's epoch, from the cache or the store.
    async fn epoch(&self, sequence: &SequenceDescriptor) -> Result<u64, Error> {
        if let Some(epoch) = self.known_epoch(sequence.counter) {
            return Ok(epoch);
        }
        let stored = read_state(&mut *self.begin_read(), sequence.counter).await?;
        let (base, epoch) = stored.map_or((sequence.start.into(), 0), |s| (s.base, s.epoch));
        Ok(self
            .with(sequence.counter, |m| m.entry(sequence.counter).or_insert(State::new(base, epoch)).epoch))
    }

    fn known_epoch(&self, counter: u32) -> Option<u64> {
        self.with(counter, |m| m.get(&counter).map(|s| s.epoch))
    }

    /// Where sequences stand: the last value that was given out, or the next one and false if there was none. The blocks
    /// of other nodes count as given out, except that of an owner that answers.
    pub async fn positions(&self, sequences: &[&SequenceDescriptor]) -> Result<Vec<(i64, bool)>, Error> {
        let mut txn = self.begin_read();
        let mut stands = Vec::with_capacity(sequences.len());
        let mut by_owner: BTreeMap<NodeId, Vec<u32>> = BTreeMap::new();
        for sequence in sequences {
            if is_temporary(&sequence.schema) {
                stands.push(self.with_temporary(sequence, |s| {
                    let called = s.temporary_called == Some(true);
                    (StoredState { base: s.base, epoch: s.epoch, called }, s.free.start)
                }));
                continue;
            }
            let counter = sequence.counter;
            let state = read_state(&mut *txn, counter).await?;
            let state = state.unwrap_or(StoredState::initial(sequence));
            let logged = txn.get(&counter_key(counter, state.epoch), Lock::None).await.map_err(kv_error)?;
            let logged = counter_value(logged.as_ref()).map_err(kv_error)?;
            if self.has_owners()
                && let Some(owner) =
                    Owner::read(&mut *txn, counter).await?.filter(|o| o.until > Timestamp::MIN)
            {
                by_owner.entry(owner.node).or_default().push(counter);
            }
            let mine = self.with(counter, |m| {
                m.get(&counter)
                    .filter(|s| s.epoch == state.epoch && s.free.end == logged)
                    .map(|s| s.free.start)
            });
            stands.push((state, mine.unwrap_or(logged)));
        }
        let mut exact = BTreeMap::new();
        for (node, counters) in by_owner {
            let positions = if node == self.store.node() {
                self.positions_as_owner(&counters)
            } else if let Some(messages::Answer::Positions(positions)) =
                self.ask(node, &messages::Request::Positions(counters), rounds::ANSWER_WAIT_MAX).await
            {
                positions
            } else {
                continue;
            };
            exact.extend(positions.into_iter().map(|p| ((p.counter, p.epoch), p.next)));
        }
        let position = |(sequence, (state, next)): (&&SequenceDescriptor, (StoredState, u64))| {
            state.position(sequence, *exact.get(&(sequence.counter, state.epoch)).unwrap_or(&next))
        };
        Ok(sequences.iter().zip(stands).map(position).collect())
    }

    /// Draws `n` values from the node's own block, and fetches a new block if need be.
    async fn draw_local(
        &self,
        sequence: &SequenceDescriptor,
        n: u64,
        block_min: u64,
    ) -> Result<Drawn, Error> {
        if is_temporary(&sequence.schema) {
            let exhausted = || kv_error(kv::Error::TooLarge("counter is exhausted".into()));
            return self.with_temporary(sequence, |state| state.take(n)).ok_or_else(exhausted);
        }
        loop {
            if let Some(drawn) = self.with(sequence.counter, |m| m.get_mut(&sequence.counter)?.take(n)) {
                return Ok(drawn);
            }
            let epoch = self.epoch(sequence).await?;
            let block = n.max(block_min).max(u64::from(sequence.cache.max(BLOCK)));
            let first = self
                .store
                .add_counter(counter_key(sequence.counter, epoch), block)
                .await
                .map_err(kv_error)?;
            self.with(sequence.counter, |m| {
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

    /// Takes back values that a statement did not use, if they are the last that were drawn here.
    fn put_back(&self, counter: u32, unused: &Drawn) {
        self.with(counter, |m| {
            let is_last = |s: &&mut State| s.epoch == unused.epoch && s.free.start == unused.indexes.end;
            if let Some(state) = m.get_mut(&counter).filter(is_last) {
                state.free.start = unused.indexes.start;
            }
        });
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
        if is_temporary(&sequence.schema) {
            self.with_temporary(sequence, |s| {
                *s = State::temporary(StoredState { base, epoch: s.epoch + 1, called })
            });
            return Ok(());
        }
        let key = sequence_key(sequence.counter);
        for attempt in 1.. {
            let mut txn = self
                .store
                .begin(TxnOptions { isolation: kv::Isolation::ReadCommitted, ..TxnOptions::default() });
            let result = async {
                let row = txn.get(&key, Lock::Exclusive).await?;
                let epoch = match &row {
                    Some(row) => decode_state(row).map_err(|e| kv::Error::Internal(e.message.clone()))?.epoch,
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
        self.with(oid, |m| {
            if m.get(&oid).is_none_or(|s| s.epoch < epoch) {
                m.insert(oid, State::new(base, epoch));
            }
        });
    }

    /// The schema lease was lost: what is known may be old.
    pub fn forget_all(&self) {
        self.states.each().for_each(|mut states| states.retain(|_, state| state.temporary_called.is_some()));
    }

    /// The sequence is gone: forgets it.
    pub fn forget(&self, oid: u32) {
        self.with(oid, |m| m.remove(&oid));
        self.queues.forget(oid);
    }
}
