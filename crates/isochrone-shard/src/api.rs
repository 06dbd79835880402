//! What a transaction says to a shard and what it hears, as plain data: the same whether the shard's leaseholder is
//! in this process or behind the network. Rule numbers are those of the commit protocol.
//!
//! A request names keys, never shards: [`ShardClient`] routes by key, and a piece is found by its first key, so that
//! splits between prepare and resolve do no harm (commit protocol, section 11, "Routing").

use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, NodeId, PieceNo, RangeSet, ShardId, Timestamp, TxnId, Value};
pub use isochrone_kv::{BoxFuture, Computed, Conflict, LockMode, ReadAs};

use crate::reads::changes::{ChangePage, ChangeRequest};
pub use crate::reads::lookups::{Answers, Lookups, look_up_with_rows};

/// One version as a reader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seen {
    /// The value.
    pub value: Value,
    /// When it was committed.
    pub ts: Timestamp,
}

/// One page of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Rows in the order of the scan.
    pub rows: Vec<(Bytes, Value)>,
    /// The part of the range that was not looked at yet; `None` when the page ends the range. The part before it was
    /// recorded as read at the transaction's timestamp (R4).
    pub rest: Option<KeyRange>,
    /// Nothing in this page, deletions included, was committed above this; at or below the reader's timestamp (R24).
    pub newest: Timestamp,
}

/// A span that was read, and up to when its reader knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadSpan {
    /// The keys.
    pub range: KeyRange,
    /// The timestamp up to which the reader knows them.
    pub seen: Timestamp,
}

/// One buffered write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The key.
    pub key: Key,
    /// The new value, or `None` for a deletion.
    pub value: Option<Value>,
    /// The timestamp up to which the writer knows the row; `None` when it writes blindly.
    pub seen: Option<Timestamp>,
}

/// When a transaction of several pieces is committed without a word from its coordinator (R14).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Every validated item is a point key that is also written: commits at the maximum of the pieces' timestamps.
    AtMax,
    /// Commits by itself only when every piece was prepared exactly at the candidate timestamp.
    AtCandidate,
    /// Never: its writes were staged without a timestamp, and only the anchor's record commits it (R27). What a prepare
    /// of this mode does is to stage.
    Staged,
    /// As [`Mode::AtMax`], but writes whose keys have changed since `seen` are left out (R33). Only for a commit in one step.
    Backfill,
    /// Its one write holds a program in place of a value, which the leaseholder applies to the row (R46). Only for a
    /// commit in one step, from cluster version 3.
    Edit,
}

/// One piece of a transaction in the list that every prepare carries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PieceRef {
    /// Its number.
    pub piece: PieceNo,
    /// The key that finds it: its first written key, or an earlier one in the same range of its shard (CM9).
    pub key: Key,
}

/// Everything a shard needs to prepare (R11) or commit in one step (R13) one piece.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// The transaction attempt.
    pub txn: TxnId,
    /// This piece.
    pub piece: PieceNo,
    /// All pieces; fixed when the first prepare leaves.
    pub pieces: Vec<PieceRef>,
    /// The piece whose record decides.
    pub anchor: PieceNo,
    /// Candidate commit timestamp C.
    pub candidate: Timestamp,
    /// See [`Mode`].
    pub mode: Mode,
    /// At or below a shard's floor this piece is never prepared any more.
    pub deadline: Timestamp,
    /// The piece may not be pushed above this (schema validity, R11.6).
    pub max_ts: Timestamp,
    /// W, sorted by key, within one shard.
    pub writes: Vec<Write>,
    /// The part of V that lies on this shard.
    pub validate: Vec<ReadSpan>,
    /// V has keys on other shards (R13: then a one-piece commit may not be pushed).
    pub validated_elsewhere: bool,
}

/// A staged piece gets its timestamp (R28).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fix {
    /// The piece.
    pub id: PieceId,
    /// Candidate commit timestamp C.
    pub candidate: Timestamp,
    /// The piece may not be pushed above this (schema validity, R11.6).
    pub max_ts: Timestamp,
    /// All pieces, if this is the anchor (R21 asks for them); empty otherwise.
    pub pieces: Vec<PieceRef>,
}

/// The state of a piece's record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record {
    /// Nothing is known of it.
    None,
    /// Its writes are there and keep other writers away; they have no timestamp yet (R27).
    Staged,
    /// Prepared at p.
    Prepared(Timestamp),
    /// Committed at c.
    Committed(Timestamp),
    /// Aborted, or blocked before it was prepared.
    Aborted,
}

/// A decision about a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Commit at this timestamp.
    Commit(Timestamp),
    /// Abort.
    Abort,
}

