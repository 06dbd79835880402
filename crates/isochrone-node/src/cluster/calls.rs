//! What nodes ask of each other for placement and healing, with its encoding. Every call may be repeated or arrive late.

use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_u64};
use isochrone_base::{Bytes, Key, Members, NodeId, RangeSet, ShardId, Timestamp};
use isochrone_kv::Error;
use isochrone_placement::{Descriptor, Health, Node, Reason, Settings, Shard, TargetReplicas};
use isochrone_shard::Admin;
use isochrone_shard::locks::MovedLock;
use isochrone_shard::reads::grants::{GrantRequest, IndexId};

use super::Cluster;
use super::healing::stalls;
use super::healing::witness::Mark;
use super::liveness::support::Support;
use super::message::{
    Answer, HeldLock, Kind, Message, Reclaim, put_shard_keys, put_text, take_bool, take_shard_keys, take_text,
};
use super::routes::descriptor;
use crate::services::error;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Call {
    /// Your replicas of these keys. Answer: `Vec<Descriptor>`.
    Locate(Vec<Key>),
    /// You, and the shards that you lead. Answer: `(Node, Vec<Shard>)`.
    Survey,
    /// You are about to get a replica of this shard.
    Expect(Descriptor),
    /// Log this in the shard of a key, which you lead.
    Administer(Key, Admin),
    /// M2: answer when you hold this shard durably, frozen at this epoch.
    Frozen(ShardId, u64),
    /// Log a checkpoint in the shard of a key, which you lead. Answer: its number, a `u64`.
    Checkpoint(Key),
    /// The hash of your replica at a checkpoint. Answer: `u64`.
    Checksum(ShardId, u64),
    /// Your replica of this shard differs from the majority.
    Differs(ShardId),
    /// My log is so far. Answer: `Testimony`.
    Witness(Mark),
    /// May I drop all my replicas, and be refilled? Answer: `bool`.
    MayRefill,
    /// Your replicas, and where their logs end. Answer: `Vec<Remnant>`.
    LogEnds,
    /// Make your replica the whole group.
    Force(ShardId),
    /// Answer: your samples of transactions, and your processor time. This and the next three are of cluster
    /// version 4.
    Traffic,
    /// Part these keys from the others of their shard, which you lead, if it still has this epoch.
    SplitOff(RangeSet, u64),
    /// Halve their shard for a repair, if it is too large. They are one half if they have about half its bytes.
    Halve(RangeSet, u64),
    /// Flush your engine, because a merge is about to wait for that.
    Flush,
    /// Take leaderships again.
    Undrain,
    /// These shards wait for missing voters, because my log was truncated. Since cluster version 3.
    Stalled(stalls::Report),
    /// Raise your clock to this. Answer: `Reading`. This and the following are of cluster version 3.
    Observe(Timestamp),
    /// You are about to lead the shard that begins with this key: hold these locks.
    AdoptLocks(Key, Vec<MovedLock>),
    /// I hold these locks of your transactions. Answer: those that were given back, a `Vec<HeldLock>`.
    LocksMoved(Vec<HeldLock>),
    /// Send me the locks of the frozen shard that begins with this key.
    SendLocks(Key),
    /// I am the new leader of these keys: send your locks. Answer: your clock and `Reclaimed`. This and the
    /// next are of cluster version 4.
    Reclaim(Reclaim),
    /// My unlocks may have been lost: check all my locks for orphans.
    CheckLocks,
    /// Run a round for me, as my hub. Answer: `(Reading, Vec<NodeId>)`. This and the next two are of cluster
    /// version 4.
    ObserveRegion(Timestamp),
    /// As `Observe`, from your hub. Answer: `Reading`, and whether you promise to write nothing.
    Poll(Timestamp),
    /// I am about to write: rely on my promise no longer. Answer: `Timestamp`.
    Revoke,
    /// Extend my lease, which ends then. Answer: `Timestamp`. This and the next two are of cluster version 4.
    Extend(Timestamp),
    /// Extend no lease that ends at or below this. Answer: your uptime and your promises.
    Withdraw(Timestamp),
    /// Begin a new lease, because the meta range is about to be recovered.
    CloseLease,
    /// Up to when can your replicas of these keys be read, and since when are they intact? Answer: a
    /// `Vec<Option<(Timestamp, Timestamp)>>`. Since cluster version 4.
    Readable(Vec<Key>),
    /// Give back the read lease that this process of yours holds. Answer: your highest read, a `Timestamp`.
    /// Since cluster version 4.
    ReturnLease(ShardId, IndexId, u64),
    /// Give me global leases on these shards, which you lead. Answer: a `Vec<Option<Grant>>`. Since cluster
    /// version 4.
    RenewLeases(Vec<GrantRequest>),
    /// Who stores this key, whose shard you lead? Answer: `Holders`. This and the next are of cluster version
    /// 4.
    Holders(Key),
    /// Split the shard that you lead at this key.
    SplitAt(Key),
}

