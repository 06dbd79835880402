//! What a transaction says about its tables: SET CONSTRAINTS with the checks that it defers.

use std::ops::Range;

use isochrone_catalog::Names;
use isochrone_catalog::snapshot::index_oid;
use isochrone_ddl::temporary;
use isochrone_exec::checks::Checker;
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::ObjectName;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use super::Session;
use super::definitions::Job;

/// Oids of the foreign keys and unique indexes of that name, in the first schema that has such a constraint.
fn constraints(names: &Names, name: &Name, deferred: bool) -> Result<Vec<u32>, Error> {
    let schemas = name.schema.as_deref().map_or_else(|| names.schemas(true), |schema| vec![schema]);
    let name = &name.name;
    for schema in schemas {
        let triggers = names.snapshot.tables().filter(|t| t.schema == schema).flat_map(|t| &t.triggers.list);
        let triggers: Vec<u32> = triggers
            .filter(|t| t.constraint && t.name == *name && (t.deferrable || !deferred))
            .map(|t| t.oid)
            .collect();
        let tables =
            names.snapshot.tables().filter(|t| t.schema == schema && t.constraint_names().any(|n| n == name));
        let found: Vec<_> = tables
            .map(|t| {
                let index = t.indexes.iter().find(|i| i.name == *name && i.deferrable);
                let key = t.foreign_keys.iter().find(|k| k.name == *name && k.deferrable);
                key.map(|k| k.oid).or(index.map(|i| index_oid(t.oid, i.id)))
            })
            .collect();
        if deferred && found.contains(&None) {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("constraint \"{name}\" is not deferrable"),
            ));
        }
        if !found.is_empty() || !triggers.is_empty() {
            return Ok(with_clones(names, found.into_iter().flatten().chain(triggers).collect()));
        }
    }
    Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("constraint \"{name}\" does not exist")))
}

/// Adds what stands for these constraints in partitions.
fn with_clones(names: &Names, mut oids: Vec<u32>) -> Vec<u32> {
    let mut clones = std::collections::BTreeMap::<u32, Vec<u32>>::new();
    for (clone, original) in names.snapshot.tables().flat_map(|table| &table.inheritance.clones) {
        clones.entry(*original).or_default().push(*clone);
    }
    let mut next = 0;
    while let Some(&oid) = oids.get(next) {
        let indexes = || Some(names.snapshot.partition_node(oid)?.children);
        oids.extend(clones.remove(&oid).or_else(indexes).unwrap_or_default());
        next += 1;
    }
    oids
}

impl Session {
    /// Is the statement a transaction by itself?
    pub(super) fn is_alone(&self, last: bool) -> bool {
        last && !self.in_block() && self.txn.is_none()
    }

    pub(super) async fn set_constraints(
        &mut self,
        names: &[ObjectName],
        deferred: bool,
        last: bool,
    ) -> Result<(), Error> {
        if self.is_alone(last) {
            self.warn(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "SET CONSTRAINTS can only be used in transaction blocks",
            );
        }
        let mut oids = Vec::new();
        for name in names {
            self.settings.eval().interrupt.check()?;
            oids.extend(constraints(&self.names(), name, deferred)?);
        }
        self.transaction().ddl.deferred.set((!names.is_empty()).then_some(oids), deferred);
        self.check_deferred(false).await
    }

    /// Runs the deferred triggers and checks that need not wait any more, or `all`.
    pub(super) async fn check_deferred(&mut self, all: bool) -> Result<(), Error> {
        if self.txn.as_ref().is_some_and(|txn| txn.ddl.triggers.tables().next().is_some()) {
            self.fire_deferred(all).await?;
        }
        match self.txn.as_ref().map(|txn| &txn.ddl.deferred) {
            Some(deferred) if !deferred.is_empty() => self.check_keys(0..deferred.position(), all).await,
            _ => Ok(()),
        }
    }

    /// The same for the checks at these positions alone.
    pub(super) async fn check_keys(&mut self, positions: Range<usize>, all: bool) -> Result<(), Error> {
        let (catalog, locks) = (self.snapshot(), super::host::link_locks!(self));
        let Some(txn) = &mut self.txn else { return Ok(()) };
        let mut checker = Checker::new(&mut *txn.kv, Some(locks), self.settings.eval(), &self.activity);
        let work: BoxFuture<'_, _> = Box::pin(txn.ddl.deferred.check(&mut checker, &catalog, positions, all));
        self.cancel.guard_always(work).await
    }

    /// What waits for the end of the transaction: deferred checks, ON COMMIT, and the guards of exclusion
    /// constraints.
    pub(super) async fn before_commit(&mut self) -> Result<(), Error> {
        self.check_deferred(true).await?;
        if self.txn.as_ref().is_some_and(|txn| !temporary::due(&txn.ddl).is_empty()) {
            let cancel = self.cancel.clone();
            let work: BoxFuture<'_, _> = Box::pin(self.with_ddl(Job::BeforeCommit));
            cancel.guard_always(work).await?;
        }
        if self.txn.as_ref().is_some_and(|txn| !txn.ddl.deferred.exclusions.is_empty()) {
            let catalog = self.snapshot();
            let Some(txn) = &mut self.txn else { return Ok(()) };
            let _wait = self.activity.waits_for(isochrone_sched::Wait::Commit);
            let ledger = std::mem::take(&mut txn.ddl.deferred.exclusions);
            let work: BoxFuture<'_, _> = Box::pin(ledger.seal(&mut *txn.kv, &catalog, self.settings.eval()));
            self.cancel.guard_always(work).await?;
        }
        Ok(())
    }

    /// DISCARD TEMP.
    pub(super) fn discard_temporary(&mut self) -> Result<(), Error> {
        if self.temporary().is_none() {
            return Ok(());
        }
        temporary::discard(&mut self.transaction().ddl)
    }
}
