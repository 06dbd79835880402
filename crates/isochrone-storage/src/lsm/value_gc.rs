//! Gives back the space of value files whose rows were deleted or overwritten (ADR 75).
//!
//! A value is *live* while the visible row of its key refers to its file. Nothing counts references: a pass looks
//! up some keys of each file, and chooses files by that sample. It then looks up all keys of a chosen file, and
//! writes the live values to the memtable again. Retention leaves none, so such a file is not even read.
//!
//! Invariant VF2: a file is removed only after the flush of a state in which none of its values is live.
//!
//! Failure: an error poisons the engine, as that of a compaction does. After a crash the work is repeated.

use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::{KeyRange, bank};

use super::relocation::{current_view, relocate_key};
use super::value_files::ValueFile;
use super::{Gate, Shared};
use crate::{Error, Result};

/// The pause after a pass, for each file. So passes take a small share of a core, however much is stored.
const PAUSE_PER_FILE: Duration = Duration::from_millis(5);

/// The body of the thread. A pass follows flushes and deletions of ranges.
pub(super) fn collect_loop(shared: &Shared) -> Result<()> {
    let is_running = |gate: &mut Gate| !shared.stopping.load(Ordering::Acquire) && gate.poison.is_none();
    let changes = |gate: &Gate| Some((gate.stats.flushes, gate.range_deletions));
    let mut seen = None;
    loop {
        let waited = shared.progress.wait_while(shared.gate(), |g| is_running(g) && seen == changes(g));
        let mut gate = waited.expect("no panic while the gate is held");
        if !is_running(&mut gate) {
            return Ok(());
        }
        seen = changes(&gate);
        drop(gate);
        match collect(shared) {
            Err(Error::Closed | Error::Poisoned(_)) => return Ok(()),
            collected => collected?,
        }
        let pause = PAUSE_PER_FILE * shared.view().values.len() as u32;
        drop(shared.progress.wait_timeout_while(shared.gate(), pause, is_running));
    }
}

fn collect(shared: &Shared) -> Result<()> {
    let mut estimates = Vec::new();
    for file in shared.view().values.values().filter(|file| file.is_published.load(Ordering::Acquire)) {
        let live_bytes = current_view(shared)?.live_bytes([file], &KeyRange::all())?;
        estimates.push(Estimate { number: file.number, bytes: file.table.file_bytes(), live_bytes });
    }
    // Dead files go together, and first, because the disk may be full. Each of the others needs room.
    let chosen = choose(estimates, shared.config.memtable_bytes);
    for group in chosen.chunk_by(|_, next| next.live_bytes == 0) {
        let files = Vec::from_iter(group.iter().map(|file| shared.view().values[&file.number].clone()));
        files.iter().try_for_each(|file| relocate(shared, file))?;
        if !bank::has("value-file-removed-before-the-flush") {
            shared.flush_early()?;
        }
        files.iter().for_each(|file| file.is_obsolete.store(true, Ordering::Release));
        shared.change_value_files(|all| files.iter().for_each(|file| drop(all.remove(&file.number))));
    }
    Ok(())
}

struct Estimate {
    number: u64,
    bytes: u64,
    live_bytes: u64,
}

/// The files that seem dead, and then the emptiest ones, until the garbage is at most half of the live bytes
/// plus the slack. Others are left, because the rest of a file mostly expires soon.
fn choose(mut files: Vec<Estimate>, slack_bytes: u64) -> Vec<Estimate> {
    files.sort_by_key(|file| (100 * file.live_bytes).div_ceil(file.bytes.max(1)));
    let live: u64 = files.iter().map(|file| file.live_bytes).sum();
    let mut bytes: u64 = files.iter().map(|file| file.bytes).sum();
    let is_chosen = |file: &Estimate| {
        let is_chosen = file.live_bytes == 0 || bytes > live + live / 2 + slack_bytes;
        bytes = bytes + file.live_bytes - file.bytes;
        is_chosen
    };
    files.into_iter().take_while(is_chosen).collect()
}

/// Leaves no live value in a file.
fn relocate(shared: &Shared, file: &ValueFile) -> Result<()> {
    file.table.block_keys().try_for_each(|key| relocate_key(shared, key, |view| view.is_live(file, key)))
}

#[cfg(test)]
mod tests {
    use isochrone_base::keyspace::{FIRST_USER_TABLE, partition_key};

    use super::*;
    use crate::{Engine, LsmConfig, LsmEngine, Reader, WriteBatch};

    #[test]
    fn files_with_live_values_are_chosen_only_while_there_is_too_much_garbage() {
        let chosen = |live: &[u64], slack| {
            let estimate = |(number, &live_bytes)| Estimate { number, bytes: 16, live_bytes };
            Vec::from_iter(
                choose((0..).zip(live).map(estimate).collect(), slack).iter().map(|file| file.number),
            )
        };
        assert_eq!(chosen(&[2, 0, 16, 16], 0), [1]);
        assert_eq!(chosen(&[4, 2, 3, 16], 0), [1, 2]);
        assert_eq!(chosen(&[4, 2, 3, 16], 16), [1]);
    }

    #[test]
    fn vf3_a_relocation_sees_a_range_deletion_that_is_not_published_yet() {
        let dir = tempfile::tempdir().unwrap();
        let engine = LsmEngine::open(dir.path(), LsmConfig::default()).unwrap();
        let key = |partition| [b"u", &partition_key(FIRST_USER_TABLE, partition)[..]].concat();
        let [mut puts, mut deletion] = [WriteBatch::new(), WriteBatch::new()];
        (0..2).for_each(|partition| puts.put(key(partition), vec![0; 2 << 20]));
        deletion.delete_range(KeyRange::prefix(&key(0)));
        engine.write(puts).and_then(|()| engine.flush()).and_then(|()| engine.write(deletion)).unwrap();
        engine.shared.published.fetch_sub(1, Ordering::Release);
        relocate(&engine.shared, &engine.shared.view().values[&0]).unwrap();
        assert_eq!([0, 1].map(|partition| engine.get(&key(partition)).unwrap().is_some()), [false, true]);
    }
}
