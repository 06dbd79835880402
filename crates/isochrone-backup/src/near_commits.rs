//! Names the commits in a backup that lie within the clock error of the moment that is restored.
//!
//! A job does not record how its moment was written. So it always warns, and the statement leaves these
//! warnings out unless it has a time of day.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::{Key, Timestamp, keyspace};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::{CatalogSnapshot, store};

use crate::archive::{Layer, Record};
use crate::attempt::Attempt;

/// The nearest so many commits are named, and the others counted.
pub(crate) const NAMED_MAX: usize = 100;
/// Each of these warnings says so.
pub(crate) const NEAR: &str = "within the clock error of that time";

/// Says on which side of the moment `ts` the commit at `at` lies, and how to put it on the other.
pub(crate) fn outcome(at: Timestamp, ts: Timestamp) -> String {
    match at <= ts {
        true => format!("is included: restore as of '{}' to leave it out", at.prev()),
        false => format!("is left out: restore as of '{at}' to include it"),
    }
}

/// What is restored, as warnings name it.
#[derive(Default)]
pub(crate) struct Subjects {
    by_table_id: BTreeMap<u32, String>,
    by_descriptor_key: BTreeMap<Key, String>,
    /// The prefixes of the descriptors of whole databases.
    catalogs: Vec<Key>,
}

impl Subjects {
    /// Adds the tables of a database that have these ids.
    pub fn add(&mut self, database: u32, catalog: &CatalogSnapshot, ids: &BTreeSet<u32>, is_whole: bool) {
        for table in catalog.tables().filter(|table| table.topic.is_none() && ids.contains(&table.table_id)) {
            let name = format!("\"{}\"", table.name);
            self.by_table_id.insert(table.table_id, name.clone());
            self.by_descriptor_key.insert(store::descriptor_key(database, table.oid), name);
        }
        self.catalogs.extend(is_whole.then(|| store::descriptors_of(database).start));
    }

    /// What a record changes. A layer has the descriptors before the rows, so it shows new table ids first.
    fn changed_by(&mut self, (_, key, value): &Record) -> Option<&str> {
        if let Some(name) = self.by_descriptor_key.get(&key[..]) {
            if let Some(Ok(Descriptor::Table(table))) = value.clone().map(codec::decode) {
                self.by_table_id.insert(table.table_id, name.clone());
            }
            return Some(name.as_str());
        } else if self.catalogs.iter().any(|prefix| key.starts_with(prefix)) {
            return Some("the schema");
        }
        keyspace::table_of(key).and_then(|id| self.by_table_id.get(&id)).map(String::as_str)
    }

    /// The warnings of a restore, given all layers of its directory.
    pub async fn warnings(mut self, attempt: &Attempt, layers: &[Layer]) -> Vec<String> {
        let (ts, error_us) = (attempt.job.as_of, attempt.db.env().clock.wall().error_us);
        let (after, upto) = (ts.minus_micros(error_us), ts.plus_micros(error_us + 1));
        let (mut commits, mut known_upto) = (BTreeMap::<Timestamp, BTreeSet<String>>::new(), after);
        for (previous, layer) in layers.iter().zip(layers.iter().skip(1)) {
            if layer.full || layer.upto <= after || previous.upto >= upto {
                continue;
            }
            let mut has_gap = previous.upto > known_upto;
            for file in &layer.files {
                // The restore may not need this file, and then must not fail for it.
                let Ok(records) = attempt.read(file).await else {
                    has_gap = true;
                    break;
                };
                for record in &records {
                    let is_near = after.max(previous.upto) < record.0 && record.0 <= upto;
                    if let Some(name) = self.changed_by(record).filter(|_| is_near) {
                        commits.entry(record.0).or_default().insert(name.to_owned());
                    }
                }
            }
            if !has_gap {
                known_upto = layer.upto;
            }
        }
        let (mut commits, mut warnings) = (Vec::from_iter(commits), Vec::new());
        commits.sort_by_key(|(at, _)| at.0.abs_diff(ts.0));
        let others = commits.drain(NAMED_MAX.min(commits.len())..).count();
        commits.sort();
        for (at, names) in commits {
            let names = Vec::from_iter(names).join(", ");
            warnings.push(format!("a commit changed {names} at {at}, {NEAR}, and {}", outcome(at, ts)));
        }
        warnings.extend((others > 0).then(|| format!("{others} more commits lie {NEAR}")));
        warnings.extend((known_upto < upto).then(|| format!("the backups may not show all commits {NEAR}")));
        warnings
    }
}
