//! The reads that any replica answers. A node without one sends them to the leader.

use isochrone_base::codec::DecodeError;
use isochrone_base::{Bytes, KeyRange};
use isochrone_kv::sequence::{Rows, head};

use super::calls::{self, LeaseRecord};
use super::restore::being_restored;
use super::rows::{self, Change, Lease, Position, State, Unfinished};
use super::view::{Allowance, View};
use crate::error::Result;
use crate::messages::*;

/// A page ends with the key or the revision that passes so many bytes.
pub(crate) const PAGE_BYTES: usize = 1 << 20;
/// Bytes of the events of one revision in an answer. With a page before it, they fit a message between nodes.
pub(crate) const REVISION_BYTES_MAX: usize = isochrone_sequencer::ANSWER_BYTES_MAX - 2 * PAGE_BYTES;
/// A page of changes ends with the revision that passes so many of them, wanted or not.
const PAGE_CHANGES: usize = 4_096;

pub(super) trait Query: Message {
    const KIND: u8;
    /// Does it look at keys or leases? Those cannot be read during a restore.
    const READS_KEYS: bool = true;
    /// Does its caller need the head of the rows?
    const TELLS_HEAD: bool = false;
    type Response: Response;

    fn run(&self, view: &mut View) -> Result<Self::Response>;

    /// Does it read so few rows that it need not leave the caller's thread?
    fn is_small(&self) -> bool {
        false
    }

    /// Is it one of the large reads, of which only a few run at a time?
    fn waits_in_line(&self) -> bool {
        true
    }
}

messages! {
    /// The state of the store.
    Summary: Response {
        2 compacted: i64 as int64,
        3 is_collected: bool as bool,
        4 bytes: u64 as uint64,
        5 keys: i64 as int64,
        6 leases: i64 as int64,
        7 entries: u64 as uint64,
        8 restored: i64 as int64,
        9 is_restoring: bool as bool,
    }
    /// Asks for the changes of some keys from a revision on, up to another one or the newest (0).
    ChangesRequest {
        1 key: Bytes as bytes,
        2 range_end: Bytes as bytes,
        3 from: i64 as int64,
        4 upto: i64 as int64,
        5 prev_kv: bool as bool,
        6 revision_bytes_max: u64 as uint64,
        7 is_small: bool as bool,
    }
    /// The changes of whole revisions, up to the one before `next`. Without events, it may say that those
    /// revisions are compacted, or that there is one and it is too large.
    Changes: Response {
        2 events: Vec<Event> as message + repeated,
        3 next: i64 as int64,
        4 is_compacted: bool as bool,
        5 is_too_large: bool as bool,
    }
    /// Asks for the keys from one on, at a revision.
    PageRequest {
        1 from: Bytes as bytes,
        2 revision: i64 as int64,
    }
    /// Asks for all leases.
    LeasesRequest {}
    /// All leases.
    LeaseRecords: Response {
        2 leases: Vec<LeaseRecord> as message + repeated,
    }
}

impl Query for RangeRequest {
    const KIND: u8 = 1;
    type Response = RangeResponse;

    fn run(&self, view: &mut View) -> Result<RangeResponse> {
        view.range(self)
    }

    fn is_small(&self) -> bool {
        self.range_end.is_empty()
    }
}

impl Query for TxnRequest {
    const KIND: u8 = 2;
    type Response = TxnResponse;

    fn run(&self, view: &mut View) -> Result<TxnResponse> {
        view.read_txn(self)
    }

    fn is_small(&self) -> bool {
        self.compare.iter().all(|compare| compare.range_end.is_empty())
            && self.ops().all(|op| matches!(op, Op::Range(range) if range.is_small()))
    }
}

impl Query for Empty {
    const KIND: u8 = 3;
    const TELLS_HEAD: bool = true;
    const READS_KEYS: bool = false;
    type Response = Summary;

    fn run(&self, view: &mut View) -> Result<Summary> {
        let State { compacted, collected, bytes, keys, leases, restore, restored, .. } = *view.state;
        let is_collected = collected.revision > compacted || compacted <= 0;
        let (entries, is_restoring) = (head(view.rows)?, restore != 0);
        Ok(Summary {
            header: None,
            compacted,
            is_collected,
            bytes,
            keys,
            leases,
            entries,
            restored,
            is_restoring,
        })
    }

    fn is_small(&self) -> bool {
        true
    }
}

impl Query for MemberListRequest {
    const KIND: u8 = 4;
    const READS_KEYS: bool = false;
    type Response = MemberListResponse;

    fn run(&self, view: &mut View) -> Result<MemberListResponse> {
        let members = view.rows.scan(&KeyRange::prefix(&[rows::MEMBER])).map(|row| {
            let (key, address) = row?;
            let id = rows::number_in(&key)? as u64;
            Ok(Member {
                id,
                name: format!("node-{id}"),
                client_urls: vec![String::from_utf8_lossy(&address).into()],
            })
        });
        Ok(MemberListResponse { header: None, members: members.collect::<Result<_>>()? })
    }

    fn is_small(&self) -> bool {
        true
    }
}

impl Query for ChangesRequest {
    const KIND: u8 = 5;
    const TELLS_HEAD: bool = true;
    type Response = Changes;

