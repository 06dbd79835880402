//! The tables and value files that a job writes from ascending rows.
//!
//! Invariant VF1: a value file is durable before a manifest names a table that refers to it.

use std::sync::Arc;

use isochrone_base::{Bytes, Key, bank};

use crate::scan::Write;
use crate::table::{Files, Kind, Load, Run, Writer, covering, hash};
use crate::version::Edit;
use crate::view::{reference_to, referenced_file};
use crate::{Error, Result};

/// A value file is as large as so many tables.
const VALUE_FILE_TABLES: u64 = 2;

/// May one of these runs have the key? Otherwise its deletion hides nothing, and is not written. A filter that
/// cannot be read fails no job.
pub(super) fn may_have(runs: &[Run], key: &[u8]) -> bool {
    let hash = hash(key);
    runs.iter().filter_map(|run| covering(run, key)).any(|table| match table.may_have_by_cache(hash) {
        Ok(Some(may_have)) => may_have,
        _ => {
            let _damage_is_noted = table.miss_filter();
            true
        }
    })
}

/// See the module.
pub(crate) struct Output {
    files: Arc<Files>,
    /// For the tables that it begins from now on.
    pub compresses: bool,
    table: Option<Writer>,
    value_file: Option<Writer>,
    /// The family of the last row, and its bytes so far.
    family: Option<(Key, u64)>,
    edit: Edit,
}

impl Output {
    pub fn new(files: &Arc<Files>, level: usize) -> Output {
        let edit = Edit { level, ..Edit::default() };
        Output { files: files.clone(), compresses: true, table: None, value_file: None, family: None, edit }
    }

    /// The family of the last row.
    pub fn family(&self) -> Option<&Key> {
        self.family.as_ref().map(|(family, _)| family)
    }

    /// Would this key be the first of its family?
    #[inline]
    pub fn begins_family(&self, key: &[u8]) -> bool {
        self.family.as_ref().is_none_or(|(family, _)| !key.starts_with(family))
    }

    /// The table for so many bytes from this key on. A table ends with a large family, so that keys which are
    /// appended to that family later overlap nothing.
    #[inline]
    fn table_for(&mut self, key: &[u8], bytes: u64, kind: Kind) -> Result<&mut Writer> {
        if self.begins_family(key) {
            let ended = self.family.replace(((self.files.layout.family_of)(key).to_vec(), 0));
            if ended.is_some_and(|(_, bytes)| bytes >= self.files.config.small_table_bytes()) {
                self.end_table()?;
            }
        }
        if let Some((_, sum)) = &mut self.family {
            *sum += bytes;
        }
        if self.table.as_ref().is_some_and(|table| table.is_full(self.files.config.table_bytes)) {
            self.end_table()?;
        }
        Ok(match &mut self.table {
            Some(table) => table,
            none => none.insert(Writer::create(&self.files, kind)?),
        })
    }

    /// Adds a row as it is to be stored.
    #[inline]
    pub fn push(&mut self, row: Write) -> Result<()> {
        let kind = if self.compresses && self.files.may_compress { Kind::Compressed } else { Kind::Plain };
        self.table_for(&row.key, row.bytes(), kind)?.push(row)
    }

    /// Adds a load. [`Output::end_loads`] comes between the last one and the first row.
    pub fn push_load(&mut self, load: &Load) -> Result<()> {
        self.table_for(&load.range.start, load.plain_bytes, Kind::Compressed)?.append(load)
    }

    /// What follows may begin with any key.
    pub fn end_loads(&mut self) -> Result<()> {
        self.family = None;
        self.end_table()
    }

    /// Adds a row of a writer. Its value goes to a value file if it is large and `separates` is set, or if it
    /// would be mistaken for a reference.
    #[inline]
    pub fn push_new(&mut self, mut row: Write, separates: bool) -> Result<()> {
        let Files { layout, config, .. } = &*self.files;
        let is_taken = |value: &mut Bytes| {
            separates && value.len() as u64 >= config.block_bytes && (layout.is_separable)(&row.key)
                || referenced_file(layout, &row.key, value).is_some()
        };
        if let Some(value) = row.value.take_if(is_taken) {
            row.value = Some(self.separate(&row.key, value)?);
        }
        self.push(row)
    }

    /// Writes a value to a value file, and returns the reference to it.
    pub fn separate(&mut self, key: &Bytes, value: Bytes) -> Result<Bytes> {
        let file = match &mut self.value_file {
            Some(file) => file,
            none => none.insert(Writer::create(&self.files, Kind::ValueFile)?),
        };
        file.push(Write { key: key.clone(), value: Some(value), seqno: 0 })?;
        let reference = reference_to(file.id());
        if file.is_full(VALUE_FILE_TABLES * self.files.config.table_bytes) {
            self.end_value_file()?;
        }
        Ok(reference)
    }

    pub fn end_table(&mut self) -> Result<()> {
        self.edit.added.extend(self.table.take().map(Writer::finish).transpose()?.map(Arc::new));
        Ok(())
    }

    fn end_value_file(&mut self) -> Result<()> {
        self.edit.added_values.extend(self.value_file.take().map(Writer::finish).transpose()?.map(Arc::new));
        Ok(())
    }

    /// Makes all its files durable (LS3, VF1), and returns the edit that adds them.
    pub fn finish(&mut self) -> Result<Edit> {
        self.end_table()?;
        self.end_value_file()?;
        let (files, mut folders) = (&self.files, Vec::new());
        if !self.edit.added_values.is_empty() {
            // Their folder itself may be new.
            folders.extend([files.value_folder(), files.directory.clone()]);
        }
        if !self.edit.added.is_empty() && !bank::has("table-name-not-synced") {
            folders.push(files.table_folder());
        }
        folders
            .iter()
            .try_for_each(|folder| files.disk.sync_dir(folder))
            .map_err(Error::io("sync a folder"))?;
        Ok(std::mem::take(&mut self.edit))
    }
}
