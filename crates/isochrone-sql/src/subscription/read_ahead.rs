//! The messages that have arrived before their turn.
//!
//! The worker applies them one by one. But it first announces their rows to its transaction, which then locks and
//! reads them with one request for each shard (ADR 85). That is only a hint, so a wrong key changes no result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures_util::FutureExt;
use isochrone_base::{Bytes, Key};
use isochrone_catalog::rows::RowCodec;
use isochrone_changes::publisher::{Fields, Publisher};
use isochrone_exec::constraints::claims::{AHEAD_BYTES, ANNOUNCED_KEYS_MAX};
use isochrone_kv::Lock;
use isochrone_types::{Error, Settings};

use super::relation::Relation;

/// The bytes between the tag of a message with data and pgoutput's own: two positions and a time.
const HEADER_BYTES: usize = 24;

type Message = Result<(u8, Bytes), Error>;

#[derive(Default)]
pub(super) struct ReadAhead {
    messages: VecDeque<Message>,
    /// The messages whose rows have been announced, from the present one on.
    announced: usize,
}

impl ReadAhead {
    /// The next message, if it has arrived.
    pub fn next(&mut self, publisher: &mut Publisher) -> Option<Message> {
        self.announced = self.announced.saturating_sub(1);
        self.messages.pop_front().or_else(|| publisher.0.receive().now_or_never())
    }

    /// Whether the transaction knows of the present message's row.
    pub fn is_announced(&self) -> bool {
        self.announced > 0
    }

    /// The transaction has ended.
    pub fn forget_announcement(&mut self) {
        self.announced = 0;
    }

    /// Takes what has arrived, within the bounds.
    pub fn fill(&mut self, publisher: &mut Publisher) {
        let mut bytes: usize = self.messages.iter().flatten().map(|(_, body)| body.len()).sum();
        while self.messages.len() + 1 < ANNOUNCED_KEYS_MAX
            && bytes < AHEAD_BYTES
            && self.messages.back().is_none_or(Result::is_ok)
            && let Some(message) = publisher.0.receive().now_or_never()
        {
            bytes += message.as_ref().map_or(0, |(_, body)| body.len());
            self.messages.push_back(message);
        }
    }

    /// The rows that the present message and the following ones will lock, each once and in their order.
    /// `table_of` finds a relation by its id. With `is_alone`, the rows end with the publisher's transaction.
    pub fn rows<'a>(
        &mut self,
        present: &Bytes,
        is_alone: bool,
        settings: &Settings,
        table_of: impl Fn(u64) -> Option<(&'a Relation, RowCodec)>,
    ) -> (Vec<Key>, Vec<Lock>) {
        let (mut tables, mut seen, mut rows) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
        // `None`: what follows may mean something else, or belong to another transaction.
        let mut note = |body: &Bytes| {
            if body.first() == Some(&b'k') {
                return Some(());
            }
            let m = &mut Fields(body.slice_ref(body.get(1 + HEADER_BYTES..)?));
            let lock = match m.byte().ok()? {
                b'U' => Lock::Write,
                b'I' | b'D' => Lock::Delete,
                b'C' => return (!is_alone).then_some(()),
                b'B' | b'O' | b'Y' => return Some(()),
                _ => return None,
            };
            let id = m.number(4).ok()?;
            if let Some((relation, codec)) = tables.entry(id).or_insert_with(|| table_of(id)) {
                let (old, new) = relation.rows(m).ok()?;
                let key = relation.key(codec, old.as_ref().unwrap_or(&new), settings);
                rows.extend(key.filter(|key| seen.insert(key.clone())).map(|key| (key, lock)));
            }
            Some(())
        };
        let following = self.messages.iter().map_while(|m| m.as_ref().ok().filter(|m| m.0 == b'd'));
        self.announced = std::iter::once(present).chain(following.map(|m| &m.1)).map_while(&mut note).count();
        rows.into_iter().unzip()
    }
}
