//! The pending entries that writers put into a vector index (VX3).

use isochrone_base::{Key, Value};
use isochrone_catalog::rows::{RowCodec, check_length};
use isochrone_catalog::vector_index::Part;
use isochrone_types::search::vector::space::entry;
use isochrone_types::{Datum, Error, Settings};

use super::{IndexCodec, KeySource};

impl IndexCodec {
    pub(super) fn vector_entry(
        &self,
        rows: &RowCodec,
        row: &[Datum],
        settings: &Settings,
    ) -> Result<(Key, Value, bool), Error> {
        let mut key = [&self.prefix[..], &[Part::Pending as u8]].concat();
        rows.key_suffix(row, &mut key)?;
        // In a list, the key also has the id of the list.
        check_length(&[&key[..], &[0; size_of::<u64>()]].concat(), &self.index().name)?;
        let value = match &self.keys[0].0 {
            KeySource::Column(at) => &row[*at],
            KeySource::Computed(formula) => &formula.compute(row, settings)?,
        };
        Ok((key, entry(value).into(), false))
    }
}