/// What a prepare answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Prepared {
    /// Prepared at p (now or before).
    At(Timestamp),
    /// Staged (now or before).
    Staged,
    /// Committed at c: as one piece just now, or decided already.
    Committed(Timestamp),
    /// Refused for good: `aborted` stands in the log (R12).
    Refused(Conflict),
    /// Refused for good: the piece is not wholly in one shard. What its sender knows of where keys live is old.
    OutOfRange,
    /// Refused for good, for this reason alone: its timestamp would be this, and what it validated on other shards was
    /// validated only up to its candidate (R13). A new attempt that validates everything anew may succeed.
    Pushed(Timestamp),
    /// The deadline is at or below the floor: not final, the tombstone may be gone (R11.2).
    PastDeadline,
}

/// What the anchor answers to a decision or a question (R16).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AnchorReply {
    /// The outcome, whatever was proposed.
    Decided(Decision),
    /// Prepared and undecided (only answers a question).
    Undecided,
    /// Undecided, and its coordinator is at work: it was heard from lately (R26; only answers a question).
    Alive,
    /// No record, deadline above the floor (only answers a question).
    Unknown,
    /// No record, deadline at or below the floor: the outcome cannot be known here any more.
    Gone,
}

/// Names a piece to its shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PieceId {
    /// The transaction attempt.
    pub txn: TxnId,
    /// The piece.
    pub piece: PieceNo,
    /// The key that finds it.
    pub key: Key,
    /// Its deadline.
    pub deadline: Timestamp,
}

/// A step that follows the answer to a commit (R36).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FollowUp {
    /// The decision at the anchor (R16). After that, the resolution of another piece (R17).
    Commit(Timestamp),
    /// All pieces have acknowledged (R21).
    Acked,
}

/// How a lock request ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Locked {
    /// The request had to wait, or the newest version may be newer than the reader's timestamp: the reader must move
    /// its timestamp up (R5, last sentence).
    pub waited: bool,
}

/// When a request that locks a row and reads it wants the lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockIf {
    /// Whether the row exists or not.
    Always,
    /// Not if the reader's snapshot lacks the row. Since cluster version 3.
    Present,
    /// Not if the row exists, and nobody is writing it. Since cluster version 3.
    Absent,
}

impl LockIf {
    /// Does the row meet the condition?
    pub fn wants(self, row: Option<&Seen>) -> bool {
        self == LockIf::Always || row.is_some() == (self == LockIf::Present)
    }
}

/// What a round to the other nodes' clocks has shown. This node's clock has been told of their answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Observation {
    /// At or above what the answering nodes had acknowledged (OB1). Their clocks have reached it (OB6).
    pub snapshot: Timestamp,
    /// At or above this node's clock and those of all answers, or [`Timestamp::MIN`] if there was none.
    pub at: Timestamp,
    /// Every node of the cluster has answered.
    pub is_complete: bool,
}

/// How a request ends that locks a row and reads it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LockedRow {
    /// The row at the reader's timestamp (R4). It had no newer version when it was locked, and nobody was writing one.
    /// If the row does not meet the request's [`LockIf`], it was not locked.
    Newest(Option<Seen>),
    /// It is locked, and has yet to be read.
    Unread(Locked),
    /// The same for [`LockIf::Present`], after a wait for a holder of [`LockMode::Delete`]. When that began,
    /// the reader's snapshot had the row, and its uncertainty window had no version of it.
    Awaited,
    /// In place of the last two, from cluster version 3: the row was waited for or has changed, and was read anew.
    Latest(Latest),
}

/// The newest version of a row that has just been locked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Latest {
    /// The row.
    pub row: Option<Seen>,
    /// It was read at this timestamp of the leaseholder's clock, which is not below the reader's (R4).
    pub at: Timestamp,
    /// As [`LockedRow::Awaited`].
    pub awaited_deleter: bool,
}

/// Why a shard did not answer a request. Each kind says what the caller does.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// Read again at this timestamp or above, after validating what was read before (R5).
    #[error("uncertain: a version or prepare at {0}")]
    Uncertain(Timestamp),
    /// What was read has changed: start a new attempt. Certain: nothing of this attempt committed (R22).
    #[error("{0}")]
    Conflict(Conflict),
    /// A cycle of waiting transactions; this one was chosen to give way.
    #[error("deadlock detected")]
    Deadlock,
    /// A lock was not granted in time.
    #[error("lock not granted within {0:?}")]
    LockTimeout(Duration),
    /// Below the garbage collection threshold.
    #[error("timestamp {ts} is below the garbage collection threshold {threshold}")]
    BelowThreshold {
        /// The timestamp that was asked for.
        ts: Timestamp,
        /// The lowest that can be read.
        threshold: Timestamp,
    },
    /// Not here, or not yet: route again and retry. Nothing was done.
    #[error("not served here: {0}")]
    NotServed(String),
    /// This node has a replica of the shard and does not lead it. Nothing was done; ask the leader.
    #[error("shard {shard} is not led by this node{}", led_by(*leader))]
    NotLeader {
        /// The shard.
        shard: ShardId,
        /// Who leads it, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// The request was logged, or may have been, but no answer can be had: whether it takes effect is not known.
    #[error("outcome unknown: {0}")]
    Ambiguous(String),
    /// The request is wrong (too large, spans two shards, ...): do not repeat it.
    #[error("{0}")]
    Invalid(String),
    /// The node's storage has stopped; nothing more will be acknowledged until it is restarted.
    #[error("storage stopped: {0}")]
    Stopped(String),
    /// The node that was asked has no room for a large value. Nothing was done.
    #[error(transparent)]
    OutOfMemory(isochrone_base::memory::OutOfMemory),
}

