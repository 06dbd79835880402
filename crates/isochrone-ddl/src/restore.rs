//! Gives tables the rows that they had at an earlier moment, and revives those that were dropped since.
//!
//! The rows are copied under a new table id, so the statement can itself be undone. A table that exists keeps
//! its definition. A dropped one gets back its oid, and with it its zone and all that its definitions name.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{KeyRange, Timestamp};
use isochrone_catalog::descriptor::{
    IndexState, Inheritance, PartitionBound, SequenceDescriptor, TableDescriptor,
};
use isochrone_catalog::journal::{Entry, Journal};
use isochrone_catalog::objects::Definition;
use isochrone_catalog::{CatalogSnapshot, Names, past, sequences, store};
use isochrone_jobs::state;
use isochrone_kv::TxnOptions;
use isochrone_pgwire::face::Notice;
use isochrone_syntax::name::Name;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::rewrite::{Reader, finish_load};
use crate::{Action, DdlContext, Loader, Target, access, dependents, foreign_key, topic_source};

type Table = Arc<TableDescriptor>;

/// A moment, and the catalog that the database had then.
pub struct Earlier {
    /// The moment.
    pub ts: Timestamp,
    /// The catalog, under the session's search path.
    pub names: Names,
}

fn warn(ctx: &mut DdlContext<'_>, message: String) {
    ctx.notices.push(Notice::new("WARNING", SqlState::WARNING.code(), message));
}

/// What decides which rows a partition may hold.
fn bounds(catalog: &CatalogSnapshot, table: &Table) -> impl PartialEq + use<> {
    let mut deciding = Vec::new();
    for level in std::iter::once(table).chain(catalog.partition_ancestors(table)) {
        match (level.inheritance.bound.as_deref(), level.partition_of()) {
            (Some(PartitionBound::Default), Some(parent)) => deciding.extend(catalog.subtree(parent)),
            _ => deciding.push(level),
        }
    }
    Vec::from_iter(deciding.into_iter().map(|table| (table.oid, table.inheritance.bound.clone())))
}

impl Earlier {
    /// Restores these tables of the earlier catalog under their own oids.
    pub async fn restore(&self, ctx: &mut DdlContext<'_>, tables: &[Table]) -> Result<(), Error> {
        let now = ctx.catalog();
        let dropped =
            BTreeSet::from_iter(tables.iter().map(|t| t.oid).filter(|oid| now.table_by_oid(*oid).is_none()));
        for old in tables {
            match dropped.contains(&old.oid) {
                true => self.revive(ctx, old, &dropped).await?,
                false => self.empty(ctx, old).await?,
            }
        }
        for oid in &dropped {
            dependents::check_revived(ctx, &self.names, *oid)?;
        }
        topic_source::check_truncation(ctx, "restore", &tables.iter().map(|t| t.oid).collect())?;
        // A subscriber may still have the rows of a table that was dropped here.
        let published = Vec::from_iter(tables.iter().filter(|t| t.is_publishable()).map(|t| t.oid));
        if let Some(journal) = Journal::of(ctx.db, ctx.database.oid).filter(|_| !published.is_empty()) {
            journal.append(ctx.txn, &Entry::Truncate(published, 0))?;
        }
        for old in tables {
            self.fill(ctx, old, old.oid).await?;
        }
        let (now, mut verified) = (ctx.catalog(), BTreeSet::new());
        for old in tables {
            let table = ctx.table(old.oid)?;
            let mut keys = now.referring_to_rows(&table);
            keys.extend(table.foreign_keys.iter().map(|key| (&table, key)));
            for (child, key) in keys {
                if verified.insert((child.oid, key.oid)) {
                    let hint = "Restore both tables in one statement, or restore a copy with AS.";
                    foreign_key::verify(ctx, child.oid, key).await.map_err(|e| e.with_hint(hint))?;
                }
            }
        }
        self.warn_of_the_rest(ctx, tables, &dropped);
        Ok(())
    }

