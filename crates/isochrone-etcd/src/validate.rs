//! What makes a request invalid whatever the store holds. The order of the checks is etcd's.

use std::collections::BTreeSet;

use isochrone_base::KeyRange;
use isochrone_base::limits::KEY_BYTES_MAX;

use crate::error::{Code, Error, Result};
use crate::messages::{Op, RangeRequest, TxnRequest};

/// Comparisons, or operations of a branch, in a transaction and the ones around it.
const OPS_MAX: usize = 128;
/// Transactions within each other. A deeper one's response might pass the recursion limit of a decoder.
const DEPTH_MAX: usize = 32;
/// Bytes of a request that writes.
pub(crate) const WRITE_BYTES_MAX: usize = 3 << 19;

pub(crate) fn keys(key: &[u8], range_end: &[u8]) -> Result<()> {
    if key.is_empty() {
        return Err(Error::EMPTY_KEY);
    }
    if key.len() > KEY_BYTES_MAX || range_end.len() > KEY_BYTES_MAX + 1 {
        return Err(Error::new(Code::INVALID_ARGUMENT, format_args!("a key may have {KEY_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(crate) fn request(op: Op<'_>) -> Result<()> {
    operation(op, OPS_MAX, 0)?;
    if let Op::Txn(txn) = op {
        written_once(txn, true)?;
        written_once(txn, false)?;
    }
    Ok(())
}

fn operation(op: Op<'_>, ops_max: usize, depth: usize) -> Result<()> {
    match op {
        Op::Range(range) => {
            keys(&range.key, &range.range_end)?;
            let is_known = (0..=RangeRequest::DESCEND).contains(&range.sort_order)
                && (0..=RangeRequest::BY_VALUE).contains(&range.sort_target);
            is_known.then_some(()).ok_or(Error::INVALID_SORT)
        }
        Op::Put(put) => match keys(&put.key, &[])? {
            () if put.ignore_value && !put.value.is_empty() => Err(Error::VALUE_PROVIDED),
            () if put.ignore_lease && put.lease != 0 => Err(Error::LEASE_PROVIDED),
            () => Ok(()),
        },
        Op::Delete(delete) => keys(&delete.key, &delete.range_end),
        Op::Txn(txn) => {
            let count = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
            let left = ops_max.checked_sub(count).ok_or(Error::TOO_MANY_OPS)?;
            if depth >= DEPTH_MAX {
                let why = format_args!("transactions may be nested {DEPTH_MAX} deep");
                return Err(Error::new(Code::INVALID_ARGUMENT, why));
            }
            txn.compare.iter().try_for_each(|compare| keys(&compare.key, &compare.range_end))?;
            let mut ops = txn.success.iter().chain(&txn.failure);
            ops.try_for_each(|op| operation(op.op().ok_or(Error::KEY_NOT_FOUND)?, left, depth + 1))
        }
    }
}

/// Refuses a branch that puts a key twice, or puts and deletes it. Returns what it may put and delete.
///
/// As in etcd, a deletion without an end is not looked at, nor is a nested one behind a nested put. Such
/// operations run in their order.
fn written_once(txn: &TxnRequest, succeeded: bool) -> Result<(BTreeSet<&[u8]>, Vec<KeyRange>)> {
    let (mut puts, mut deletions) = (BTreeSet::new(), Vec::new());
    for op in txn.branch(succeeded) {
        match op {
            Op::Delete(delete) if delete.range_end.is_empty() => deletions.push(KeyRange::point(&delete.key)),
            Op::Delete(delete) => deletions.push(KeyRange::new(&delete.key[..], &delete.range_end[..])),
            _ => {}
        }
    }
    let mut put = |key, deletions: &[KeyRange]| {
        let is_new = puts.insert(key) && !deletions.iter().any(|range| range.contains(key));
        is_new.then_some(()).ok_or(Error::DUPLICATE_KEY)
    };
    for op in txn.branch(succeeded) {
        if let Op::Txn(nested) = op {
            let (then, otherwise) = (written_once(nested, true)?, written_once(nested, false)?);
            then.0.union(&otherwise.0).try_for_each(|key| put(*key, &deletions))?;
            deletions.extend(then.1.into_iter().chain(otherwise.1));
        }
    }
    for op in txn.branch(succeeded) {
        if let Op::Put(request) = op {
            put(&request.key[..], &deletions)?;
        }
    }
    Ok((puts, deletions))
}
