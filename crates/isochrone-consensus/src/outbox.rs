//! Merges and delays appends, so that the same entries need fewer messages (ADR 28).
//!
//! raft-rs makes an append for each proposal, and an empty one whenever the commit index moves. Each is answered. Here appends that
//! continue each other become one ([`push`]), and empty ones wait for the next message to their peer ([`Outbox`]).
//!
//! Invariant
//!   C14  A merged append is one that its leader could have sent: one term, consecutive entries, the later commit index. Messages to a
//!        peer keep their order. Only empty appends are delayed, until the first step after [`DELAY_MAX`].
//!
//! So a follower may apply that much later. No acknowledgement depends on it (C2), and its reads go by what it has applied (R6).

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::{NodeId, ShardId, bank};
use raft::eraftpb::MessageType::MsgAppend;

use crate::RaftMessage;

/// Longer than a busy client takes to its next commit.
const DELAY_MAX: Duration = Duration::from_millis(2);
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

/// Messages by peer, and when they are due. Times are those of the monotonic clock.
#[derive(Default)]
pub(crate) struct Outbox(BTreeMap<NodeId, (Duration, Messages)>);

impl Outbox {
    pub(crate) fn add(&mut self, now: Duration, to: NodeId, messages: Messages) {
        let (due, waiting) = self.0.entry(to).or_insert((now + DELAY_MAX, Vec::new()));
        for (shard, message) in messages {
            if message.msg_type != MsgAppend || !message.entries.is_empty() {
                *due = now;
            }
            push(waiting, shard, message);
        }
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.0.values().map(|(due, _)| *due).min()
    }

    pub(crate) fn take_due(&mut self, now: Duration) -> impl Iterator<Item = (NodeId, Messages)> {
        self.0.extract_if(.., move |_, (due, _)| *due <= now).map(|(to, (_, messages))| (to, messages))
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
