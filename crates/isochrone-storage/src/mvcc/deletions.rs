//! Passes a long run of deletions without making a row of each, as a scan does.

use isochrone_base::{KeyRange, Timestamp};

use super::{Space, deleted_at, user_key};
use crate::{Result, Snapshot};

/// Passes the keys at the front of a range whose newest version is a deletion at or below `ts`, `keys_max` at
/// most. Returns what is left of the range, and the timestamp of the newest of those deletions.
///
/// # Errors
/// The engine failed.
pub fn pass_deletions(
    snapshot: &dyn Snapshot,
    range: &KeyRange,
    ts: Timestamp,
    keys_max: usize,
) -> Result<(Option<KeyRange>, Timestamp)> {
    let (mut rest, mut newest, mut passed) = (None, Timestamp::MIN, 0);
    snapshot.visit(&Space::Data.range(range), &mut |key, version| {
        match deleted_at(version).filter(|at| *at <= ts && passed < keys_max) {
            Some(at) => (newest, passed) = (newest.max(at), passed + 1),
            None => rest = Some(KeyRange::new(user_key(key), range.end.clone())),
        }
        rest.is_none()
    })?;
    Ok((rest, newest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::put_version;
    use crate::{Engine, MemEngine, WriteBatch};

    #[test]
    fn it_stops_at_a_row_at_a_later_deletion_and_at_its_bound() {
        let (engine, mut batch) = (MemEngine::new(), WriteBatch::new());
        for n in 1..=9u8 {
            put_version(&mut batch, &engine, &[n], Timestamp(n.into()), (n == 6).then_some(&b"row"[..]))
                .unwrap();
        }
        engine.write(batch).unwrap();
        let from = |n: u8| KeyRange::new([n], [20u8]);
        let pass =
            |n, ts, keys_max| pass_deletions(&*engine.snapshot(), &from(n), Timestamp(ts), keys_max).unwrap();
        assert_eq!(pass(0, 10, 10), (Some(from(6)), Timestamp(5)));
        assert_eq!(pass(0, 3, 10), (Some(from(4)), Timestamp(3)));
        assert_eq!(pass(0, 10, 2), (Some(from(3)), Timestamp(2)));
        assert_eq!(pass(7, 10, 10), (None, Timestamp(9)));
    }
}
