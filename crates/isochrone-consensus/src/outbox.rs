//! Merges and delays appends, so that the same entries need fewer messages (ADR 28).
//!
//! raft-rs makes an append for each proposal, and an empty one whenever the commit index moves. Each is answered. Here appends that
//! continue each other become one ([`push`]), and empty ones wait for the next append of their shard ([`Outbox`]).
//!
//! Invariant
//!   C14  A merged append is one that its leader could have sent: one term, consecutive entries, the later commit index. A shard's
//!        messages to a peer keep their order. Only empty appends are delayed, until the first step after [`DELAY_MAX`].
//!
//! So a follower may apply that much later. No acknowledgement depends on it (C2), and its reads go by what it has applied (R6).

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::{NodeId, ShardId, bank};
use raft::eraftpb::MessageType::{MsgAppend, MsgAppendResponse};

use crate::RaftMessage;

/// Longer than a busy shard takes to its next entry, and far below the lag of reads at followers.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// Entries of a merged append, and their bytes. Beyond that the next append begins.
const MERGED_MAX: (usize, usize) = (64, 64 << 10);

/// For one peer, in order.
type Messages = Vec<(ShardId, RaftMessage)>;

fn can_merge(first: &RaftMessage, next: &RaftMessage) -> bool {
    [first, next].iter().all(|m| m.msg_type == MsgAppend && m.context.is_empty())
        && first.term == next.term
        && first.index + first.entries.len() as u64 == next.index
        && first.entries.len() + next.entries.len() <= MERGED_MAX.0
        && first.entries.iter().chain(next.entries.iter()).map(|e| e.data.len()).sum::<usize>()
            <= MERGED_MAX.1
}

/// Adds a message, as part of the last one if it can.
pub(crate) fn push(messages: &mut Messages, shard: ShardId, mut next: RaftMessage) {
    match messages.last_mut() {
        Some((of, last))
            if (*of == shard || bank::has("appends-merged-across-shards")) && can_merge(last, &next) =>
        {
            last.commit = next.commit;
            next.take_entries().into_iter().for_each(|entry| last.entries.push(entry));
        }
        _ => messages.push((shard, next)),
    }
}

/// What waits for one peer.
#[derive(Default)]
struct Peer {
    ready: Messages,
    /// The last empty append of each shard that has sent nothing since, and when it is due.
    delayed: BTreeMap<ShardId, (Duration, RaftMessage)>,
}

impl Peer {
    fn add(&mut self, now: Duration, shard: ShardId, message: RaftMessage) {
        let mut due = now + DELAY_MAX;
        match self.delayed.remove(&shard) {
            // The new one begins at the same index, so it says all that the empty one did.
            Some((earlier, empty)) if can_merge(&empty, &message) => due = earlier,
            Some((_, empty)) => self.ready.push((shard, empty)),
            None => {}
        }
        match message.msg_type {
            MsgAppend if message.entries.is_empty() => drop(self.delayed.insert(shard, (due, message))),
            MsgAppend | MsgAppendResponse => push(&mut self.ready, shard, message),
            // The right half of a split may ask for votes, and it exists only where the split is applied.
            _ => {
                self.release();
                self.ready.push((shard, message));
            }
        }
    }

    fn release(&mut self) {
        self.ready.extend(std::mem::take(&mut self.delayed).into_iter().map(|(shard, (_, m))| (shard, m)));
    }

    fn next_due(&self) -> Option<Duration> {
        self.delayed.values().map(|(due, _)| *due).min()
    }
}

/// Messages by peer. Times are those of the monotonic clock.
#[derive(Default)]
pub(crate) struct Outbox(BTreeMap<NodeId, Peer>);

impl Outbox {
    pub(crate) fn add(&mut self, now: Duration, to: NodeId, messages: Messages) {
        let peer = self.0.entry(to).or_default();
        messages.into_iter().for_each(|(shard, message)| peer.add(now, shard, message));
    }