impl Message for Call {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Call::Locate(keys) => {
                (1, keys.len() as u64).put(out);
                keys.iter().for_each(|key| put_bytes(out, key));
            }
            Call::Survey => out.push(2),
            Call::Expect(shard) => (3, shard.clone()).put(out),
            Call::Administer(key, admin) => {
                out.push(4);
                put_bytes(out, key);
                admin.encode(out);
            }
            Call::Frozen(shard, epoch) => (5, (*shard, *epoch)).put(out),
            Call::Checksum(shard, number) => (6, (*shard, *number)).put(out),
            Call::Differs(shard) => (7, *shard).put(out),
            Call::Witness(mark) => (8, *mark).put(out),
            Call::MayRefill => out.push(9),
            Call::LogEnds => out.push(10),
            Call::Stalled(report) => (14, report.clone()).put(out),
            Call::Observe(snapshot) => {
                out.push(15);
                put_ts(out, *snapshot);
            }
            Call::AdoptLocks(key, locks) => {
                out.push(16);
                put_bytes(out, key);
                locks.put(out);
            }
            Call::LocksMoved(locks) => {
                out.push(17);
                locks.put(out);
            }
            Call::SendLocks(key) => {
                out.push(18);
                put_bytes(out, key);
            }
            Call::Reclaim(reclaim) => {
                out.push(19);
                reclaim.put(out);
            }
            Call::CheckLocks => out.push(20),
            Call::ObserveRegion(proposed) => (28, *proposed).put(out),
            Call::Poll(snapshot) => (29, *snapshot).put(out),
            Call::Revoke => out.push(30),
            Call::Undrain => out.push(12),
            Call::Traffic => out.push(21),
            Call::SplitOff(keys, epoch) | Call::Halve(keys, epoch) => {
                out.push(if matches!(self, Call::Halve(..)) { 24 } else { 22 });
                keys.encode(out);
                epoch.put(out);
            }
            Call::Flush => out.push(23),
            Call::Checkpoint(key) => {
                out.push(13);
                put_bytes(out, key);
            }
            Call::Force(shard) => (11, *shard).put(out),
            Call::Extend(held) => (25, *held).put(out),
            Call::Withdraw(at) => (26, *at).put(out),
            Call::CloseLease => out.push(27),
            Call::RenewLeases(requests) => {
                out.push(40);
                requests.put(out);
            }
            Call::Readable(keys) => {
                out.push(50);
                put_u64(out, keys.len() as u64);
                keys.iter().for_each(|key| put_bytes(out, key));
            }
            Call::Holders(key) | Call::SplitAt(key) => {
                out.push(if matches!(self, Call::Holders(_)) { 60 } else { 61 });
                put_bytes(out, key);
            }
            Call::ReturnLease(shard, IndexId { table, index }, incarnation) => {
                (31, (*shard, *incarnation)).put(out);
                (u64::from(*table), u64::from(*index)).put(out);
            }
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match r.u8()? {
            50 => Call::Readable((0..r.count(1)?).map(|_| r.key()).collect::<Result<_, _>>()?),
            1 => Call::Locate((0..r.count(1)?).map(|_| r.key()).collect::<Result<_, _>>()?),
            2 => Call::Survey,
            3 => Call::Expect(Message::take(r)?),
            4 => Call::Administer(r.key()?, Admin::decode(r)?),
            5 => Call::Frozen(Message::take(r)?, r.u64()?),
            6 => Call::Checksum(Message::take(r)?, r.u64()?),
            7 => Call::Differs(Message::take(r)?),
            8 => Call::Witness(Message::take(r)?),
            9 => Call::MayRefill,
            10 => Call::LogEnds,
            11 => Call::Force(Message::take(r)?),
            12 => Call::Undrain,
            13 => Call::Checkpoint(r.key()?),
            14 => Call::Stalled(Message::take(r)?),
            15 => Call::Observe(r.ts()?),
            16 => Call::AdoptLocks(r.key()?, Vec::take(r)?),
            17 => Call::LocksMoved(Vec::take(r)?),
            18 => Call::SendLocks(r.key()?),
            19 => Call::Reclaim(Message::take(r)?),
            20 => Call::CheckLocks,
            21 => Call::Traffic,
            22 => Call::SplitOff(RangeSet::decode(r)?, r.u64()?),
            23 => Call::Flush,
            24 => Call::Halve(RangeSet::decode(r)?, r.u64()?),
            25 => Call::Extend(r.ts()?),
            26 => Call::Withdraw(r.ts()?),
            27 => Call::CloseLease,
            28 => Call::ObserveRegion(r.ts()?),
            29 => Call::Poll(r.ts()?),
            30 => Call::Revoke,
            31 => {
                let (shard, incarnation) = Message::take(r)?;
                Call::ReturnLease(shard, IndexId { table: r.u32()?, index: r.u32()? }, incarnation)
            }
            40 => Call::RenewLeases(Vec::take(r)?),
            60 => Call::Holders(r.key()?),
            61 => Call::SplitAt(r.key()?),
            _ => return Err(DecodeError::Invalid("call")),
        })
    }
}

