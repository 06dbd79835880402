//! What happened to a revived table between the restored moment and its drop.
//!
//! Its publications are those of the drop, because they decide which rows subscribers have and may get. Its
//! privileges, policies and partitions are those of the restored moment, and a warning names each change.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::Timestamp;
use isochrone_catalog::Names;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::publication::Listing;
use isochrone_types::Error;

use super::omissions::privileges_differ;
use super::{Earlier, Table, drops_since, names_at, warn};
use crate::DdlContext;
use crate::dependents::definitions::{self, Part};
use crate::dependents::uses;

/// Follows the changes of the tables with these oids, which have just been defined again.
pub(super) async fn follow(
    ctx: &mut DdlContext<'_>,
    earlier: &Earlier,
    revived: &BTreeSet<u32>,
) -> Result<(), Error> {
    if revived.is_empty() {
        return Ok(());
    }
    let mut by_commit = BTreeMap::<Timestamp, Vec<u32>>::new();
    for (oid, records) in drops_since(ctx, earlier.ts).await? {
        if let Some(last) = records.last().filter(|_| revived.contains(&oid)) {
            by_commit.entry(last.at).or_default().push(oid);
        }
    }
    for (at, oids) in by_commit {
        let last = names_at(ctx, at.prev()).await?;
        for oid in oids {
            let [old, new] = [&earlier.names, &last].map(|names| names.snapshot.table_by_oid(oid));
            if let Some((old, new)) = old.zip(new) {
                take_listings(ctx, &old.table, (&new.table, &last))?;
                warn_of_changes(ctx, (&old.table, &earlier.names), (&new.table, &last));
            }
        }
    }
    Ok(())
}

/// Gives the revived table `old` the publications of `last`. It stays out of one that it does not fit.
fn take_listings(
    ctx: &mut DdlContext<'_>,
    old: &Table,
    (last, names): (&Table, &Names),
) -> Result<(), Error> {
    if old.replication.listings == last.replication.listings {
        return Ok(());
    }
    let (mut table, now) = (TableDescriptor::clone(&*ctx.table(old.oid)?), ctx.names());
    let mut rebound = std::mem::take(&mut table.replication.listings);
    for (oid, listing) in &last.replication.listings {
        let Some(publication) = now.snapshot.publications.get(oid) else { continue };
        if old.replication.listings.get(oid) == Some(listing) {
            table.replication.listings.extend(rebound.remove_entry(oid));
        } else if fits((*oid, listing), (last, names), (&table, &now))? {
            table.replication.listings.insert(*oid, listing.clone());
        } else {
            let (table, publication) = (&table.name, &publication.name);
            warn(
                ctx,
                format!("table \"{table}\" lacks what publication \"{publication}\" needs: add it again"),
            );
        }
    }
    ctx.write_table(table)
}

/// Whether `table` has the columns that a publication's listing of `last` uses, and `now` its other objects.
fn fits(
    (publication, listing): (u32, &Listing),
    (last, names): (&Table, &Names),
    (table, now): (&TableDescriptor, &Names),
) -> Result<bool, Error> {
    let has_column = |id: u32| {
        let [was, is] = [&**last, table].map(|table| table.column(id).map(|c| (&c.name, c.ty)));
        was == is
    };
    let mut used = BTreeSet::new();
    for definition in definitions::of(&names.snapshot, last.oid) {
        if definition.part == Part::Filter(publication) {
            used = uses(definition, names, true)?;
        }
    }
    Ok(listing.columns.iter().all(|id| has_column(*id))
        && used.into_iter().all(|at| match at.oid == last.oid && at.column != 0 {
            true => has_column(at.column),
            false => now.name_at(at).is_some() == names.name_at(at).is_some(),
        }))
}

fn warn_of_changes(ctx: &mut DdlContext<'_>, (old, then): (&Table, &Names), (last, names): (&Table, &Names)) {
    let (name, now) = (&old.name, ctx.catalog());
    let [was, became] = [then, names].map(|names| names.snapshot.grants_on(old.oid, Kind::Table));
    let parts = [
        (privileges_differ(&was, &became), "privileges"),
        (old.row_security != last.row_security, "row security"),
    ];
    for (_, part) in parts.into_iter().filter(|(has_changed, _)| *has_changed) {
        warn(
            ctx,
            format!("table \"{name}\" gets its earlier {part}, and not what it had when it was dropped"),
        );
    }
    for child in names.snapshot.children(old.oid).filter(|child| now.table_by_oid(child.oid).is_none()) {
        let child = &child.name;
        warn(
            ctx,
            format!("table \"{child}\" was attached later and is not restored: subscribers keep its rows"),
        );
    }
}