    fn run(&self, view: &mut View) -> Result<Changes> {
        if self.from < view.state.intact_from {
            return Ok(Changes { next: view.state.compacted, is_compacted: true, ..Changes::default() });
        }
        let upto = if self.upto == 0 { view.revision } else { view.revision.min(self.upto) };
        let mut page = Changes { next: self.from.max(upto + 1), ..Changes::default() };
        let changes = KeyRange::new(Position::first_of(self.from).key(), Position::first_of(page.next).key());
        let keys = key_range(&self.key, &self.range_end);
        // The revision that is being read, and the events and bytes before it.
        let (mut revision, mut whole, mut bytes) = (self.from, (0, 0), 0);
        for (seen, row) in view.rows.scan(&changes).enumerate() {
            let (row_key, value) = row?;
            let change = Change::decode(&row_key, value)?;
            if change.version.at.revision > revision {
                (revision, whole) = (change.version.at.revision, (page.events.len(), bytes));
                if bytes >= PAGE_BYTES || seen >= PAGE_CHANGES {
                    page.next = revision;
                    break;
                }
            }
            if !keys.contains(&change.key) {
                continue;
            }
            let before = if self.prev_kv { view.before(&change)? } else { None };
            let event = Event {
                kind: if change.version.is_live() { Event::PUT } else { Event::DELETE },
                prev_kv: before.map(copied),
                kv: Some(copied(change)),
            };
            bytes += event.bytes();
            if (bytes - whole.1) as u64 > self.revision_bytes_max {
                page.events.truncate(whole.0);
                page.is_too_large = revision == self.from;
                page.next = revision + i64::from(page.is_too_large);
                break;
            }
            view.allowance.memory.grow(event.bytes())?;
            page.events.push(event);
        }
        Ok(page)
    }

    fn is_small(&self) -> bool {
        self.is_small
    }

    /// The one reader for all watchers of a node, which asks up to the newest revision, does not.
    fn waits_in_line(&self) -> bool {
        self.upto != 0
    }
}

/// Events are kept for a while, and must not keep whole blocks of the engine's cache.
fn copied(change: Change) -> KeyValue {
    let KeyValue { key, value, .. } = &change.version.with(change.key, change.value);
    change.version.with(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
}

impl Query for PageRequest {
    const KIND: u8 = 6;
    type Response = RangeResponse;

    fn run(&self, view: &mut View) -> Result<RangeResponse> {
        let mut page = RangeResponse::default();
        view.for_each(
            &KeyRange::new(&self.from[..], []),
            view.readable(self.revision)?,
            |view, key, version| {
                page.more = view.allowance.memory.held() >= PAGE_BYTES;
                if !page.more {
                    page.kvs.push(view.load(key, &version)?);
                }
                Ok(!page.more)
            },
        )?;
        Ok(page)
    }
}

impl Query for LeasesRequest {
    const KIND: u8 = 7;
    type Response = LeaseRecords;

    fn run(&self, view: &mut View) -> Result<LeaseRecords> {
        let leases = view.rows.scan(&KeyRange::prefix(&[rows::LEASE])).map(|row| {
            let (key, value) = row?;
            let Lease { ttl, deadline_ms } = Lease::decode(value)?;
            view.allowance.hold(size_of::<LeaseRecord>())?;
            let remaining_ms = (deadline_ms - 1 - view.state.clock_ms).max(0);
            Ok(LeaseRecord { id: rows::number_in(&key)?, ttl, remaining_ms })
        });
        Ok(LeaseRecords { header: None, leases: leases.collect::<Result<_>>()? })
    }
}

/// Answers a query from these rows.
pub(super) fn run<Q: Query>(query: &Q, rows: &dyn Rows, allowance: &mut Allowance) -> Result<Q::Response> {
    let state = State::read(rows)?;
    if Q::READS_KEYS && (state.restore != 0 || matches!(state.unfinished, Some(Unfinished::Wipe(_)))) {
        return Err(being_restored());
    }
    let mut response = query.run(&mut View { rows, state: &state, revision: state.revision, allowance })?;
    *response.header() =
        ResponseHeader { revision: state.revision, raft_term: state.term as u64, ..Default::default() };
    Ok(response)
}

/// The same for a query of another node.
pub(super) fn answer(query: Bytes, rows: &dyn Rows, mut allowance: Allowance) -> Bytes {
    fn one<Q: Query>(body: Bytes, rows: &dyn Rows, allowance: &mut Allowance) -> Result<Bytes> {
        Ok(calls::tagged(0, &run(&Q::decode(body)?, rows, allowance)?))
    }
    let one = match query.first().copied().unwrap_or_default() {
        <RangeRequest as Query>::KIND => one::<RangeRequest>,
        <TxnRequest as Query>::KIND => one::<TxnRequest>,
        Empty::KIND => one::<Empty>,
        MemberListRequest::KIND => one::<MemberListRequest>,
        ChangesRequest::KIND => one::<ChangesRequest>,
        PageRequest::KIND => one::<PageRequest>,
        LeasesRequest::KIND => one::<LeasesRequest>,
        _ => return calls::encode_error(&DecodeError::Invalid("kind of a query").into()),
    };
    one(query.slice(1..), rows, &mut allowance).unwrap_or_else(|error| calls::encode_error(&error))
}