impl Message for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, *self);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        r.u64()
    }
}

impl Message for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        take_bool(r)
    }
}

impl<A: Message, B: Message> Message for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok((A::take(r)?, B::take(r)?))
    }
}

impl Message for Descriptor {
    fn put(&self, out: &mut Vec<u8>) {
        (self.shard, self.epoch).put(out);
        put_shard_keys(out, &self.ranges, &self.founding_key);
        self.members.encode(out);
        (self.leader, self.term).put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let ((shard, epoch), (ranges, founding_key), members) =
            (Message::take(r)?, take_shard_keys(r)?, Members::decode(r)?);
        Ok(Descriptor {
            shard,
            ranges,
            founding_key,
            epoch,
            members,
            leader: Message::take(r)?,
            term: r.u64()?,
        })
    }
}

/// What its leader knows.
impl Message for Shard {
    fn put(&self, out: &mut Vec<u8>) {
        self.at.put(out);
        (self.applied, (self.bytes, self.load)).put(out);
        self.remote.put(out);
        if self.is_grouped {
            (2, self.boundaries.len() as u64).put(out);
            self.boundaries.iter().for_each(|key| put_bytes(out, key));
        } else {
            out.push(u8::from(!self.boundaries.is_empty()));
        }
        self.merging.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let at = Descriptor::take(r)?;
        let ((applied, (bytes, load)), remote) = Message::take(r)?;
        let (is_grouped, boundaries) = match r.u8()? {
            0 => (false, Vec::new()),
            1 => (false, vec![at.ranges.start().to_vec()]),
            2 => (true, (0..r.count(1)?).map(|_| r.key()).collect::<Result<_, _>>()?),
            _ => return Err(DecodeError::Invalid("boundaries")),
        };
        let merging = take_bool(r)?;
        if at.members.is_empty() {
            return Err(DecodeError::Invalid("members"));
        }
        Ok(Shard { applied, bytes, load, remote, boundaries, is_grouped, merging, ..at.into() })
    }
}

/// What it knows itself.
impl Message for Node {
    fn put(&self, out: &mut Vec<u8>) {
        put_text(out, &self.locality.to_string());
        out.push(self.health as u8);
        (self.volatile, (self.replicas, self.commits)).put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let locality = take_text(r)?.parse().map_err(|_| DecodeError::Invalid("locality"))?;
        let health = *[Health::Live, Health::Draining, Health::Full]
            .get(usize::from(r.u8()?))
            .ok_or(DecodeError::Invalid("health"))?;
        let (volatile, (replicas, commits)) = Message::take(r)?;
        Ok(Node { locality, volatile, replicas, commits, ..Node::unknown(health) })
    }
}

/// In the byte of a move's reason: replicas without a vote follow. Since cluster version 4.
const HAS_NON_VOTERS: u8 = 0x80;

impl Message for TargetReplicas {
    fn put(&self, out: &mut Vec<u8>) {
        self.voters.put(out);
        out.push(self.reason as u8 | if self.non_voters.is_empty() { 0 } else { HAS_NON_VOTERS });
        put_ts(out, self.since);
        if !self.non_voters.is_empty() {
            self.non_voters.put(out);
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (voters, byte, since) = (Vec::take(r)?, r.u8()?, r.ts()?);
        let reason = Reason::ALL.get(usize::from(byte & !HAS_NON_VOTERS));
        let reason = reason.ok_or(DecodeError::Invalid("reason of a move"))?.0;
        let non_voters = if byte & HAS_NON_VOTERS == 0 { Vec::new() } else { Vec::take(r)? };
        Ok(TargetReplicas { voters, non_voters, reason, since })
    }
}

impl Message for Settings {
    fn put(&self, out: &mut Vec<u8>) {
        Settings::encode(self, out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Settings::decode(r)
    }
}

pub(super) fn encode<T: Message>(result: Result<T, Error>) -> Bytes {
    Answer(result).encode().into()
}

impl Cluster {
    /// Asks a node, which may be this one.
    pub(super) async fn order<T: Message>(
        &self,
        node: NodeId,
        call: &Call,
        wait_max: Duration,
    ) -> Result<T, Error> {
        if node != self.identity.node {
            return self.ask_raw(node, Kind::Call.wrap(&call.encode()), wait_max).await;
        }
        let answer =
            self.within(wait_max, async { Ok(Box::pin(self.obey(node, call.clone())).await) }).await?;
        Answer::decode(answer).map_err(|e| Error::Internal(e.to_string()))?.0
    }

