//! Packs the small keys and values of a batch into shared blocks, before they go to a memtable.
//!
//! Apart, each is an allocation that the flush thread frees much later, under the writer's allocator lock. Packed, neighbours also lie
//! side by side for comparisons. A reader that keeps one value keeps its block, as it does with a table's.

use isochrone_base::Bytes;

use crate::WriteBatch;

/// A block ends with the row that passes this. Longer values are not copied.
const BLOCK_BYTES: usize = 4 << 10;

/// The writes of a batch, in key order.
pub(super) fn pack(batch: WriteBatch) -> Vec<(Bytes, Option<Bytes>)> {
    let is_small = |value: &Bytes| value.len() <= BLOCK_BYTES;
    let (mut packed, mut buffer) =
        (Vec::with_capacity(batch.len()), Vec::with_capacity(batch.bytes().min(2 * BLOCK_BYTES)));
    let mut rest = batch.iter();
    while packed.len() < batch.len() {
        let (rows, mut count) = (rest.clone(), 0);
        buffer.clear();
        while buffer.len() < BLOCK_BYTES
            && let Some((key, value)) = rest.next()
        {
            buffer.extend_from_slice(key);
            buffer.extend_from_slice(value.filter(|value| is_small(value)).map_or(&[], |value| value));
            count += 1;
        }
        let mut block = Bytes::copy_from_slice(&buffer);
        packed.extend(rows.take(count).map(|(key, value)| {
            let key = block.split_to(key.len());
            (
                key,
                value.map(|value| if is_small(value) { block.split_to(value.len()) } else { value.clone() }),
            )
        }));
    }
    packed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_all_sizes_stay_the_same() {
        let mut batch = WriteBatch::new();
        for n in 0..200u8 {
            match [None, Some(0), Some(900), Some(BLOCK_BYTES), Some(BLOCK_BYTES + 1)][usize::from(n % 5)] {
                Some(length) => batch.put(vec![n; 3], vec![n; length]),
                None => batch.delete(vec![n]),
            }
        }
        assert!(pack(batch.clone()).iter().map(|(key, value)| (&key[..], value.as_ref())).eq(batch.iter()));
    }
}
