//! The messages between nodes, and their encoding.
//!
//! The first byte of every payload says what it is ([`Kind`]); a version byte follows, then the fields in the order of
//! the structs. Raft's messages and the requests to shards have encodings of their own (crates consensus and shard):
//! here they are bytes behind the kind.
//!
//! Any bytes that are not a message are an error, never a panic, and never allocate more than they hold.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::{
    Bytes, Key, KeyRange, LogIndex, Members, NodeId, RangeSet, ShardId, Term, Timestamp, TxnId,
};
use isochrone_kv::{ClockInfo, Error, TxnInfo};
use isochrone_shard::{Closed, ClosedNews};

mod locks;
pub use locks::{Blockers, HeldLock, Reclaim, Reclaimed, Wait};

/// Version of the messages that are encoded here.
const VERSION: u8 = 1;
/// Version of news that say the cluster version.
const VERSION_NEWS: u8 = 2;

/// What a payload is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// From an operator's program: see crate api.
    Admin = 0,
    /// Raft messages, one way.
    Raft = 1,
    /// A request to a shard.
    Shard = 2,
    /// Locks given back, one way.
    Unlock = 3,
    /// News of the sender; answered with news.
    News = 4,
    /// A part of a snapshot.
    Snapshot = 5,
    /// From one gateway's query layer to another's.
    Gateway = 6,
    /// Become a member: from the node that was told to `init`.
    Adopt = 7,
    /// May I join? From a node without an identity to a running cluster.
    Register = 8,
    /// What a node does for others beside shards: see [`Ask`].
    Ask = 9,
    /// Closed timestamps of shards that the sender leads, one way ([`ClosedNews`]).
    Closed = 10,
    /// Placement and healing: see the module `calls`. Cluster version 2.
    Call = 11,
    /// Descriptors of shards that the sender leads, one way. Cluster version 2.
    Routes = 12,
    /// Wait for my `init`: to a node without an identity.
    Reserve = 13,
    /// How far the quiet shards that the sender leads are closed, one way. Cluster version 2.
    Quiet = 14,
    /// A request to a shard, after the context of its trace. Cluster version 3.
    Traced = 15,
    /// A call to the sequencer of a sequence. Cluster version 3.
    Sequence = 16,
    /// A probe of the direct link, with reports on links and speed. Cluster version 4.
    Probe = 17,
    /// Another payload, on its way through relays. Cluster version 4.
    Relayed = 18,
    /// Locks given back or lowered, after the sender's clock, one way. Cluster version 4.
    StampedUnlock = 19,
    /// A question about the rows that the receiver of a snapshot has. Cluster version 4.
    Inventory = 20,
    /// A question for the samples and events of a node. Cluster version 4.
    History = 21,
}

impl Kind {
    /// Takes the first byte off a payload.
    pub fn split(payload: &Bytes) -> Result<(Kind, Bytes), DecodeError> {
        let all = [
            Kind::Admin,
            Kind::Raft,
            Kind::Shard,
            Kind::Unlock,
            Kind::News,
            Kind::Snapshot,
            Kind::Gateway,
            Kind::Adopt,
            Kind::Register,
            Kind::Ask,
            Kind::Closed,
            Kind::Call,
            Kind::Routes,
            Kind::Reserve,
            Kind::Quiet,
            Kind::Traced,
            Kind::Sequence,
            Kind::Probe,
            Kind::Relayed,
            Kind::StampedUnlock,
            Kind::Inventory,
            Kind::History,
        ];
        let first = *payload.first().ok_or(DecodeError::Truncated(0))?;
        let kind =
            all.into_iter().find(|k| *k as u8 == first).ok_or(DecodeError::Invalid("kind of message"))?;
        Ok((kind, payload.slice(1..)))
    }

    /// Puts the kind in front of a body.
    pub fn wrap(self, body: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(1 + body.len());
        out.push(self as u8);
        out.extend_from_slice(body);
        out.into()
    }
}

