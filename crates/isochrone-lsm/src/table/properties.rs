//! What a table says of itself in its section `meta`: a block of named values.

use isochrone_base::Bytes;
use lsm_tree::table::DataBlock;
use lsm_tree::{InternalValue, SeqNo, ValueType};

/// Every so many rows of a block have their whole key. A point read decodes the rows from the last such one.
pub(super) const RESTART_ROWS: u8 = 8;
const TABLE_VERSION: u8 = 3;
/// The release of `lsm-tree` whose files ours are like.
pub(crate) const LIBRARY_VERSION: &str = "3.1.10";

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Properties {
    pub id: u64,
    pub first_key: Bytes,
    pub last_key: Bytes,
    pub rows: u64,
    pub deletions: u64,
    pub blocks: u64,
    pub seqno_min: u64,
    pub seqno_max: u64,
    /// Of its blocks, in the file and before compression.
    pub data_bytes: u64,
    pub plain_bytes: u64,
    pub is_compressed: bool,
    /// If its blocks are those of loads: where each stretch of them ends, and its stamp. Then all rows have the
    /// sequence number `seqno_min`.
    pub stamps: Vec<[u64; 2]>,
    /// `None`: it has not recorded them.
    pub dead: Option<Dead>,
}

/// The rows of a table that are dead from some time on.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub(crate) struct Dead {
    pub rows: u64,
    /// Ascending stretches of blocks that have no other rows: where each begins and ends, and when its last row died.
    pub stretches: Vec<[u64; 3]>,
}

fn encode_numbers<'a>(numbers: impl IntoIterator<Item = &'a u64>) -> Vec<u8> {
    numbers.into_iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn decode_numbers<const N: usize>(bytes: &[u8]) -> Option<Vec<[u64; N]>> {
    let (numbers, []) = bytes.as_chunks() else { return None };
    let (items, []) = numbers.as_chunks::<N>() else { return None };
    Some(items.iter().map(|item| item.map(u64::from_le_bytes)).collect())
}

impl Properties {
    /// The rows of the block. The library needs also those that are the same for all our tables.
    pub(super) fn rows(&self) -> Vec<InternalValue> {
        let number = |n: u64| n.to_le_bytes().to_vec();
        let all = [
            ("block_count#data", number(self.blocks)),
            ("block_count#filter", number(1)),
            ("block_count#index", number(1)),
            ("checksum_type", vec![0]),
            ("compression#data", vec![self.is_compressed.into()]),
            ("compression#index", vec![0]),
            ("crate_version", LIBRARY_VERSION.into()),
            ("created_at", vec![0; 16]),
            ("file_size", number(self.data_bytes)),
            ("filter_hash_type", vec![0]),
            ("item_count", number(self.rows)),
            ("key#max", self.last_key.to_vec()),
            ("key#min", self.first_key.to_vec()),
            ("restart_interval#data", vec![RESTART_ROWS]),
            ("restart_interval#index", vec![1]),
            ("seqno#max", number(self.seqno_max)),
            ("seqno#min", number(self.seqno_min)),
            ("table_id", number(self.id)),
            ("table_version", vec![TABLE_VERSION]),
            ("tombstone_count", number(self.deletions)),
            ("user_data_size", number(self.plain_bytes)),
            ("weak_tombstone_count", number(0)),
            ("weak_tombstone_reclaimable", number(0)),
        ];
        let mut all = Vec::from(all);
        if let Some(dead) = &self.dead {
            all.push(("dead#rows", number(dead.rows)));
            all.push(("dead#stretches", encode_numbers(dead.stretches.as_flattened())));
        }
        all.extend((!self.stamps.is_empty()).then(|| ("stamps", encode_numbers(self.stamps.as_flattened()))));
        all.sort_unstable();
        all.into_iter()
            .map(|(name, value)| InternalValue::from_components(name, value, 0, ValueType::Value))
            .collect()
    }

    /// `None`: a value is missing, or is one that no release has written.
    pub(super) fn of(block: &DataBlock) -> Option<Properties> {
        let get = |name: &str| block.point_read(name.as_bytes(), SeqNo::MAX).map(|row| row.value);
        let number = |name| Some(u64::from_le_bytes(get(name)?[..].try_into().ok()?));
        let byte = |name| get(name)?.first().copied();
        // A copy, so that the block can go.
        let key = |name| get(name).map(|key| Bytes::copy_from_slice(&key));
        let fixed =
            [("table_version", TABLE_VERSION), ("compression#index", 0), ("restart_interval#index", 1)];
        fixed.into_iter().all(|(name, value)| byte(name) == Some(value)).then_some(())?;
        Some(Properties {
            id: number("table_id")?,
            first_key: key("key#min")?,
            last_key: key("key#max")?,
            rows: number("item_count").filter(|rows| *rows > 0)?,
            deletions: number("tombstone_count")?,
            blocks: number("block_count#data")?,
            seqno_min: number("seqno#min")?,
            seqno_max: number("seqno#max")?,
            data_bytes: number("file_size")?,
            plain_bytes: number("user_data_size")?,
            is_compressed: byte("compression#data").filter(|kind| *kind <= 1)? == 1,
            stamps: decode_numbers(&get("stamps").unwrap_or_default())?,
            dead: match number("dead#rows") {
                Some(rows) => Some(Dead { rows, stretches: decode_numbers(&get("dead#stretches")?)? }),
                None => None,
            },
        })
    }

    /// The stamp of the block at this offset, if it is one of a load.
    pub(super) fn stamp_at(&self, offset: u64) -> Option<u64> {
        self.stamps.get(self.stamps.partition_point(|[end, _]| *end <= offset)).map(|[_, stamp]| *stamp)
    }

    /// The time by which all rows are dead in the blocks between these offsets, if it has recorded that.
    pub fn dead_from(&self, offsets: std::ops::Range<u64>) -> Option<u64> {
        let all = &self.dead.as_ref()?.stretches;
        let [start, _, time] = *all.get(all.partition_point(|[_, end, _]| *end < offsets.end))?;
        (start <= offsets.start).then_some(time)
    }
}