    /// Asks several nodes at once.
    pub(super) async fn order_all<T: Message>(
        &self,
        nodes: Vec<NodeId>,
        call: &Call,
        wait_max: Duration,
    ) -> Vec<(NodeId, Result<T, Error>)> {
        futures_util::future::join_all(
            nodes.into_iter().map(|node| async move { (node, self.order(node, call, wait_max).await) }),
        )
        .await
    }

    pub(super) async fn obey(&self, from: NodeId, call: Call) -> Bytes {
        let shards = self.local.shards();
        match call {
            Call::Locate(keys) => encode(Ok(Vec::from_iter(
                keys.iter().filter_map(|k| shards.of_key(k)).map(|s| descriptor(s.meta())),
            ))),
            Call::Stalled(report) => {
                self.router.stalls.hear(from, report, self.clock.monotonic_ns());
                encode(Ok(()))
            }
            Call::Readable(keys) => encode(Ok(self.readable_at(&keys))),
            Call::Observe(snapshot) => encode(self.router.observer.reading(from, snapshot)),
            Call::ObserveRegion(proposed) => {
                encode(self.router.observer.observe_region(from, proposed).await)
            }
            Call::Poll(snapshot) => encode(self.router.observer.answer_poll(from, snapshot)),
            Call::Revoke => encode(self.router.observer.answer_revocation(from, self.clocks.fault())),
            Call::ReturnLease(shard, index, asker) => encode(self.return_lease(shard, index, asker)),
            Call::RenewLeases(all) => encode(Ok(Vec::from_iter(all.iter().map(|one| self.grant(from, one))))),
            Call::AdoptLocks(key, locks) => {
                self.adopt_locks(key, locks).await;
                encode(Ok(()))
            }
            Call::LocksMoved(locks) => encode(Ok(self.locks_moved(from, locks))),
            Call::SendLocks(key) => {
                self.send_locks(&key, from).await;
                encode(Ok(()))
            }
            Call::Reclaim(reclaim) => encode(self.answer_reclaim(from, &reclaim)),
            Call::CheckLocks => encode(self.check_all_locks(from).await),
            Call::Survey => encode(Ok(self.report())),
            Call::Traffic => encode(Ok(self.report_traffic())),
            Call::SplitOff(keys, epoch) => encode(self.split_off_here(keys, epoch).await),
            Call::Halve(keys, epoch) => encode(self.halve_here(keys, epoch).await),
            Call::Holders(key) => encode(self.holders_here(&key).await),
            Call::SplitAt(key) => encode(self.split_and_report(key, "zone").await),
            Call::Flush => encode(self.flush().await),
            Call::Expect(shard) => {
                if shard.ranges.iter().all(|range| shards.ranges(range).is_empty()) {
                    self.groups.expect(shard.shard);
                }
                encode(Ok(()))
            }
            Call::Administer(key, admin) => encode(self.local.administer(&key, admin).await.map_err(error)),
            Call::Frozen(shard, epoch) => encode(self.hold_frozen((shard, epoch)).await),
            Call::Checkpoint(key) => encode(self.checkpoint(&key).await),
            Call::Checksum(shard, number) => encode(self.checksum(shard, number).await),
            Call::Differs(shard) => {
                self.found_damage(format!("the replica of shard {shard} differs from the others"));
                encode(Ok(()))
            }
            Call::Witness(mark) => encode(Ok(self.testify(from, mark))),
            Call::MayRefill => encode(Ok(self.lets_refill(from))),
            Call::Undrain => {
                self.liveness.set_draining(false);
                encode(Ok(()))
            }
            Call::LogEnds => encode(self.log_ends().await),
            Call::Force(shard) => encode(self.force(shard).await),
            Call::Extend(held) => encode(Support(self).promise(from, held)),
            Call::Withdraw(at) => encode(Support(self).withdraw(at)),
            Call::CloseLease => {
                self.liveness.close();
                encode(Ok(()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_bytes_are_refused_or_come_back(bytes in proptest::collection::vec(0u8..64, 0..40)) {
            fn check<T: Message + PartialEq + std::fmt::Debug>(bytes: &[u8]) {
                if let Ok(x) = T::take(&mut Reader::new(Bytes::copy_from_slice(bytes))) {
                    assert_eq!(T::decode(x.encode().into()), Ok(x));
                }
            }
            check::<Call>(&bytes);
            check::<Node>(&bytes);
            check::<isochrone_placement::Sample>(&bytes);
            check::<Shard>(&bytes);
            check::<TargetReplicas>(&bytes);
            check::<Settings>(&bytes);
        }
    }
}
