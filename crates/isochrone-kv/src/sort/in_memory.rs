//! A sort in memory that can be cancelled, because sorting millions of rows takes seconds.

use std::cmp::Ordering;

/// How many items are sorted or merged between two checks for cancellation.
pub(super) const STEP_ITEMS: usize = 1 << 13;

/// Sorts the numbers `0..n`; equal items keep their order. An error from `check` ends the sort.
pub fn stable_order<E>(
    n: usize,
    mut check: impl FnMut() -> Result<(), E>,
    mut compare: impl FnMut(u32, u32) -> Ordering,
) -> Result<Vec<u32>, E> {
    let mut index: Vec<u32> = (0..n as u32).collect();
    for run in index.chunks_mut(STEP_ITEMS) {
        check()?;
        run.sort_by(|a, b| compare(*a, *b));
    }
    let (mut width, mut merged) = (STEP_ITEMS, Vec::with_capacity(if n > STEP_ITEMS { n } else { 0 }));
    while width < n {
        for two in index.chunks(2 * width) {
            let (mut left, mut right) = two.split_at(width.min(two.len()));
            while let ([l, later @ ..], [r, rest @ ..]) = (left, right) {
                if merged.len().is_multiple_of(STEP_ITEMS) {
                    check()?;
                }
                if compare(*l, *r).is_le() {
                    merged.push(*l);
                    left = later;
                } else {
                    merged.push(*r);
                    right = rest;
                }
            }
            merged.extend_from_slice(left);
            merged.extend_from_slice(right);
        }
        std::mem::swap(&mut index, &mut merged);
        merged.clear();
        width *= 2;
    }
    Ok(index)
}