    /// When [`Outbox::take_due`] has to be called again.
    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.0.values().filter_map(Peer::next_due).min()
    }

    pub(crate) fn take_due(&mut self, now: Duration) -> impl Iterator<Item = (NodeId, Messages)> {
        self.0.iter_mut().filter_map(move |(to, peer)| {
            if peer.next_due().is_some_and(|due| due <= now) {
                peer.release();
            }
            (!peer.ready.is_empty()).then(|| (*to, std::mem::take(&mut peer.ready)))
        })
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{Entry, MessageType::MsgHeartbeat};

    use super::*;

    const SHARD: ShardId = ShardId(2);

    fn append(after: u64, upto: u64, commit: u64) -> RaftMessage {
        let entries = (after + 1..=upto).map(|index| Entry { index, ..Entry::default() }).collect();
        RaftMessage { msg_type: MsgAppend, index: after, entries, commit, ..RaftMessage::default() }
    }

    #[test]
    fn c14_only_appends_that_continue_each_other_merge() {
        let mut merged = Vec::new();
        for message in [append(5, 5, 3), append(5, 6, 3), append(6, 8, 4), append(8, 8, 5)] {
            push(&mut merged, SHARD, message);
        }
        assert_eq!(merged, [(SHARD, append(5, 8, 5))]);
        let mut large = append(8, 9, 5);
        large.entries[0].data = vec![0; MERGED_MAX.1 + 1].into();
        for (shard, apart) in [
            (ShardId(3), append(8, 9, 5)),
            (SHARD, append(9, 10, 5)),
            (SHARD, append(7, 9, 5)),
            (SHARD, append(8, 8 + MERGED_MAX.0 as u64, 5)),
            (SHARD, large),
            (SHARD, RaftMessage { term: 1, ..append(8, 9, 5) }),
            (SHARD, RaftMessage { msg_type: MsgHeartbeat, ..append(8, 8, 5) }),
        ] {
            let mut messages = merged.clone();
            push(&mut messages, shard, apart.clone());
            assert_eq!(messages, [merged[0].clone(), (shard, apart)]);
        }
    }

    #[test]
    fn c14_only_its_own_shard_takes_a_commit_index_along() {
        let (mut outbox, now) = (Outbox::default(), Duration::ZERO);
        let mut send = |shard, message| {
            outbox.add(now, NodeId(1), vec![(shard, message)]);
            Vec::from_iter(outbox.take_due(now).flat_map(|(_, messages)| messages).map(|(_, m)| m))
        };
        assert_eq!(send(SHARD, append(5, 5, 4)), []);
        assert_eq!(send(ShardId(3), append(1, 2, 1)), [append(1, 2, 1)]);
        assert_eq!(send(SHARD, append(3, 5, 4)), [append(5, 5, 4), append(3, 5, 4)]);
    }

    #[test]
    fn c14_a_commit_index_waits_for_the_next_message_but_not_for_long() {
        let (mut outbox, soon) = (Outbox::default(), DELAY_MAX / 2);
        let heartbeat = (ShardId(3), RaftMessage { msg_type: MsgHeartbeat, ..RaftMessage::default() });
        for peer in 1..=3 {
            outbox.add(Duration::ZERO, NodeId(peer), vec![(SHARD, append(5, 5, 4))]);
        }
        assert_eq!(outbox.take_due(soon).count(), 0);
        outbox.add(soon, NodeId(1), vec![(SHARD, append(5, 6, 4))]);
        outbox.add(soon, NodeId(2), vec![heartbeat.clone()]);
        outbox.add(soon, NodeId(3), vec![(SHARD, append(5, 5, 5))]);
        assert_eq!(
            Vec::from_iter(outbox.take_due(soon)),
            [
                (NodeId(1), vec![(SHARD, append(5, 6, 4))]),
                (NodeId(2), vec![(SHARD, append(5, 5, 4)), heartbeat])
            ]
        );
        assert_eq!(outbox.next_due(), Some(DELAY_MAX));
        assert_eq!(Vec::from_iter(outbox.take_due(DELAY_MAX)), [(NodeId(3), vec![(SHARD, append(5, 5, 5))])]);
        assert_eq!(outbox.next_due(), None);
    }
}