/// Something with an encoding.
pub trait Message: Sized {
    /// Appends the fields.
    fn put(&self, out: &mut Vec<u8>);
    /// Reads the fields.
    fn take(r: &mut Reader) -> Result<Self, DecodeError>;

    /// Version and fields.
    fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        self.put(&mut out);
        out
    }

    /// The inverse of [`Message::encode`].
    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        if r.u8()? != VERSION {
            return Err(DecodeError::Invalid("version of a message between nodes"));
        }
        let message = Self::take(&mut r)?;
        r.finish()?;
        Ok(message)
    }
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

pub(super) fn take_text(r: &mut Reader) -> Result<String, DecodeError> {
    String::from_utf8(r.bytes()?.to_vec()).map_err(|_| DecodeError::Invalid("text"))
}

fn put_node(out: &mut Vec<u8>, node: NodeId) {
    put_u64(out, u64::from(node.0));
}

fn take_node(r: &mut Reader) -> Result<NodeId, DecodeError> {
    Ok(NodeId(r.u32()?))
}

pub(super) fn put_range(out: &mut Vec<u8>, range: &KeyRange) {
    put_bytes(out, &range.start);
    put_bytes(out, &range.end);
}

pub(super) fn take_range(r: &mut Reader) -> Result<KeyRange, DecodeError> {
    Ok(KeyRange { start: r.key()?, end: r.key()? })
}

/// Appends a shard's keys and founding key. Unless they are one range and its start, as all are before
/// cluster version 4, they follow an empty range.
pub(super) fn put_shard_keys(out: &mut Vec<u8>, ranges: &RangeSet, founding_key: &[u8]) {
    match ranges.iter().as_slice() {
        [only] if only.start == founding_key => put_range(out, only),
        _ => {
            put_range(out, &RangeSet::default().hull());
            ranges.encode(out);
            put_bytes(out, founding_key);
        }
    }
}

pub(super) fn take_shard_keys(r: &mut Reader) -> Result<(RangeSet, Key), DecodeError> {
    let (ranges, founding_key) = match take_range(r)? {
        mark if mark.is_empty() => (RangeSet::decode(r)?, r.key()?),
        only => (only.clone().into(), only.start),
    };
    ranges
        .contains(&founding_key)
        .then_some((ranges, founding_key))
        .ok_or(DecodeError::Invalid("keys of a shard"))
}

pub(super) fn take_bool(r: &mut Reader) -> Result<bool, DecodeError> {
    match r.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid("flag")),
    }
}

impl<T: Message> Message for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_some()));
        if let Some(x) = self {
            x.put(out);
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(if take_bool(r)? { Some(T::take(r)?) } else { None })
    }
}

impl<T: Message> Message for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.len() as u64);
        for x in self {
            x.put(out);
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let n = r.count(1)?;
        // Grows with what is read: an item in memory may be larger than its encoding.
        (0..n).map(|_| T::take(r)).collect()
    }
}

impl Message for () {
    fn put(&self, _out: &mut Vec<u8>) {}

    fn take(_r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(())
    }
}

impl Message for NodeId {
    fn put(&self, out: &mut Vec<u8>) {
        put_node(out, *self);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        take_node(r)
    }
}

/// Where a node can be reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// The node.
    pub node: NodeId,
    /// Its cluster address.
    pub address: String,
}

impl Message for Address {
    fn put(&self, out: &mut Vec<u8>) {
        put_node(out, self.node);
        put_text(out, &self.address);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Address { node: take_node(r)?, address: take_text(r)? })
    }
}

/// What a node tells its peers twice a second.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct News {
    /// Who says so.
    pub node: NodeId,
    /// Its clock.
    pub now: Timestamp,
    /// Where SQL clients connect to it.
    pub sql: String,
    /// It gives its shards away and stops soon.
    pub draining: bool,
    /// Shards it leads.
    pub leaders: u32,
    /// Shards it has a replica of.
    pub replicas: u32,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// Where it saw other nodes.
    pub peers: Vec<Address>,
    /// Its wall clock, as the machine shows it, in microseconds.
    pub wall_us: u64,
    /// Its clock is out of bounds: it serves nobody, and leads nothing if others can.
    pub out_of_service: bool,
    /// The cluster version that it has stored. 1 is not said: the first release would not read it.
    pub version: u32,
    /// How far its time is ahead of its wall clock, in microseconds. Not said at version 1.
    pub ahead_us: i64,
}

