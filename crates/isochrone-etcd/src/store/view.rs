//! Reading keys at a revision: ranges and comparisons, within a bound of memory and work.

use std::cmp::Ordering;
use std::sync::Weak;

use isochrone_base::codec::DecodeError;
use isochrone_base::memory::Account;
use isochrone_base::{Bytes, KeyRange};
use isochrone_kv::sequence::Rows;

use super::rows::{self, Change, Position, State, Version};
use crate::error::{Error, Result};
use crate::messages::{Compare, KeyValue, RangeRequest, RangeResponse, ResponseHeader, key_range};

/// With a limit and an order, so many keys are gathered before those beyond the limit are dropped.
const SORTED_KEYS_MIN: usize = 1_024;

/// Bytes of a value that count as one more row that is read.
const ROW_BYTES: usize = 1 << 10;

/// What one request may still use.
pub(super) struct Allowance {
    pub(super) memory: Account,
    bytes_max: usize,
    rows_left: usize,
    /// For a read on another thread: whether its caller still waits.
    pub(super) caller: Option<Weak<()>>,
}

impl Allowance {
    /// For so many bytes of a response, and so many rows that are read.
    pub(super) fn new(memory: Account, bytes_max: usize, rows: usize) -> Allowance {
        Allowance { memory, bytes_max, rows_left: rows, caller: None }
    }

    pub(super) fn hold(&mut self, bytes: usize) -> Result<()> {
        if self.memory.held() + bytes > self.bytes_max {
            let mib = self.bytes_max >> 20;
            return Err(Error::limit(format_args!(
                "the response passes {mib} MiB: ask for fewer keys at a time"
            )));
        }
        Ok(self.memory.grow(bytes)?)
    }

    /// Counts rows that are read.
    pub(super) fn visit(&mut self, rows: usize) -> Result<()> {
        let too_many = || Error::limit("the request reads too many keys and values: narrow its ranges");
        self.rows_left = self.rows_left.checked_sub(rows).ok_or_else(too_many)?;
        if self.caller.as_ref().is_some_and(|caller| caller.strong_count() == 0) {
            Err(Error::TIMEOUT)
        } else {
            Ok(())
        }
    }
}

/// The store at its newest revision.
pub(super) struct View<'a> {
    pub(super) rows: &'a dyn Rows,
    pub(super) state: &'a State,
    /// That of the state, or the next one for a transaction that has changed something.
    pub(super) revision: i64,
    pub(super) allowance: &'a mut Allowance,
}

