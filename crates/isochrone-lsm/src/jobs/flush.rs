//! Writes a sealed memtable to tables of level 0: first its loads, and then its rows, which are newer (MT3). One edit
//! adds them all, so a flush holds whole batches.

use std::sync::Arc;

use isochrone_base::{Key, KeyRange, bank};

use super::output::{Output, may_have};
use crate::Result;
use crate::memtable::Memtable;
use crate::scan::Merge;
use crate::table::{Load, covering, loads_in};
use crate::version::Edit;
use crate::view::View;

/// A flush writes a value file if separable keys take at least a memtable divided by this. So a slow topic beside
/// busy tables leaves no trail of small files.
const SEPARATED_PART: u64 = 16;

/// See the module.
pub(crate) struct Flush {
    /// Of the moment at which the memtable was sealed.
    view: Arc<View>,
    memtable: Arc<Memtable>,
    loads: Arc<Vec<Load>>,
    loads_written: usize,
    rows: Merge,
    separates: bool,
    output: Output,
}

impl Flush {
    /// For the active memtable of a view, which takes no more batches.
    pub fn new(view: Arc<View>) -> Flush {
        let (memtable, files) = (view.memtables[0].clone(), &view.files);
        let separable_bytes = memtable.approximate_bytes(&(files.layout.separable_keys)());
        Flush {
            loads: memtable.loads(),
            loads_written: 0,
            rows: memtable.scan(&KeyRange::all(), false, u64::MAX),
            separates: separable_bytes >= files.config.memtable_bytes / SEPARATED_PART,
            output: Output::new(files, 0),
            memtable,
            view,
        }
    }

    /// The last step returns the edit.
    pub fn step(&mut self) -> Result<Option<Edit>> {
        let (View { version, tombstones, expiry, files, .. }, mut bytes) = (&*self.view, 0);
        while bytes < files.config.step_bytes() {
            if let Some(load) = self.loads.get(self.loads_written) {
                (bytes, self.loads_written) = (bytes + load.bytes.len() as u64, self.loads_written + 1);
                self.output.push_load(load)?;
                (self.loads_written == self.loads.len()).then(|| self.output.end_loads()).transpose()?;
                continue;
            }
            let Some(row) = self.rows.next().transpose()? else {
                let (tombstones, expiry) = (Some(tombstones.clone()), Some(expiry.clone()));
                return Ok(Some(Edit { tombstones, expiry, ..self.output.finish()? }));
            };
            bytes += row.bytes();
            let is_loaded = || {
                !self.loads.is_empty()
                    && !loads_in(&self.loads, &KeyRange::point(&row.key)).is_empty()
                    && !bank::has("deletion-misses-a-load")
            };
            if tombstones.hides(&row)
                || row.value.is_none() && !may_have(&version.runs, &row.key) && !is_loaded()
            {
                continue;
            }
            if self.output.begins_family(&row.key) {
                let family = KeyRange::prefix((files.layout.family_of)(&row.key));
                let is_large = self.memtable.approximate_bytes(&family) >= files.config.small_table_bytes();
                if is_large || self.output.family().is_some_and(|last| self.is_apart(last, &family.start)) {
                    self.output.end_table()?;
                }
                // Such rows will probably move down as they are. Others are soon written again.
                self.output.compresses =
                    is_large && version.runs.iter().all(|r| covering(r, &row.key).is_none());
            }
            self.output.push_new(row, self.separates)?;
        }
        Ok(None)
    }

    /// Does a load lie between two families, or are they of different spaces in a flush with loads? A table with
    /// both would overlap those of the next flush, which then could not move down.
    fn is_apart(&self, last: &Key, next: &Key) -> bool {
        let space_of = self.view.files.layout.space_of;
        !self.loads.is_empty()
            && (space_of(last) != space_of(next)
                || !loads_in(&self.loads, &KeyRange::new(last.clone(), next.clone())).is_empty())
    }
}
