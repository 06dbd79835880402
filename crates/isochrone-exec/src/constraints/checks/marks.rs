//! The marks of a foreign key that has no index (FK3). A child that is regional by row has them in each
//! region.

use std::collections::BTreeSet;

use isochrone_base::{Key, KeyRange};
use isochrone_catalog::descriptor::{TableDescriptor, key_in_region};
use isochrone_catalog::regions::gateway_region;
use isochrone_catalog::rows::BATCH_ROWS;
use isochrone_plan::writes::references::{Link, Values};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::Checker;

impl Checker<'_> {
    /// The gateway's region in key encoding, if the table is regional by row and has it.
    pub(super) fn near_region<'t>(&self, table: &'t TableDescriptor) -> Option<&'t [u8]> {
        let locks = self.locks.as_ref().filter(|_| table.is_by_row())?;
        table.region_key(&gateway_region(&**locks.db.store())?)
    }

    pub(super) fn leave_mark(&mut self, link: &Link, key: &Key) -> Result<(), Error> {
        if link.is_unindexed() {
            let mut mark = link.marks(link.parent.bare_key(key).as_ref().unwrap_or(key));
            let any = || link.child.region_keys().next().map(|(_, region)| region);
            if let Some(region) = self.near_region(&link.child).or_else(any) {
                mark = key_in_region(&mark, region);
            }
            mark.extend(self.txn.id().0.to_be_bytes());
            self.txn.put_entry(mark, None).map_err(kv_error)?;
        }
        Ok(())
    }

    pub(super) async fn pin_marks(&mut self, link: &Link, keys: &BTreeSet<Values>) -> Result<(), Error> {
        for values in keys {
            let Some(marks) = link.parent_key(values)?.map(|key| link.marks(&key)) else { continue };
            for prefix in link.child.in_all_regions(marks) {
                // Finds nothing, but reads above marks that may have been acknowledged (R5).
                let marks = KeyRange::prefix(&prefix);
                let (_, since) = self.page(&marks, BATCH_ROWS, false).await?;
                self.txn.pin_since(marks, since).map_err(kv_error)?;
            }
            self.pause(1).await?;
        }
        Ok(())
    }
}
