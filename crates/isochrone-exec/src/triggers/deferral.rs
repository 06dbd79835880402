//! Hands the deferred tasks of a statement's [`crate::triggers::queue`] to its transaction.
//!
//! A trigger may cause or repair a violation, so each keeps its place among the checks. The checks between
//! two triggers form one list for each constraint, and share their reads.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use isochrone_catalog::snapshot::index_oid;
use isochrone_plan::writes::references::{Side, Values};
use isochrone_types::Error;

use crate::Exec;
use crate::constraints::checks::Checks;
use crate::constraints::children::Children;
use crate::triggers::drain::keys_of;
use crate::triggers::queue::Task;

/// The checks since the last trigger.
#[derive(Default)]
struct Lists {
    foreign: Checks,
    children: BTreeMap<(Side, u32), Children>,
    /// By the oids of the index and its table.
    unique: BTreeMap<(u32, u32), Vec<Values>>,
}

pub(crate) async fn defer(tasks: Vec<Task>, x: &mut Exec<'_>) -> Result<(), Error> {
    let mut lists = Lists::default();
    for task in tasks {
        x.pause(1).await?;
        match task {
            Task::Fire { firing, .. } => {
                std::mem::take(&mut lists).defer(x)?;
                x.txn.session()?.defer(firing)?;
            }
            Task::Stored(rows) => {
                for row in rows {
                    x.pause(1).await?;
                    if let Some((firing, _)) = x.queue().load(row, true)? {
                        std::mem::take(&mut lists).defer(x)?;
                        x.txn.session()?.defer(firing)?;
                    }
                }
            }
            Task::Parent { link, loss: (lost, _), .. } => {
                keys_of(&mut lists.foreign, &link, Side::Parent).insert(lost);
            }
            Task::Child { link, values, row, .. } => {
                let id = (Side::Child, link.key.oid);
                if let Entry::Occupied(mut noted) = x.state.noted.checks.entry(id)
                    && noted.get_mut().1.remove(&values)
                    && noted.get().1.is_empty()
                {
                    noted.remove();
                }
                if x.state.noted.knows_children(link.key.oid) {
                    lists.children.entry(id).or_insert(Children::Rows(Vec::new())).push(&row);
                }
                keys_of(&mut lists.foreign, &link, Side::Child).insert(values);
            }
            Task::Unique { table, index, values } => {
                lists.unique.entry((index_oid(table.oid, index.id), table.oid)).or_default().push(values);
            }
        }
    }
    lists.defer(x)
}

impl Lists {
    fn defer(mut self, x: &mut Exec<'_>) -> Result<(), Error> {
        for ((index, table), keys) in self.unique {
            x.txn.deferred().add_keys([index, table, table], None, Side::Child, keys, x.activity)?;
        }
        for (id @ (side, _), (link, keys)) in self.foreign {
            let children = self.children.remove(&id).unwrap_or(Children::Unknown);
            x.txn.deferred().add(&link, side, keys, children, x.activity)?;
        }
        Ok(())
    }
}
