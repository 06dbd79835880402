//! The rows that large objects have in system catalogs. Unlike other rows there, they are read in the
//! transaction, and a part at a time.

use std::collections::BTreeSet;

use isochrone_base::KeyRange;
use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::large_objects::{Header, LargeObjects, Part, SCAN, place_of};
use isochrone_catalog::oids::{PG_DESCRIPTION, PG_LARGEOBJECT, PG_LARGEOBJECT_METADATA};
use isochrone_catalog::relation::VirtualTable;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::Exec;

/// The position of `classoid` in `pg_description`. In all three catalogs the object's oid comes first.
const CLASS: usize = 1;

/// A scan in progress.
pub(crate) struct Listing {
    part: Part,
    /// What is left to read, the next one last.
    ranges: Vec<KeyRange>,
}

impl Listing {
    /// `None` if the table has no such rows with the values in `among`.
    pub fn of(table: &dyn VirtualTable, among: &[(usize, Vec<Datum>)], x: &Exec<'_>) -> Option<Listing> {
        let oids = |column| {
            let (_, values) = among.iter().find(|(at, _)| *at == column)?;
            Some(BTreeSet::from_iter(values.iter().filter_map(Datum::as_i64).map(|oid| oid as u32)))
        };
        let part = match table.oid()? {
            PG_LARGEOBJECT => Part::Page,
            PG_LARGEOBJECT_METADATA => Part::Header,
            PG_DESCRIPTION if oids(CLASS).is_none_or(|all| all.contains(&PG_LARGEOBJECT)) => Part::Comment,
            _ => return None,
        };
        let objects = LargeObjects(x.catalog.names()?.snapshot.database);
        let range = |numbers: &[u32]| KeyRange::prefix(&objects.key(part, numbers));
        // Comments are few, so one read of all is cheaper than one for each oid.
        let ranges = match oids(0).filter(|all| part != Part::Comment || all.len() == 1) {
            Some(all) => all.into_iter().rev().map(|oid| range(&[oid])).collect(),
            None => vec![range(&[])],
        };
        x.store.has_version(SCHEMA_FEATURES).then_some(Listing { part, ranges })
    }

    /// Some rows with these columns; `None` at the end.
    pub async fn next(
        &mut self,
        table: &dyn VirtualTable,
        columns: &[usize],
        x: &mut Exec<'_>,
    ) -> Result<Option<Vec<Vec<Datum>>>, Error> {
        let Some((range, names)) = self.ranges.pop().zip(x.catalog.names()) else { return Ok(None) };
        let page = x.txn.peek_scan(&range, SCAN).await.map_err(kv_error)?;
        self.ranges.extend(page.rest);
        let mut rows = Vec::new();
        for (key, value) in page.rows {
            let [oid, number] = place_of(&key);
            let mut row = vec![Datum::Oid(oid)];
            match self.part {
                Part::Page => row.extend([Datum::Int4(number.cast_signed()), Datum::bytes(value)]),
                Part::Comment => row.extend([
                    Datum::Oid(PG_LARGEOBJECT),
                    Datum::Int4(0),
                    Datum::text(String::from_utf8_lossy(&value)),
                ]),
                Part::Header => {
                    let grants = Header::decode(value)?.grants;
                    let acl = names.snapshot.shown_grants(&grants, 0, names.alias.as_deref(), names.dialect);
                    row.extend([Datum::Oid(grants.owner), acl.unwrap_or_default()]);
                }
            }
            // The first hidden column is `tableoid`.
            row.extend(table.oid().map(Datum::Oid));
            rows.push(columns.iter().map(|at| row.get(*at).cloned().unwrap_or_default()).collect());
        }
        Ok(Some(rows))
    }
}
