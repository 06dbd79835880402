//! The right side of a join, in memory. It does not change once it is built, so workers can share it.

use std::hash::Hasher;
use std::sync::OnceLock;

use isochrone_plan::batch::Batch;
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::scalar::eval::{EvalCx, eval_batch};
use isochrone_types::pushdown::Bloom;
use isochrone_types::{Datum, Error, SqlState, hash};
use rustc_hash::{FxHashMap, FxHasher};

/// No further row in a chain.
pub(super) const NONE: u32 = u32::MAX;
/// What a row costs in a [`HashIndex`] beside its keys: the map is half empty after it has grown.
const CHAIN_BYTES: usize = 40;
/// A [`Bloom`] filter of more keys would not stay in a processor's cache.
const FILTERED_KEYS_MAX: usize = 1 << 18;

/// Rows by the hash of their keys.
pub(super) struct HashIndex {
    pub heads: FxHashMap<u64, u32>,
    pub next: Vec<u32>,
    pub keys: Vec<Vec<Datum>>,
    /// For each key.
    filters: Vec<OnceLock<Option<Bloom>>>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct JoinTable {
    pub rows: Batch,
    /// A loop join has none.
    pub(super) index: Option<HashIndex>,
    /// What lies behind its computed keys.
    pub(super) computed_bytes: usize,
}

/// `None` if a value is NULL, since such a key has no partner.
pub(super) fn hash_of<'d>(values: impl Iterator<Item = &'d Datum>) -> Option<u64> {
    let mut h = FxHasher::default();
    for v in values {
        if v.is_null() {
            return None;
        }
        hash(v, &mut h);
    }
    Some(h.finish())
}

/// What rows of the right side cost with their index of so many keys, but for what lies behind computed keys.
pub(super) fn right_bytes(rows: &Batch, keys: usize) -> usize {
    let indexed = if keys == 0 { 0 } else { keys * size_of::<Datum>() + CHAIN_BYTES };
    rows.memory_bytes() + rows.len() * (1 + indexed)
}

impl JoinTable {
    pub fn new(rows: Batch, keys: &[Expr], cx: &EvalCx<'_>) -> Result<JoinTable, Error> {
        if rows.len() >= NONE as usize {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a join's side has too many rows"));
        }
        if keys.is_empty() {
            return Ok(JoinTable { rows, ..JoinTable::default() });
        }
        let columns = keys.iter().map(|key| eval_batch(key, &rows, cx)).collect::<Result<Vec<_>, _>>()?;
        let computed = keys.iter().zip(&columns).filter(|(key, _)| !matches!(key.kind, Kind::Slot(_)));
        let computed_bytes = computed.flat_map(|(_, column)| column).map(Datum::extent).sum();
        let mut heads = FxHashMap::with_capacity_and_hasher(rows.len(), Default::default());
        let mut next = vec![NONE; rows.len()];
        // Backwards, so that chains run in the order of the rows.
        for r in (0..rows.len()).rev() {
            cx.eval.settings.interrupt.check()?;
            if let Some(h) = hash_of(columns.iter().map(|c| &c[r])) {
                next[r] = heads.insert(h, r as u32).unwrap_or(NONE);
            }
        }
        let index = HashIndex { heads, next, keys: columns, filters: vec![OnceLock::new(); keys.len()] };
        Ok(JoinTable { rows, index: Some(index), computed_bytes })
    }

    /// The bytes that it holds.
    pub fn memory_bytes(&self) -> usize {
        right_bytes(&self.rows, self.index.as_ref().map_or(0, |index| index.keys.len())) + self.computed_bytes
    }

    /// The values of one of its keys, unless they are too many or their type has no such filter.
    pub(super) fn filter(&self, key: usize) -> Option<&Bloom> {
        let index = self.index.as_ref().filter(|index| index.next.len() <= FILTERED_KEYS_MAX)?;
        index.filters[key].get_or_init(|| Bloom::of(&index.keys[key])).as_ref()
    }
}
