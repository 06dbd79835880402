//! Moves a value out of a file that is to be removed, by writing it to the memtable again.
//!
//! Invariant VF3: a value is written again only if its key was neither written nor deleted since it was looked up.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use isochrone_base::{Bytes, bank};

use super::view::View;
use super::{Shared, memtable};
use crate::{Error, Result, WriteBatch};

/// It fails when the engine is being closed, so that a long pass ends.
pub(super) fn current_view(shared: &Shared) -> Result<Arc<View>> {
    if shared.stopping.load(Ordering::Acquire) { Err(Error::Closed) } else { Ok(shared.view()) }
}

/// Writes the value of a key again if it `is_live` in its file. That test must count a batch that is not
/// published yet, because its range tombstones are in the view already.
pub(super) fn relocate_key(
    shared: &Shared,
    key: &[u8],
    is_live: impl Fn(&View) -> Result<bool>,
) -> Result<()> {
    // It is repeated only if a flush, a compaction or a deletion of a range came in between.
    while let view = current_view(shared)?
        && is_live(&view)?
        // At a fixed number, or a deletion between the row and its value would look like damage.
        && let Some(value) = view.get(key, shared.published.load(Ordering::Acquire))?
        && !write_again(shared, &view, key, value)?
    {}
    Ok(())
}

/// Puts a value that was read from this view, unless the key has a newer one (VF3). False: that cannot be told.
fn write_again(shared: &Shared, view: &Arc<View>, key: &[u8], value: Bytes) -> Result<bool> {
    let mut batch = WriteBatch::new();
    batch.put(key, value);
    let mut gate = shared.wait_for_room(shared.gate(), &batch)?;
    let is_current = Arc::ptr_eq(view, &shared.view());
    let is_unchanged = is_current && view.active.get(key, memtable::hash(key), u64::MAX).is_none();
    if is_unchanged || bank::has("relocation-overwrites") {
        shared.insert(&mut gate, &mut batch);
    }
    Ok(is_current)
}

#[cfg(test)]
mod tests {
    use isochrone_base::KeyRange;

    use super::*;
    use crate::{Engine, LsmConfig, LsmEngine, Reader};

    #[test]
    fn vf3_a_relocation_undoes_no_write_that_follows_its_lookup() {
        let writes: [fn(&mut WriteBatch); 3] = [
            |batch| batch.put(*b"key", "new"),
            |batch| batch.delete(*b"key"),
            |batch| batch.delete_range(KeyRange::prefix(b"k")),
        ];
        for (write, flushes) in writes.into_iter().flat_map(|write| [(write, false), (write, true)]) {
            bank::assert_finds("relocation-overwrites", || {
                let (dir, mut batch) = (tempfile::tempdir().unwrap(), WriteBatch::new());
                let engine = LsmEngine::open(dir.path(), LsmConfig::default()).unwrap();
                let view = engine.shared.view();
                write(&mut batch);
                let expected = batch.get(b"key").unwrap();
                engine.write(batch).and_then(|()| if flushes { engine.flush() } else { Ok(()) }).unwrap();
                write_again(&engine.shared, &view, b"key", "old".into()).unwrap();
                assert_eq!(engine.get(b"key").unwrap(), expected);
            });
        }
    }
}
