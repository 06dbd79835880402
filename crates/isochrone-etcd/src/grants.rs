//! What a caller may read and write, and the check of a request against that.

use isochrone_base::KeyRange;

use crate::error::{Error, Result};
use crate::messages::{Op, Permission, key_range, messages};

messages! {
    /// The default allows nothing.
    Grants {
        1 is_root: bool as bool,
        2 permissions: Vec<Permission> as message + repeated,
    }
}

impl Grants {
    /// They allow everything.
    pub const ROOT: Grants = Grants { is_root: true, permissions: Vec::new() };

    /// Do the permissions of one kind cover the whole range together?
    fn covers(&self, kind: i32, range: &KeyRange) -> bool {
        let granted =
            self.permissions.iter().filter(|p| [kind, Permission::READWRITE].contains(&p.perm_type));
        let mut granted = Vec::from_iter(granted.map(|p| key_range(&p.key, &p.range_end)));
        granted.sort_unstable();
        let mut uncovered = range.start.as_slice();
        for part in &granted {
            if part.contains(uncovered) {
                if part.end.is_empty() || (!range.end.is_empty() && range.end <= part.end) {
                    return true;
                }
                uncovered = &part.end;
            }
        }
        false
    }

    /// May they read or write ([`Permission::READ`], [`Permission::WRITE`]) these keys?
    pub fn allow(&self, kind: i32, key: &[u8], range_end: &[u8]) -> Result<()> {
        let is_allowed = self.is_root || self.covers(kind, &key_range(key, range_end));
        is_allowed.then_some(()).ok_or(Error::PERMISSION_DENIED)
    }

    pub(crate) fn require_root(&self) -> Result<()> {
        self.is_root.then_some(()).ok_or(Error::PERMISSION_DENIED)
    }

    /// Checks an operation, and both branches of a transaction.
    pub(crate) fn check(&self, op: Op<'_>) -> Result<()> {
        let write = |key, range_end, reads: bool| {
            self.allow(Permission::WRITE, key, range_end)?;
            if reads { self.allow(Permission::READ, key, range_end) } else { Ok(()) }
        };
        match op {
            Op::Range(range) => self.allow(Permission::READ, &range.key, &range.range_end),
            Op::Put(put) => write(&put.key, &[], put.prev_kv),
            Op::Delete(delete) => write(&delete.key, &delete.range_end, delete.prev_kv),
            Op::Txn(txn) => {
                txn.compare.iter().try_for_each(|c| self.allow(Permission::READ, &c.key, &c.range_end))?;
                txn.ops().try_for_each(|op| self.check(op))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_range_is_allowed_exactly_if_each_of_its_keys_is(
            granted in prop::collection::vec((0..3, 1u8..6, prop::option::of(0u8..7)), 0..5),
            (start, end) in (1u8..6, prop::option::of(0u8..7)),
        ) {
            let permission = |&(perm_type, key, end): &(i32, u8, Option<u8>)| {
                Permission { perm_type, key: vec![key].into(), range_end: end.into_iter().collect() }
            };
            let grants = Grants { is_root: false, permissions: granted.iter().map(permission).collect() };
            let asked = key_range(&[start], end.as_slice());
            prop_assume!(!asked.is_empty());
            let is_readable = |key: &Vec<u8>| {
                let mut readable = grants.permissions.iter().filter(|p| p.perm_type != Permission::WRITE);
                readable.any(|p| key_range(&p.key, &p.range_end).contains(key))
            };
            let mut keys = (0..9).flat_map(|b| [vec![b], vec![b, 0]]).filter(|key| asked.contains(key));
            let is_allowed = grants.allow(Permission::READ, &[start], end.as_slice()).is_ok();
            prop_assert_eq!(is_allowed, keys.all(|key| is_readable(&key)));
        }
    }
}
