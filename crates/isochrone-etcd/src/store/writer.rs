//! Changing keys: puts, deletions and transactions, evaluated into the sequencer's draft.

use isochrone_base::{Bytes, KeyRange};
use isochrone_kv::sequence::Rows;
use isochrone_sequencer::Draft;

use super::rows::{self, Change, Lease, Position, State, Version};
use super::view::{Allowance, View};
use crate::error::{Error, Result};
use crate::grants::Grants;
use crate::messages::{
    DeleteRangeRequest, DeleteRangeResponse, Op, Permission, PutRequest, PutResponse, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse, key_range,
};

/// Bytes of rows that one transaction may write. Only its deletions can come near it.
const TXN_BYTES_MAX: usize = 16 << 20;

/// One request at work.
pub(super) struct Writer<'a> {
    pub(super) draft: &'a mut Draft,
    pub(super) state: &'a mut State,
    pub(super) allowance: Allowance,
    pub(super) grants: &'a Grants,
    /// Nothing may be added beyond so many bytes.
    pub(super) quota: u64,
}

impl Writer<'_> {
    /// The revision that its reads see: the next one, once it has changed something.
    pub(super) fn revision(&self) -> i64 {
        self.state.revision + i64::from(self.state.changes > 0)
    }

    pub(super) fn view(&mut self) -> View<'_> {
        View {
            revision: self.revision(),
            rows: self.draft,
            state: self.state,
            allowance: &mut self.allowance,
        }
    }

    pub(super) fn make_room(&self, bytes: u64) -> Result<()> {
        (self.state.bytes + bytes <= self.quota).then_some(()).ok_or(Error::NO_SPACE)
    }

    /// Writes a change of a key, whose newest version was `before`.
    pub(super) fn record(&mut self, key: Bytes, before: Option<Version>, version: Version, value: Bytes) {
        let live = before.filter(Version::is_live);
        if let Some(before) = before {
            self.draft.put(rows::history_key(&key, before.at), before.encode());
        }
        let old_lease = live.map_or(0, |before| before.lease);
        if old_lease != version.lease && old_lease != 0 {
            self.draft.delete(rows::attached_key(old_lease, &key));
        }
        if old_lease != version.lease && version.lease != 0 {
            self.draft.put(rows::attached_key(version.lease, &key), Bytes::new());
        }
        self.draft.put(rows::newest_key(&key), version.encode());
        self.state.changes += 1;
        self.state.bytes += version.cost(&key);
        self.state.keys += i64::from(version.is_live()) - i64::from(live.is_some());
        let change = Change { key, version, value, replaces: live.map(|before| before.at) };
        self.draft.put(version.at.key(), change.encode());
    }

    fn next_position(&self) -> Position {
        Position { revision: self.state.revision + 1, index: self.state.changes }
    }

    /// Deletes a key that exists.
    pub(super) fn delete(&mut self, key: Bytes, before: Version) {
        self.record(
            key,
            Some(before),
            Version { at: self.next_position(), ..Version::default() },
            Bytes::new(),
        );
    }

    /// Checks that the caller may read or write each key of a lease. Whoever can end a lease, or keep it alive,
    /// decides about those keys.
    pub(super) fn check_keys_of(&mut self, lease: i64, kind: i32) -> Result<()> {
        if self.grants.is_root {
            return Ok(());
        }
        let prefix = rows::numbered(rows::ATTACHED, lease);
        self.draft.scan(&KeyRange::prefix(&prefix)).try_for_each(|row| {
            self.allowance.visit(1)?;
            self.grants.allow(kind, &row?.0[prefix.len()..], &[])
        })
    }

    fn check_put(&mut self, put: &PutRequest) -> Result<()> {
        let keeps = put.ignore_value || put.ignore_lease;
        if keeps && !Version::newest(self.draft, &put.key)?.is_some_and(|newest| newest.is_live()) {
            return Err(Error::KEY_NOT_FOUND);
        }
        self.check_lease(put.lease)
    }

    pub(super) fn check_lease(&mut self, lease: i64) -> Result<()> {
        if lease == 0 {
            return Ok(());
        }
        Lease::read(self.draft, lease)?.ok_or(Error::LEASE_NOT_FOUND)?;
        self.check_keys_of(lease, Permission::WRITE)
    }

    /// Its lease was checked.
    pub(super) fn put(&mut self, put: &PutRequest) -> Result<PutResponse> {
        let before = Version::newest(self.draft, &put.key)?;
        let live = before.filter(Version::is_live);
        let kept = || live.ok_or(Error::KEY_NOT_FOUND);
        let value = if put.ignore_value { self.view().value(&kept()?)? } else { put.value.clone() };
        let at = self.next_position();
        let version = Version {
            at,
            created: live.map_or(at.revision, |before| before.created),
            puts: live.map_or(1, |before| before.puts + 1),
            lease: if put.ignore_lease { kept()?.lease } else { put.lease },
            value_bytes: value.len(),
        };
        self.make_room(version.cost(&put.key))?;
        let prev_kv = live.filter(|_| put.prev_kv).map(|before| self.view().load(put.key.clone(), &before));
        let prev_kv = prev_kv.transpose()?;
        self.record(put.key.clone(), before, version, value);
        Ok(PutResponse { header: ResponseHeader::at(at.revision), prev_kv })
    }

    /// A deletion inside a transaction, which is one entry. `room`: the size that the draft may reach.
    fn delete_range(&mut self, request: &DeleteRangeRequest, room: usize) -> Result<DeleteRangeResponse> {
        let (mut doomed, mut prev_kvs, mut bytes) = (Vec::new(), Vec::new(), self.draft.bytes());
        let revision = self.revision();
        self.view().for_each(
            &key_range(&request.key, &request.range_end),
            revision,
            |view, key, version| {
                // Up to four rows have the key.
                bytes += 4 * key.len() + 128;
                if bytes > room {
                    return Err(too_large());
                }
                if request.prev_kv {
                    prev_kvs.push(view.load(key.clone(), &version)?);
                }
                doomed.push((key, version));
                Ok(true)
            },
        )?;
        let deleted = doomed.len() as i64;
        doomed.into_iter().for_each(|(key, version)| self.delete(key, version));
        Ok(DeleteRangeResponse { header: ResponseHeader::at(self.revision()), deleted, prev_kvs })
    }

    /// All comparisons, the nested ones too, see the store as it was before the transaction.
    pub(super) fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let mut path = Vec::new();
        self.choose(txn, &mut path)?;
        self.run(txn, &mut path.into_iter(), self.draft.bytes() + TXN_BYTES_MAX)
    }

    /// Notes the branches that are taken, and checks their operations.
    fn choose(&mut self, txn: &TxnRequest, path: &mut Vec<bool>) -> Result<()> {
        let succeeded = self.view().all_hold(txn)?;
        path.push(succeeded);
        txn.branch(succeeded).try_for_each(|op| match op {
            Op::Range(range) => self.view().check_in_txn(range.revision),
            Op::Put(put) => self.check_put(put),
            Op::Delete(_) => Ok(()),
            Op::Txn(nested) => self.choose(nested, path),
        })
    }

    fn run(
        &mut self,
        txn: &TxnRequest,
        path: &mut impl Iterator<Item = bool>,
        room: usize,
    ) -> Result<TxnResponse> {
        let (succeeded, mut responses) = (path.next().unwrap_or_default(), Vec::new());
        for op in txn.branch(succeeded) {
            let mut response = ResponseOp::default();
            match op {
                Op::Range(range) => response.response_range = Some(self.view().range(range)?),
                Op::Put(put) => response.response_put = Some(self.put(put)?),
                Op::Delete(delete) => response.response_delete_range = Some(self.delete_range(delete, room)?),
                Op::Txn(nested) => response.response_txn = Some(self.run(nested, path, room)?),
            }
            if self.draft.bytes() > room {
                return Err(too_large());
            }
            responses.push(response);
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }
}

fn too_large() -> Error {
    let mib = TXN_BYTES_MAX >> 20;
    Error::limit(format_args!(
        "a transaction may write {mib} MiB: delete so many keys by a request of their own"
    ))
}

impl View<'_> {
    fn all_hold(&mut self, txn: &TxnRequest) -> Result<bool> {
        for compare in &txn.compare {
            if !self.holds(compare)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Inside a transaction, etcd takes most negative revisions for compacted ones.
    fn check_in_txn(&self, revision: i64) -> Result<()> {
        if revision != 0 && revision < self.state.compacted {
            Err(Error::COMPACTED)
        } else {
            self.readable(revision).map(drop)
        }
    }

    /// A transaction whose operations are all ranges.
    pub(super) fn read_txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let succeeded = self.all_hold(txn)?;
        let ranges =
            txn.branch(succeeded).filter_map(|op| if let Op::Range(range) = op { Some(range) } else { None });
        let responses = ranges.map(|range| {
            self.check_in_txn(range.revision)?;
            Ok(ResponseOp { response_range: Some(self.range(range)?), ..ResponseOp::default() })
        });
        Ok(TxnResponse { header: None, succeeded, responses: responses.collect::<Result<_>>()? })
    }
}
