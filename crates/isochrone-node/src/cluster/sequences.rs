//! Sequences of unversioned rows on this node, and the calls that reach their sequencers on others.
//!
//!     call     kind | sequence | what the handler reads
//!     answer   0 | what the handler wrote,  or  1 | the leader as far as the node knows (0: nobody)

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, Weak};
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::sync::{read, write};
use isochrone_base::{Bytes, Key, NodeId, version};
use isochrone_kv::sequence::{Append, Handler, Rows, Sequences, Wakeups};
use isochrone_kv::{BoxFuture, Error};
use isochrone_net::{CallError, Lane};
use tokio::sync::Notify;

use super::Cluster;
use super::message::Kind;
use crate::services::error;

const ANSWERED: u8 = 0;
const NOT_HERE: u8 = 1;
/// Nodes that one call tries.
const HOPS_MAX: usize = 4;

/// The handlers of this node, by the prefixes of their sequences.
pub(super) type Sequencers = RwLock<BTreeMap<Key, Weak<dyn Handler>>>;

impl Cluster {
    async fn answer_here(&self, sequence: &[u8], call: Bytes) -> Option<Bytes> {
        let handler =
            read(&self.sequencers).iter().find(|(prefix, _)| sequence.starts_with(prefix))?.1.upgrade();
        handler.filter(|_| self.router.leads(sequence))?.answer(sequence, call).await
    }

    /// A call of another node.
    pub(super) async fn answer_for_sequence(&self, body: Bytes) -> Result<Bytes, String> {
        let mut r = Reader::new(body);
        let sequence = r.key().map_err(|e| e.to_string())?;
        let call = r.take(r.remaining()).map_err(|e| e.to_string())?;
        if let Some(answer) = self.answer_here(&sequence, call).await {
            return Ok([&[ANSWERED][..], &answer].concat().into());
        }
        let mut out = vec![NOT_HERE];
        put_u64(&mut out, Sequences::leader(self, &sequence).map_or(0, |node| u64::from(node.0)));
        Ok(out.into())
    }

    async fn call_leader(&self, sequence: &[u8], call: Bytes, wait_max: Duration) -> Result<Bytes, Error> {
        let no_leader = || {
            self.router.mark_stale(sequence);
            Error::Unavailable("the shard has no leader that this node can reach".into())
        };
        let (shard, nodes) = self.router.shard_at(sequence).ok_or_else(no_leader)?;
        let (mut named, mut others) = (nodes.first().copied(), nodes.into_iter().skip(1));
        let mut guess = || others.find(|node| self.router.is_worth_a_guess(*node));
        let mut payload = vec![Kind::Sequence as u8];
        put_bytes(&mut payload, sequence);
        payload.extend_from_slice(&call);
        let (payload, mut asked) = (Bytes::from(payload), vec![self.identity.node]);
        while let Some(node) = named.take().or_else(&mut guess).filter(|_| asked.len() <= HOPS_MAX) {
            if asked.contains(&node) {
                continue;
            }
            asked.push(node);
            let answer = self.network.call(node, Lane::Session, payload.clone(), wait_max).await;
            let has_answered = answer.as_ref().is_ok_and(|answer| answer.first() == Some(&ANSWERED));
            self.router.note_leader(shard, has_answered.then_some(node));
            match answer {
                Ok(answer) if has_answered => return Ok(answer.slice(1..)),
                Ok(answer) => {
                    let mut r = Reader::new(answer);
                    named = r.u8().and_then(|_| r.u32()).ok().filter(|n| *n != 0).map(NodeId);
                }
                Err(CallError::NotSent(_)) => {}
                Err(lost) => {
                    self.router.mark_stale(sequence);
                    return Err(Error::Unavailable(format!("node {node}: {lost}")));
                }
            }
        }
        Err(no_leader())
    }
}

impl Sequences for Cluster {
    fn rows(&self, sequence: &[u8]) -> Option<Arc<dyn Rows>> {
        self.local.shards().rows(sequence)
    }

    fn signal(&self, sequence: &[u8]) -> Arc<Notify> {
        self.local.shards().signal(sequence)
    }

    fn wakeups(&self) -> Arc<Wakeups> {
        self.local.shards().wakeups()
    }

    fn leader(&self, sequence: &[u8]) -> Option<NodeId> {
        match self.local.shards().of_key(sequence) {
            Some(shard) => shard.leader_and_voters().0,
            None => self.router.leader(sequence),
        }
    }

    fn append(&self, append: Append) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if !self.version().has(version::SEQUENCES) {
                return Err(Error::Unavailable(version::refusal_with_hint("the use of topics")));
            }
            self.local.append(append).await.map_err(error)
        })
    }

    fn confirm<'a>(&'a self, sequence: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let not_led = || Error::Unavailable("this node does not lead the shard".into());
            let shard = self.local.shards().of_key(sequence).ok_or_else(not_led)?.id();
            let index = self.groups.read_index(shard).await.map_err(|_| not_led())?;
            self.local.await_index(shard, index, sequence).await.map_err(error)
        })
    }

    fn call<'a>(
        &'a self,
        sequence: &'a [u8],
        call: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            if !self.version().has(version::SEQUENCES) {
                return Err(Error::Unavailable(version::refusal_with_hint("the use of topics")));
            }
            if !self.router.leads(sequence) {
                return self.call_leader(sequence, call, wait_max).await;
            }
            let answer = tokio::select! {
                biased;
                answer = self.answer_here(sequence, call) => answer,
                () = self.env.timer.sleep(wait_max) => None,
            };
            answer.ok_or_else(|| Error::Unavailable("the sequencer of this node does not answer".into()))
        })
    }

    fn set_handler(&self, prefix: &[u8], handler: Weak<dyn Handler>) {
        write(&self.sequencers).insert(prefix.to_vec(), handler);
    }

    fn cluster_id(&self) -> u64 {
        self.identity.cluster as u64
    }
}