impl Message for News {
    fn encode(&self) -> Vec<u8> {
        let mut out = vec![if self.version > 1 { VERSION_NEWS } else { VERSION }];
        self.put(&mut out);
        if self.version > 1 {
            put_u64(&mut out, u64::from(self.version));
            put_u64(&mut out, self.ahead_us.cast_unsigned());
        }
        out
    }

    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let version = r.u8()?;
        if !matches!(version, VERSION | VERSION_NEWS) {
            return Err(DecodeError::Invalid("version of a message between nodes"));
        }
        let news = Self::take(&mut r)?;
        let news = match version {
            VERSION_NEWS => News { version: r.u32()?, ahead_us: r.u64()?.cast_signed(), ..news },
            _ => news,
        };
        r.finish()?;
        Ok(news)
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_node(out, self.node);
        put_ts(out, self.now);
        put_text(out, &self.sql);
        out.push(u8::from(self.draining));
        put_u64(out, u64::from(self.leaders));
        put_u64(out, u64::from(self.replicas));
        put_u64(out, self.uptime_s);
        self.peers.put(out);
        put_u64(out, self.wall_us);
        out.push(u8::from(self.out_of_service));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(News {
            node: take_node(r)?,
            now: r.ts()?,
            sql: take_text(r)?,
            draining: take_bool(r)?,
            leaders: r.u32()?,
            replicas: r.u32()?,
            uptime_s: r.u64()?,
            peers: Vec::take(r)?,
            wall_us: r.u64()?,
            out_of_service: take_bool(r)?,
            version: 1,
            ahead_us: 0,
        })
    }
}

impl Message for ClosedNews {
    fn put(&self, out: &mut Vec<u8>) {
        self.closed.put(out);
        self.wanted.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(ClosedNews { closed: Vec::take(r)?, wanted: Vec::take(r)? })
    }
}

impl Message for Closed {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.shard.0);
        put_u64(out, self.index);
        put_ts(out, self.closed);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Closed { shard: ShardId(r.u64()?), index: r.u64()?, closed: r.ts()? })
    }
}

impl Message for ShardId {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.0);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(ShardId(r.u64()?))
    }
}

/// The identity that a node gets from another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    /// The cluster.
    pub cluster: u128,
    /// The id of the node that is told so.
    pub node: NodeId,
    /// The nodes with the first shards.
    pub voters: Vec<NodeId>,
    /// Where the others are.
    pub peers: Vec<Address>,
}

impl Message for Membership {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.cluster.to_be_bytes());
        put_node(out, self.node);
        self.voters.put(out);
        self.peers.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let cluster = r.take(16)?;
        let cluster =
            u128::from_be_bytes(cluster[..].try_into().map_err(|_| DecodeError::Invalid("cluster id"))?);
        Ok(Membership { cluster, node: take_node(r)?, voters: Vec::take(r)?, peers: Vec::take(r)? })
    }
}

/// A part of a snapshot on its way. The parts of one snapshot are numbered from 0; the last one is empty and carries the
/// Raft message that the snapshot belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotPart {
    /// The shard.
    pub shard: ShardId,
    /// What the snapshot holds is applied up to here.
    pub index: LogIndex,
    /// Term of that entry.
    pub term: Term,
    /// The group's members.
    pub members: Members,
    /// Number of this part.
    pub seq: u64,
    /// The chunk, as the shard crate encodes it; for the last part Raft's message.
    pub body: Bytes,
    /// Nothing follows.
    pub last: bool,
}

