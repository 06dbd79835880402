//! How far a sequence had come before it was set, altered or dropped.
//!
//! The counter of an epoch outlives it, and the retained history has its base and its definition. Values that
//! were logged ahead count as given out.

use std::collections::BTreeMap;

use isochrone_base::{KeyRange, Timestamp};
use isochrone_catalog::codec;
use isochrone_catalog::codec::Descriptor;
use isochrone_catalog::descriptor::SequenceDescriptor;
use isochrone_catalog::store::{descriptor_key, sequence_key};
use isochrone_jobs::state;
use isochrone_kv::{Lock, counter_value};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::{NodeSequences, StoredState, counter_key, decode_state, read_state};
use crate::versions::Versions;

/// The epochs of a sequence that have ended within some time.
#[derive(Default)]
pub struct EndedEpochs {
    /// Whether there are any.
    pub exist: bool,
    /// The value that they have come to, in the direction of the present sequence.
    pub furthest: Option<i64>,
}

impl NodeSequences {
    async fn state_at(&self, sequence: &SequenceDescriptor, ts: Timestamp) -> Result<StoredState, Error> {
        let state = read_state(&mut *state::at(&*self.store, ts), sequence.counter).await?;
        Ok(state.unwrap_or(StoredState::initial(sequence)))
    }

    async fn logged(&self, counter: u32, epoch: u64) -> Result<u64, Error> {
        let row = self.begin_read().get(&counter_key(counter, epoch), Lock::None).await;
        row.and_then(|row| counter_value(row.as_ref())).map_err(kv_error)
    }

    /// The position that the epoch of that moment has come to since. See [`NodeSequences::positions`].
    pub async fn position_since(
        &self,
        sequence: &SequenceDescriptor,
        ts: Timestamp,
    ) -> Result<(i64, bool), Error> {
        let state = self.state_at(sequence, ts).await?;
        Ok(state.position(sequence, self.logged(sequence.counter, state.epoch).await?))
    }

    /// The epochs that a sequence has had from `ts` to `upto`, but for that of `present`. `old` is its
    /// definition as of `ts`, or any if it was created later.
    pub async fn ended_epochs(
        &self,
        database: u32,
        [old, present]: [&SequenceDescriptor; 2],
        [ts, upto]: [Timestamp; 2],
    ) -> Result<EndedEpochs, Error> {
        let versions = |key: &[u8]| Versions::new(&*self.store, vec![KeyRange::prefix(key)], ts, upto);
        let mut definitions = BTreeMap::from([(old.counter, old.clone())]);
        let mut rows = versions(&descriptor_key(database, old.oid));
        while let Some(window) = rows.next().await? {
            for row in window.changes.iter().filter_map(|(_, change)| change.new.clone()) {
                if let Descriptor::Sequence(later) = codec::decode(row)? {
                    definitions.insert(later.counter, later);
                }
            }
        }
        let running = read_state(&mut *self.begin_read(), present.counter).await?.map_or(0, |s| s.epoch);
        let mut ended = EndedEpochs::default();
        for (&counter, sequence) in &definitions {
            let mut states = vec![self.state_at(sequence, ts).await?];
            let (first, mut rows) = ((old.counter, states[0].epoch), versions(&sequence_key(counter)));
            loop {
                states.retain(|state| (counter, state.epoch) != (present.counter, running));
                for state in states {
                    ended.exist = true;
                    let logged = self.logged(counter, state.epoch).await?;
                    let last = match state.position(sequence, logged) {
                        _ if (sequence.increment > 0) != (present.increment > 0) => None,
                        // A later `setval` that nobody has drawn from has given out nothing.
                        _ if logged == 0 && (counter, state.epoch) != first => None,
                        (last, true) => Some(last),
                        (next, false) => next.checked_sub(sequence.increment).filter(|_| next != old.start),
                    };
                    ended.furthest = present.furthest(ended.furthest.into_iter().chain(last));
                }
                let Some(window) = rows.next().await? else { break };
                let written = window.changes.iter().filter_map(|(_, change)| change.new.as_deref());
                states = written.map(decode_state).collect::<Result<_, _>>()?;
            }
        }
        Ok(ended)
    }
}