    /// Truncates a table, unless its old rows may not fit it.
    async fn empty(&self, ctx: &mut DdlContext<'_>, old: &Table) -> Result<(), Error> {
        let table = ctx.lock_table(old.oid).await?;
        let are_columns_alike = table.columns.len() == old.columns.len()
            && table.columns.iter().zip(&old.columns).all(|(new, old)| {
                (new.id, new.ty, new.domain) == (old.id, old.ty, old.domain) && new.not_null <= old.not_null
            });
        let were_checked = table
            .checks
            .iter()
            .all(|new| new.not_valid || old.checks.iter().any(|old| old.expr == new.expr && !old.not_valid));
        let are_bounds_alike = table.partition_of().is_none()
            || bounds(&ctx.catalog(), &table) == bounds(&self.names.snapshot, old);
        for (is_alike, part) in
            [(are_columns_alike, "columns"), (were_checked, "checks"), (are_bounds_alike, "partition bounds")]
        {
            if !is_alike {
                let message = format!("the {part} of table \"{}\" have changed since that time", table.name);
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Restore a copy with AS, or drop the table first."));
            }
        }
        let table_id = ctx.fresh_table_id().await?;
        ctx.put_table(TableDescriptor { table_id, row_estimate: old.row_estimate, ..(*table).clone() })?;
        ctx.state.on_commit.push(Action::ClearTable(table.table_id));
        for then in self.sequences_of(old) {
            // After RESTART IDENTITY it would give the values of the old rows again.
            let Some(now) = ctx.catalog().sequence_by_oid(then.oid).cloned() else { continue };
            if now.counter != then.counter && now.owned_by == then.owned_by {
                ctx.lock(now.oid).await?;
                ctx.remove_counter(now.oid)?;
                let then = self.with_new_counter(ctx, &then).await?;
                ctx.put_sequence(SequenceDescriptor {
                    schema: now.schema.clone(),
                    name: now.name.clone(),
                    ..then
                })?;
                warn(ctx, format!("sequence \"{}\" was restarted or altered, and is restored too", now.name));
            }
        }
        Ok(())
    }

    /// Defines a dropped table again. `dropped` has the oids of all that come back with it.
    async fn revive(
        &self,
        ctx: &mut DdlContext<'_>,
        old: &Table,
        dropped: &BTreeSet<u32>,
    ) -> Result<(), Error> {
        let (then, now) = (&self.names.snapshot, ctx.catalog());
        ctx.names().schema_for(&Name { schema: Some(old.schema.clone()), ..Name::default() })?;
        let mut table = TableDescriptor { table_id: ctx.fresh_table_id().await?, ..(**old).clone() };
        table.indexes.retain(|index| index.state == IndexState::Public);
        table.replication.listings.retain(|publication, _| now.publications.contains_key(publication));
        table.row_security.policies.retain_mut(|policy| {
            policy.roles.retain(|role| now.roles.0.contains_key(role));
            !policy.roles.is_empty()
        });
        if !table.inheritance.parents.iter().all(|parent| dropped.contains(parent)) {
            let Inheritance { key, clones, .. } = std::mem::take(&mut table.inheritance);
            table.inheritance.key = key;
            table.triggers.list.retain(|trigger| !clones.contains_key(&trigger.oid));
            warn(ctx, format!("table \"{}\" is restored without its parent: attach it again", table.name));
        }
        table.foreign_keys.retain(|key| {
            let [was, is] = [then, &now].map(|catalog| {
                let mut indexes = catalog.table_by_oid(key.parent)?.table.named_indexes();
                indexes.find(|index| index.id == key.parent_index).map(|index| &index.columns)
            });
            was == is || dropped.contains(&key.parent)
        });
        let mut sequences = self.sequences_of(old);
        sequences.retain(|sequence| now.sequence_by_oid(sequence.oid).is_none());
        let names = table.named_indexes().map(|index| &index.name).chain(sequences.iter().map(|s| &s.name));
        for name in std::iter::once(&table.name).chain(names) {
            now.check_free(&table.schema, name).map_err(|e| e.with_hint("Restore a copy with AS."))?;
        }
        for sequence in &sequences {
            let sequence = self.with_new_counter(ctx, sequence).await?;
            ctx.put_sequence(sequence)?;
        }
        ctx.write_table(table)?;
        ctx.lock(old.oid).await?;
        for oid in sequences.iter().map(|sequence| sequence.oid).chain([old.oid]) {
            ctx.put_comment(oid, then.comments().get(&oid).map(|comment| (**comment).clone()))?;
            if let Some(grants) = then.grants.get(&oid) {
                let grants = grants.with_roles(|role| now.roles.0.contains_key(&role).then_some(role));
                access::put_grants(ctx, oid, Some(grants))?;
            }
        }
        Ok(())
    }