impl Message for SnapshotPart {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.shard.0);
        put_u64(out, self.index);
        put_u64(out, self.term);
        self.members.encode(out);
        put_u64(out, self.seq);
        out.push(u8::from(self.last));
        put_bytes(out, &self.body);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (shard, index, term) = (ShardId(r.u64()?), r.u64()?, r.u64()?);
        let (members, seq, last) = (Members::decode(r)?, r.u64()?, take_bool(r)?);
        Ok(SnapshotPart { shard, index, term, members, seq, last, body: r.bytes()? })
    }
}

/// Where one replica stands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// The shard.
    pub shard: ShardId,
    /// Its keys.
    pub ranges: RangeSet,
    /// The key that it holds for life.
    pub founding_key: Key,
    /// Counts the changes of its range and of its members.
    pub epoch: u64,
    /// The members of its group.
    pub members: Members,
    /// Who leads it, as far as this replica knows.
    pub leader: Option<NodeId>,
    /// The term it knows of.
    pub term: Term,
    /// First index of its log here.
    pub first_index: LogIndex,
    /// Last index of its log here.
    pub last_index: LogIndex,
    /// Applied here.
    pub applied: LogIndex,
    /// About the bytes in each of its ranges, or zeros if they were not asked for.
    pub bytes: Vec<u64>,
}

impl Message for ReplicaStatus {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.shard.0);
        put_shard_keys(out, &self.ranges, &self.founding_key);
        put_u64(out, self.epoch);
        self.members.encode(out);
        self.leader.put(out);
        for n in [self.term, self.first_index, self.last_index, self.applied].iter().chain(&self.bytes) {
            put_u64(out, *n);
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (shard, (ranges, founding_key)) = (ShardId(r.u64()?), take_shard_keys(r)?);
        Ok(ReplicaStatus {
            shard,
            founding_key,
            epoch: r.u64()?,
            members: Members::decode(r)?,
            leader: <Option<NodeId> as Message>::take(r)?,
            term: r.u64()?,
            first_index: r.u64()?,
            last_index: r.u64()?,
            applied: r.u64()?,
            bytes: ranges.iter().map(|_| r.u64()).collect::<Result<_, _>>()?,
            ranges,
        })
    }
}

const TXN_STATES: [&str; 4] = ["active", "prepared", "committed", "aborted"];

impl Message for TxnInfo {
    fn put(&self, out: &mut Vec<u8>) {
        put_txn(out, self.txn);
        out.push(TXN_STATES.iter().position(|s| *s == self.state).unwrap_or(0) as u8);
        put_u64(out, u64::from(self.pieces));
        put_u64(out, self.anchor.map_or(0, |s| s.0));
        put_ts(out, self.started.unwrap_or(Timestamp::MIN));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let txn = r.txn()?;
        let state = *TXN_STATES.get(usize::from(r.u8()?)).ok_or(DecodeError::Invalid("state"))?;
        let pieces = r.u32()?;
        let anchor = Some(ShardId(r.u64()?)).filter(|s| s.0 != 0);
        let started = Some(r.ts()?).filter(|t| *t != Timestamp::MIN);
        Ok(TxnInfo { txn, state, pieces, anchor, started })
    }
}

impl Message for ClockInfo {
    fn put(&self, out: &mut Vec<u8>) {
        put_node(out, self.node);
        put_text(out, &self.source);
        put_u64(out, self.error_us);
        self.peer.put(out);
        // Meant only with a peer; the bits of a signed number.
        put_u64(out, self.offset_us.unwrap_or(0).cast_unsigned());
        put_u64(out, self.offset_error_us.unwrap_or(0));
        out.push(u8::from(self.in_service));
        out.push(u8::from(self.reason.is_some()));
        put_text(out, self.reason.as_deref().unwrap_or(""));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (node, source, error_us) = (take_node(r)?, take_text(r)?, r.u64()?);
        let peer = <Option<NodeId> as Message>::take(r)?;
        let (offset_us, offset_error_us) = (r.u64()?.cast_signed(), r.u64()?);
        let (in_service, has_reason, reason) = (take_bool(r)?, take_bool(r)?, take_text(r)?);
        Ok(ClockInfo {
            node,
            source,
            error_us,
            peer,
            offset_us: peer.map(|_| offset_us),
            offset_error_us: peer.map(|_| offset_error_us),
            in_service,
            reason: has_reason.then_some(reason),
        })
    }
}

