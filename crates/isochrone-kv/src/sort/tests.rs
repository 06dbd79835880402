//! The external sort against the standard library's stable sort, on seeded input.

use std::cmp::Ordering;
use std::sync::Arc;

use isochrone_env::fake::MemDisk;
use isochrone_env::{Random, SplitMix64};

use super::in_memory::STEP_ITEMS;
use super::runs::FAN_IN_MAX;
use super::*;
use crate::{Error, TempSpace};

/// A key, and two bytes for the row's position in the input.
type Row = [u8; 3];

struct Rows {
    run: Run,
    block: isochrone_base::Bytes,
    row: Row,
}

impl Cursor for Rows {
    type Error = Error;

    fn advance(&mut self) -> Result<bool, Error> {
        if self.block.is_empty() {
            let Some((block, ())) = self.run.next_block()? else { return Ok(false) };
            self.block = block;
        }
        self.row.copy_from_slice(&self.block.split_to(size_of::<Row>()));
        Ok(true)
    }

    fn compare(&self, other: &Rows) -> Ordering {
        self.row[0].cmp(&other.row[0])
    }
}

fn merged(runs: Vec<Run>, bytes_max: usize) -> Vec<Row> {
    assert!(runs.len() <= FAN_IN_MAX);
    assert!(runs.len() <= 2 || runs.iter().map(Run::merge_bytes).sum::<usize>() <= bytes_max);
    let cursors = runs.into_iter().map(|run| Rows { run, block: Default::default(), row: [0; 3] });
    let mut merge = Merge::new(cursors.collect()).unwrap();
    std::iter::from_fn(|| merge.pop(|cursor| cursor.row).unwrap()).collect()
}

#[test]
fn any_runs_and_passes_give_the_stable_order() {
    for seed in 0..200 {
        let random = SplitMix64::new(seed);
        let below = |n: usize| random.next_u64() as usize % n;
        let (keys, bytes_max) = (1 << below(9), 1 << below(16));
        let mut rows =
            Vec::from_iter((0..below(1_000)).map(|n| [below(keys) as u8, n as u8, (n >> 8) as u8]));
        // Only the input and the output of one pass may be on disk.
        let space =
            TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), 2 * size_of_val(&rows[..]) as u64);
        let write = |runs: &mut Runs, rows: &[Row]| {
            let mut run = runs.start(&space).unwrap();
            for block in rows.chunks(1 + below(9)) {
                run.append(block.as_flattened(), (), size_of_val(block)).unwrap();
            }
            runs.push(run);
        };
        let mut runs = Runs::default();
        write(&mut runs, &[]);
        for part in rows.clone().chunks_mut(1 << below(8)) {
            part.sort_by_key(|row| row[0]);
            write(&mut runs, part);
        }
        while let Some(group) = runs.next_group(bytes_max) {
            write(&mut runs, &merged(group, bytes_max));
        }
        rows.sort_by_key(|row| row[0]);
        assert_eq!(merged(runs.finish(), bytes_max), rows, "seed {seed}");
        assert_eq!(space.bytes(), 0, "seed {seed}");
    }
}

#[test]
fn sorts_in_steps_as_at_once() {
    for n in [0, 1, 7, STEP_ITEMS - 1, STEP_ITEMS, STEP_ITEMS + 1, 5 * STEP_ITEMS + 3] {
        let key = |i: u32| i.wrapping_mul(0x9e37_79b9) >> 22;
        let mut want: Vec<u32> = (0..n as u32).collect();
        want.sort_by_key(|i| key(*i));
        assert_eq!(stable_order(n, || Ok::<_, ()>(()), |a, b| key(a).cmp(&key(b))), Ok(want), "{n} items");
    }
}

#[test]
fn it_can_be_cancelled_while_sorting_and_while_merging() {
    for checks in 0..3 {
        let mut left = 0..checks;
        let check = || left.next().map(drop).ok_or("cancelled");
        assert_eq!(stable_order(2 * STEP_ITEMS, check, |a, b| a.cmp(&b)), Err("cancelled"));
    }
}