    /// The sequences that a table owned.
    pub fn sequences_of(&self, table: &TableDescriptor) -> Vec<Arc<SequenceDescriptor>> {
        let all = self.names.snapshot.sequences();
        all.filter(|sequence| sequence.owned_by.is_some_and(|by| by.0 == table.oid)).cloned().collect()
    }

    /// Copies the state of a sequence. Its counters outlive it, so it skips the values that were drawn later.
    pub async fn with_new_counter(
        &self,
        ctx: &mut DdlContext<'_>,
        old: &SequenceDescriptor,
    ) -> Result<SequenceDescriptor, Error> {
        let counter = store::new_oid(ctx.store()).await?;
        let (then, now) = (state::at(&**ctx.store(), self.ts), ctx.store().begin(TxnOptions::default()));
        for (key_of, mut txn) in
            [store::sequence_key, sequences::counters_prefix].into_iter().zip([then, now])
        {
            let mut rest = Some(KeyRange::prefix(&key_of(old.counter)));
            while let Some(range) = rest {
                let page = txn.peek_scan(&range, state::PAGE).await.map_err(kv_error)?;
                for (key, value) in page.rows {
                    let key = [&key_of(counter), &key[key_of(old.counter).len()..]].concat();
                    ctx.txn.put(key, Some(value)).map_err(kv_error)?;
                }
                rest = page.rest;
            }
        }
        Ok(SequenceDescriptor { counter, ..old.clone() })
    }

    /// Copies the rows of `old` into the table with this oid, which has the same columns and a fresh id.
    pub async fn fill(&self, ctx: &mut DdlContext<'_>, old: &Table, oid: u32) -> Result<(), Error> {
        let (new, view) = (ctx.table(oid)?, ctx.query.view(ctx.names()));
        let mut loader =
            Loader::new(ctx.store(), &new, Target::Fresh { empty: true }, &view, ctx.settings)?.creating();
        let (journal, mut reader) =
            (Journal::of_table(ctx.db, ctx.database.oid, &new), Reader::at(ctx, old, self.ts)?);
        while let Some(rows) = reader.next(ctx).await? {
            for row in rows {
                journal.map_or(Ok(()), |journal| loader.journal(&row, journal, ctx.txn))?;
                if loader.push(&row)? {
                    loader.flush(ctx.txn, false).await?;
                }
            }
        }
        past::check_rows(ctx.db, self.ts, &self.names.snapshot, &[old.oid]).await?;
        loader.flush(ctx.txn, true).await?;
        finish_load(ctx, &new, &loader).await
    }

    /// Names what still differs from the earlier moment around these tables.
    fn warn_of_the_rest(&self, ctx: &mut DdlContext<'_>, tables: &[Table], dropped: &BTreeSet<u32>) {
        let now = ctx.catalog();
        for old in self.names.snapshot.tables() {
            let Some(new) = now.table_by_oid(old.oid) else {
                if old.view.iter().flat_map(|view| &view.sources).any(|source| dropped.contains(&source.oid))
                {
                    warn(ctx, format!("{} \"{}\" is not restored", old.kind(), old.name));
                }
                continue;
            };
            for key in old
                .foreign_keys
                .iter()
                .filter(|key| dropped.contains(&old.oid) || dropped.contains(&key.parent))
            {
                if new.table.foreign_keys.iter().all(|kept| kept.oid != key.oid) {
                    warn(
                        ctx,
                        format!("foreign key \"{}\" of table \"{}\" is not restored", key.name, old.name),
                    );
                }
            }
        }
        for object in self.names.snapshot.objects.all() {
            if matches!(&object.definition, Definition::Statistics(of) if dropped.contains(&of.table)) {
                warn(ctx, format!("statistics object \"{}\" is not restored", object.name));
            }
        }
        let restored = BTreeSet::from_iter(tables.iter().map(|table| table.oid));
        for child in now.tables().filter(|table| !restored.contains(&table.oid)) {
            if child.inheritance.parents.iter().any(|parent| restored.contains(parent)) {
                warn(ctx, format!("table \"{}\" was attached later, and keeps its rows", child.name));
            }
        }
    }
}