/// What a node does for others beside shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ask {
    /// The replicas here. Answer: `Vec<ReplicaStatus>`.
    Replicas {
        /// With sizes, which cost a look into the engine.
        bytes: bool,
    },
    /// The transactions with records or locks here. Answer: `Vec<TxnInfo>`.
    Transactions,
    /// Cut a shard that is led there. Answer: nothing.
    Split {
        /// First key of the right half.
        at: Key,
        /// Its id; from cluster version 2 on the leader takes one itself.
        right: ShardId,
    },
    /// Remove every version of a range, within one shard that is led there. Answer: nothing.
    ClearRange {
        /// The range.
        range: KeyRange,
    },
    /// Give the leadership of a shard to another node. Answer: nothing.
    Transfer {
        /// The shard.
        shard: ShardId,
        /// Its new leader.
        to: NodeId,
    },
    /// Somebody placed this shard's leader by hand: do not move it for a while. Answer: nothing.
    Pin {
        /// The shard.
        shard: ShardId,
    },
    /// Go one step from the voters of a shard that is led there to these. Answer: nothing.
    ChangeMembers {
        /// The shard.
        shard: ShardId,
        /// Its voters in the end.
        voters: Vec<NodeId>,
        /// Its learners in the end. There are none before cluster version 4.
        learners: Vec<NodeId>,
    },
    /// Who are the members of these shards' groups? Answer: `Vec<GroupStatus>`, of those whose lease you
    /// hold.
    GroupStatus {
        /// The shards.
        shards: Vec<ShardId>,
    },
    /// Give all leaderships away. Answer: nothing.
    Drain,
    /// Which of these locks, held in the name of that node's transactions, does it not know of (any more)? Answer:
    /// `Vec<HeldLock>`.
    Orphans {
        /// Locks held by the asker.
        locks: Vec<HeldLock>,
    },
    /// The row locks held and waited for here. Answer: `Vec<LockRow>`.
    Locks,
    /// What do these transactions of that node wait for? Answer: `Vec<Wait>`.
    Waits {
        /// The transactions.
        txns: Vec<TxnId>,
    },
    /// Who stands in the way of these waiters there? Waits that are over are left out. Answer:
    /// `Vec<Blockers>`.
    Blockers {
        /// The waits.
        waits: Vec<HeldLock>,
    },
    /// End this wait there: its transaction gives way, to break a deadlock. Answer: nothing.
    GiveWay {
        /// The wait.
        lock: HeldLock,
        /// Its ticket.
        ticket: u64,
    },
    /// Your clock, and those of others as you measured them. Answer: `Vec<ClockInfo>`.
    Clocks,
}