impl View<'_> {
    /// The version that a key had at a revision, given its newest one.
    fn version_at(&self, key: &[u8], newest: Version, revision: i64) -> Result<Option<Version>> {
        if newest.at.revision <= revision {
            return Ok(Some(newest).filter(Version::is_live));
        }
        let start = rows::history_key(key, Position { revision, index: u32::MAX });
        let earlier = KeyRange { start, end: KeyRange::prefix(&rows::history_prefix(key)).end };
        let row = self.rows.scan(&earlier).next().transpose()?;
        Ok(row.map(|(_, value)| Version::decode(value)).transpose()?.filter(Version::is_live))
    }

    /// What a change has replaced, as it was in the revision before. Compaction may have removed it.
    pub(super) fn before(&self, change: &Change) -> Result<Option<Change>> {
        let at = match change.replaces {
            Some(at) if at.revision == change.version.at.revision => {
                self.version_at(&change.key, change.version, at.revision - 1)?.map(|version| version.at)
            }
            at => at,
        };
        at.map_or(Ok(None), |at| Change::read(self.rows, at))
    }

    /// Calls `visit` for each key that exists at a revision, in order, until it answers false.
    pub(super) fn for_each(
        &mut self,
        keys: &KeyRange,
        revision: i64,
        mut visit: impl FnMut(&mut Self, Bytes, Version) -> Result<bool>,
    ) -> Result<()> {
        if keys.is_point() {
            if let Some(newest) = Version::newest(self.rows, &keys.start)?
                && let Some(version) = self.version_at(&keys.start, newest, revision)?
            {
                visit(self, Bytes::copy_from_slice(&keys.start), version)?;
            }
            return Ok(());
        }
        let rows = self.rows;
        for row in rows.scan(&rows::newest_range(keys)) {
            self.allowance.visit(1)?;
            let (key, newest) = row?;
            if let Some(version) = self.version_at(&key[1..], Version::decode(newest)?, revision)?
                && !visit(self, key.slice(1..), version)?
            {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn value(&mut self, version: &Version) -> Result<Bytes> {
        self.allowance.visit(version.value_bytes / ROW_BYTES)?;
        if version.value_bytes == 0 {
            return Ok(Bytes::new());
        }
        Ok(Change::read(self.rows, version.at)?.ok_or(DecodeError::Invalid("position of a value"))?.value)
    }

    /// A key with its value, counted against the allowance.
    pub(super) fn load(&mut self, key: Bytes, version: &Version) -> Result<KeyValue> {
        self.allowance.hold(key.len() + version.value_bytes + size_of::<KeyValue>())?;
        Ok(version.with(key, self.value(version)?))
    }

    /// The revision that a read means, if it can be read.
    pub(super) fn readable(&self, revision: i64) -> Result<i64> {
        match revision {
            ..=0 => Ok(self.revision),
            _ if revision > self.revision => Err(Error::FUTURE_REVISION),
            _ if revision < self.state.compacted => Err(Error::COMPACTED),
            _ => Ok(revision),
        }
    }

    pub(super) fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse> {
        let revision = self.readable(request.revision)?;
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX - 1);
        let is_sorted =
            request.sort_target != RangeRequest::BY_KEY || request.sort_order == RangeRequest::DESCEND;
        let is_filtered = [request.min_mod_revision, request.max_mod_revision] != [0; 2]
            || [request.min_create_revision, request.max_create_revision] != [0; 2];
        // As in etcd, a target without an order sorts only the first keys.
        let sorts_all = is_sorted && (request.sort_order != RangeRequest::UNSORTED || is_filtered);
        let needs_values = request.sort_target == RangeRequest::BY_VALUE;
        let (mut found, mut count) = (Vec::<Found>::new(), 0);
        self.for_each(&key_range(&request.key, &request.range_end), revision, |view, key, version| {
            count += 1;
            if request.count_only || (found.len() > limit && !sorts_all) || !passes_filters(request, &version)
            {
                return Ok(true);
            }
            let value = if needs_values { view.value(&version)? } else { Bytes::new() };
            found.push((version.with(Bytes::copy_from_slice(&key), value), version));
            view.allowance.hold(found.last().map_or(0, found_bytes))?;
            if found.len() / 2 > limit.max(SORTED_KEYS_MIN) {
                sort(request, &mut found);
                view.allowance.memory.shrink(found.drain(limit + 1..).map(|one| found_bytes(&one)).sum());
            }
            Ok(true)
        })?;
        if is_sorted {
            sort(request, &mut found);
        }
        let (more, mut kvs) = (found.len() > limit, Vec::with_capacity(found.len().min(limit)));
        for (mut kv, version) in found.into_iter().take(limit) {
            if request.keys_only {
                kv.value = Bytes::new();
            } else if !needs_values {
                self.allowance.hold(version.value_bytes)?;
                kv.value = self.value(&version)?;
            }
            kvs.push(kv);
        }
        Ok(RangeResponse { header: ResponseHeader::at(self.revision), kvs, more, count })
    }

    /// Does it hold for every key of its range? Where there is none, numbers count as 0 and a value fails.
    pub(super) fn holds(&mut self, compare: &Compare) -> Result<bool> {
        let test = |view: &mut View, version: &Version| {
            let order = match compare.target {
                Compare::VERSION => version.puts.cmp(&compare.version),
                Compare::CREATE => version.created.cmp(&compare.create_revision),
                Compare::MOD => version.at.revision.cmp(&compare.mod_revision),
                Compare::VALUE => view.value(version)?.cmp(&compare.value),
                Compare::LEASE => version.lease.cmp(&compare.lease),
                _ => Ordering::Equal,
            };
            Ok(match compare.result {
                Compare::EQUAL => order.is_eq(),
                Compare::GREATER => order.is_gt(),
                Compare::LESS => order.is_lt(),
                Compare::NOT_EQUAL => order.is_ne(),
                _ => true,
            })
        };
        let mut last = None;
        self.for_each(&key_range(&compare.key, &compare.range_end), self.revision, |view, _, version| {
            test(view, &version).inspect(|holds| last = Some(*holds))
        })?;
        match last {
            Some(holds) => Ok(holds),
            None => Ok(compare.target != Compare::VALUE && test(self, &Version::default())?),
        }
    }
}

type Found = (KeyValue, Version);

fn found_bytes((kv, _): &Found) -> usize {
    kv.bytes() + size_of::<Version>()
}

fn passes_filters(request: &RangeRequest, version: &Version) -> bool {
    let within = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    within(version.at.revision, request.min_mod_revision, request.max_mod_revision)
        && within(version.created, request.min_create_revision, request.max_create_revision)
}

/// Keys that are equal in the target stay in their order.
fn sort(request: &RangeRequest, found: &mut [Found]) {
    found.sort_by(|(a, _), (b, _)| {
        let order = match request.sort_target {
            RangeRequest::BY_VERSION => a.version.cmp(&b.version),
            RangeRequest::BY_CREATE => a.create_revision.cmp(&b.create_revision),
            RangeRequest::BY_MOD => a.mod_revision.cmp(&b.mod_revision),
            RangeRequest::BY_VALUE => a.value.cmp(&b.value),
            _ => a.key.cmp(&b.key),
        };
        if request.sort_order == RangeRequest::DESCEND { order.reverse() } else { order }
    });
}