fn led_by(leader: Option<NodeId>) -> String {
    leader.map_or_else(String::new, |n| format!(" but by node {n}"))
}

/// The way to the leaseholders, by key. Calls may be repeated: every one of them is idempotent.
pub trait ShardClient: Send + Sync {
    /// R4, R5: the version of a key at a timestamp. Waits for prepares at or below it.
    fn get<'a>(&'a self, who: ReadAs, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Seen>, Error>>;

    /// R4, R5: rows of a range within one or more shards; stops at `rows_max` rows, about `bytes_max` bytes, or the
    /// end of a shard.
    fn scan<'a>(
        &'a self,
        who: ReadAs,
        range: &'a KeyRange,
        reverse: bool,
        rows_max: usize,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Page, Error>>;

    /// RD3: many reads in one shard, of which any may be left out. From cluster version 3.
    fn look_up<'a>(&'a self, who: ReadAs, lookups: &'a Lookups) -> BoxFuture<'a, Result<Answers, Error>>;

    /// Runs a program of the query layer over the first rows of a range, where they are (PD2). After any error a scan reads them.
    fn compute<'a>(
        &'a self,
        who: ReadAs,
        range: &'a KeyRange,
        program: Bytes,
    ) -> BoxFuture<'a, Result<Computed, Error>> {
        let _ = (who, range, program);
        Box::pin(std::future::ready(Err(Error::Invalid("programs are not run here".into()))))
    }

    /// OB1: asks the other nodes for their clocks, in a round that begins after this call.
    fn observe(&self) -> BoxFuture<'_, Observation> {
        Box::pin(std::future::ready(Observation {
            snapshot: Timestamp::MIN,
            at: Timestamp::MIN,
            is_complete: false,
        }))
    }

    /// GL1: a page of the global log. Waits for prepares as a read does.
    fn changes<'a>(&'a self, request: &'a ChangeRequest) -> BoxFuture<'a, Result<ChangePage, Error>> {
        let _ = request;
        Box::pin(std::future::ready(Err(Error::Invalid("changes are not kept here".into()))))
    }

    /// Takes the lock of a key in the leaseholder's memory, waiting in a fair queue. `read_ts` is the timestamp at which
    /// the caller knows the row. With a `wait_max` of zero nobody is waited for: neither holders of the lock, nor who has
    /// prepared a write of the key; the answer is `LockTimeout(0)` then.
    fn lock<'a>(
        &'a self,
        txn: TxnId,
        key: &'a [u8],
        mode: LockMode,
        read_ts: Timestamp,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Locked, Error>>;

    /// As [`ShardClient::lock`]. It also reads the row, unless that read would have to wait. `only_if` is
    /// sure to be heeded only if nothing was waited for, and the row has not changed since the reader's timestamp.
    fn lock_and_read<'a>(
        &'a self,
        who: ReadAs,
        key: &'a [u8],
        mode: LockMode,
        _only_if: LockIf,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<LockedRow, Error>> {
        Box::pin(async move { self.lock(who.txn, key, mode, who.ts, wait_max).await.map(LockedRow::Unread) })
    }

    /// As [`ShardClient::lock`] for one key after the other, without waiting: it stops at the first key that somebody else holds,
    /// or that lies in another shard than the first. Answers for the keys before that one.
    ///
    /// `escalate`: only the first key has to be unlocked. The others are held by a span, with the keys between them (RW5).
    fn lock_many<'a>(
        &'a self,
        txn: TxnId,
        keys: &'a [Key],
        mode: LockMode,
        read_ts: Timestamp,
        escalate: bool,
    ) -> BoxFuture<'a, Result<Vec<Locked>, Error>>;

    /// See [`isochrone_kv::KvTxn::lock_and_list`]. It waits for no holder. Since cluster version 3.
    fn lock_and_list<'a>(
        &'a self,
        _txn: TxnId,
        _key: &'a [u8],
        _range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        Box::pin(std::future::ready(Err(Error::Invalid("this client cannot list locks".into()))))
    }

    /// Gives back locks, by key. Never fails: locks are memory.
    fn unlock(&self, txn: TxnId, keys: &[Key]);

    /// Lowers a lock to this mode. If that is lost, the lock stays as it is until it is given back.
    fn downgrade(&self, _txn: TxnId, _key: &[u8], _mode: LockMode) {}

    /// R10: are these spans unchanged up to `ts`? Raises the cache. `Err(Conflict)`: they changed.
    fn validate<'a>(
        &'a self,
        txn: TxnId,
        spans: Vec<ReadSpan>,
        ts: Timestamp,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// R11, R12.
    fn prepare<'a>(&'a self, piece: Piece) -> BoxFuture<'a, Result<Prepared, Error>>;

    /// R13. Answers `Committed`, `Refused`, `Pushed` or `PastDeadline`.
    fn commit1<'a>(&'a self, piece: Piece) -> BoxFuture<'a, Result<Prepared, Error>>;

    /// R16, at the anchor.
    fn decide<'a>(&'a self, anchor: PieceId, decision: Decision)
    -> BoxFuture<'a, Result<AnchorReply, Error>>;

    /// R18.1: what does the anchor know? Logs nothing.
    fn ask<'a>(&'a self, anchor: PieceId) -> BoxFuture<'a, Result<AnchorReply, Error>>;

    /// R17. `Ok` means applied: this piece can never be prepared again.
    fn resolve<'a>(&'a self, piece: PieceId, decision: Decision) -> BoxFuture<'a, Result<(), Error>>;

    /// R18.2: one logged step; blocks the piece when it is absent, never touches a prepare.
    fn probe<'a>(&'a self, piece: PieceId) -> BoxFuture<'a, Result<Record, Error>>;

    /// R28: gives a staged piece its timestamp. Answers `At`, `Committed` or `Refused`; a refusal leaves no record, and
    /// needs none, because nobody but the coordinator commits a staged transaction.
    fn fix<'a>(&'a self, fix: Fix) -> BoxFuture<'a, Result<Prepared, Error>>;

    /// R26: the coordinator of this transaction is at work. To be repeated, often enough for `alive_for` of the shards.
    fn alive<'a>(&'a self, anchor: PieceId) -> BoxFuture<'a, Result<(), Error>>;

    /// R21: all pieces acknowledged; the anchor's tombstone may go when the floor passes.
    fn acked<'a>(&'a self, anchor: PieceId) -> BoxFuture<'a, Result<(), Error>>;

    /// R34: the transaction of these pieces has committed at `c`. The notice may be lost.
    fn notify_commit(&self, _pieces: &[PieceId], _c: Timestamp) {}

    /// R36: logs these steps with their shards' next entries, in one attempt. Says of each whether it is done.
    fn follow_up(&self, all: Vec<(PieceId, FollowUp)>) -> BoxFuture<'_, Vec<bool>> {
        Box::pin(std::future::ready(vec![false; all.len()]))
    }

    /// Is another node known to lead the key's shard? Not during an election.
    fn is_remote(&self, _key: &[u8]) -> bool {
        false
    }

    /// Does the key lie in a zone with global reads, as far as is known? It is a hint.
    fn is_global(&self, _key: &[u8]) -> bool {
        false
    }

    /// The ranges of shards that a key range runs through, in key order.
    fn route(&self, range: &KeyRange) -> Vec<KeyRange>;

    /// The one of them that holds a key.
    fn route_key(&self, key: &[u8]) -> KeyRange {
        self.shard_ranges(key).range_of(key).map_or_else(KeyRange::all, KeyRange::clone)
    }

    /// All ranges of the shard that a key lives on, or all keys if that is not known.
    fn shard_ranges(&self, key: &[u8]) -> RangeSet;
}

/// What a shard's own scan, or a reader that waited too long, asks of the transaction layer (R18): recover this
/// transaction. One flight per transaction and node; calling it again is harmless.
pub trait Recover: Send + Sync {
    /// Starts recovery in the background.
    fn recover(&self, suspect: Suspect);
}

/// A prepare that stands in the way: what a recoverer needs to know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Suspect {
    /// The transaction attempt.
    pub txn: TxnId,
    /// Its pieces: all of them if `is_whole`; otherwise the anchor, and those that its shard found.
    pub pieces: Vec<PieceRef>,
    /// `pieces` are all. Only the anchor of a staged transaction knows them (R28).
    pub is_whole: bool,
    /// The anchor among them.
    pub anchor: PieceNo,
    /// Candidate commit timestamp.
    pub candidate: Timestamp,
    /// See [`Mode`].
    pub mode: Mode,
    /// The deadline of all pieces.
    pub deadline: Timestamp,
}