impl Message for Ask {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Ask::Replicas { bytes } => out.extend([1, u8::from(*bytes)]),
            Ask::Transactions => out.push(2),
            Ask::Split { at, right } => {
                out.push(3);
                put_bytes(out, at);
                put_u64(out, right.0);
            }
            Ask::ClearRange { range } => {
                out.push(4);
                put_range(out, range);
            }
            Ask::Transfer { shard, to } => {
                out.push(5);
                put_u64(out, shard.0);
                put_node(out, *to);
            }
            Ask::Pin { shard } => {
                out.push(6);
                put_u64(out, shard.0);
            }
            Ask::ChangeMembers { shard, voters, learners } => {
                out.push(if learners.is_empty() { 10 } else { 12 });
                put_u64(out, shard.0);
                voters.put(out);
                if !learners.is_empty() {
                    learners.put(out);
                }
            }
            Ask::GroupStatus { shards } => {
                out.push(11);
                put_u64(out, shards.len() as u64);
                shards.iter().for_each(|s| put_u64(out, s.0));
            }
            Ask::Drain => out.push(7),
            Ask::Orphans { locks } => {
                out.push(8);
                locks.put(out);
            }
            Ask::Locks => out.push(20),
            Ask::Waits { txns } => {
                out.push(21);
                put_u64(out, txns.len() as u64);
                txns.iter().for_each(|t| put_txn(out, *t));
            }
            Ask::Blockers { waits } => {
                out.push(22);
                waits.put(out);
            }
            Ask::GiveWay { lock, ticket } => {
                out.push(23);
                lock.put(out);
                put_u64(out, *ticket);
            }
            Ask::Clocks => out.push(9),
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match r.u8()? {
            1 => Ask::Replicas { bytes: take_bool(r)? },
            2 => Ask::Transactions,
            3 => Ask::Split { at: r.key()?, right: ShardId(r.u64()?) },
            4 => Ask::ClearRange { range: take_range(r)? },
            5 => Ask::Transfer { shard: ShardId(r.u64()?), to: take_node(r)? },
            6 => Ask::Pin { shard: ShardId(r.u64()?) },
            7 => Ask::Drain,
            kind @ (10 | 12) => Ask::ChangeMembers {
                shard: ShardId(r.u64()?),
                voters: Vec::take(r)?,
                learners: if kind == 12 { Vec::take(r)? } else { Vec::new() },
            },
            11 => {
                let n = r.count(1)?;
                let shards = (0..n).map(|_| r.u64().map(ShardId));
                Ask::GroupStatus { shards: shards.collect::<Result<_, _>>()? }
            }
            8 => Ask::Orphans { locks: Vec::take(r)? },
            20 => Ask::Locks,
            21 => {
                let n = r.count(16)?;
                Ask::Waits { txns: (0..n).map(|_| r.txn()).collect::<Result<_, _>>()? }
            }
            22 => Ask::Blockers { waits: Vec::take(r)? },
            23 => Ask::GiveWay { lock: HeldLock::take(r)?, ticket: r.u64()? },
            9 => Ask::Clocks,
            _ => return Err(DecodeError::Invalid("question")),
        })
    }
}

/// An answer, or why there is none. Kinds of errors that the asker treats alike travel as one.
pub struct Answer<T>(pub Result<T, Error>);

impl<T: Message> Message for Answer<T> {
    fn put(&self, out: &mut Vec<u8>) {
        let (kind, text) = match &self.0 {
            Ok(x) => {
                out.push(0);
                return x.put(out);
            }
            Err(Error::Serialization(why)) => (1, why.to_string()),
            Err(Error::Unavailable(why)) => (2, why.clone()),
            Err(Error::Stopped(why)) => (3, why.clone()),
            Err(Error::Unknown(why)) => (4, why.clone()),
            Err(Error::TooLarge(why)) => (5, why.clone()),
            Err(Error::NoSuch(why)) => (7, why.clone()),
            Err(Error::Internal(why)) => (6, why.clone()),
            Err(e @ (Error::Deadlock | Error::SnapshotTooOld(_))) => (1, e.to_string()),
            Err(e @ (Error::LockTimeout(_) | Error::OutOfMemory(_) | Error::TempFile { .. })) => {
                (2, e.to_string())
            }
            Err(e @ Error::ReadOnly) => (6, e.to_string()),
        };
        out.push(kind);
        put_text(out, &text);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let error = match r.u8()? {
            0 => return Ok(Answer(Ok(T::take(r)?))),
            1 => |why: String| Error::Serialization(why.into()),
            2 => Error::Unavailable,
            3 => Error::Stopped,
            4 => Error::Unknown,
            5 => Error::TooLarge,
            6 => Error::Internal,
            7 => Error::NoSuch,
            _ => return Err(DecodeError::Invalid("kind of error")),
        };
        Ok(Answer(Err(error(take_text(r)?))))
    }
}

#[cfg(test)]
mod tests;
