//! Lookups of many keys in one table. Neighbouring keys share their page and their block.

use std::sync::Arc;

use isochrone_base::Bytes;
use lsm_tree::SeqNo;
use lsm_tree::table::DataBlock;
use lsm_tree::table::block::BlockType;

use super::Table;
use super::index::Page;
use crate::Result;

/// The place of the last lookup in a run, whose key was not above that of the next one.
#[derive(Default)]
pub(crate) struct Finger(Option<Place>);

struct Place {
    table: u64,
    page: Arc<Page>,
    at: usize,
    block: DataBlock,
}

impl Finger {
    /// As [`Table::get`], but such keys do not displace those in the cache of rows.
    pub fn get(&mut self, table: &Table, key: &[u8], hash: u64) -> Result<Option<Option<Bytes>>> {
        self.0.take_if(|place| place.table != table.id());
        let mut is_unfiltered = false;
        if self.0.as_ref().is_none_or(|place| place.page.last_keys.get(place.at) < key) {
            match table.may_have_by_cache(hash)? {
                Some(false) => return Ok(None),
                filtered => is_unfiltered = filtered.is_none(),
            }
            let near = self.0.take().map(|Place { page, .. }| (page.last_keys.below(key), page));
            let found = match near.filter(|(at, page)| *at < page.last_keys.len()) {
                Some((at, page)) => Some((page, at)),
                None => table.block_of(key)?,
            };
            let Some((page, at)) = found else { return Ok(None) };
            let block = DataBlock::new(table.load(page.block(at), BlockType::Data)?);
            self.0 = Some(Place { table: table.id(), page, at, block });
        }
        let row = self.0.as_ref().and_then(|place| place.block.point_read(key, SeqNo::MAX));
        if row.is_none() && is_unfiltered {
            table.miss_filter()?;
        }
        Ok(row.map(|row| (!row.is_tombstone()).then(|| row.value.into())))
    }
}
