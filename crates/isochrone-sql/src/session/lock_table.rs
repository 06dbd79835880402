//! How a session locks tables: for a plan, and by LOCK TABLE. Neither takes the transaction's snapshot.

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::version::CONCURRENCY;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::schemas::is_temporary;
use isochrone_catalog::settings::{Freshness, parse_bool};
use isochrone_catalog::{CatalogSnapshot, Found, Names};
use isochrone_gateway::locks::{Mode, Relation, TABLE_LOCK_WAIT_MAX};
use isochrone_kv::Isolation;
use isochrone_pgwire::face::TxnStatus;
use isochrone_plan::node::{Node, NodeOp};
use isochrone_plan::{Plan, PlanKind};
use isochrone_sched::Wait;
use isochrone_syntax::ast::{LockTables, TableLockMode};
use isochrone_syntax::name::Name;
use isochrone_syntax::script;
use isochrone_types::{Error, SqlState, upgrade};

use super::definitions::Job;
use super::engine::{Planned, REPLANS_MAX, too_many_replans};
use super::older_snapshot::OlderSnapshot;
use super::{Session, as_of};

/// How a table is to be locked.
struct Request {
    mode: Mode,
    nowait: bool,
}

fn lock_mode(written: TableLockMode) -> Mode {
    match written {
        TableLockMode::AccessShare => Mode::AccessShare,
        TableLockMode::RowShare => Mode::RowShare,
        TableLockMode::RowExclusive => Mode::RowExclusive,
        TableLockMode::ShareUpdateExclusive => Mode::ShareUpdateExclusive,
        TableLockMode::Share => Mode::Share,
        TableLockMode::ShareRowExclusive => Mode::ShareRowExclusive,
        TableLockMode::Exclusive => Mode::Exclusive,
        TableLockMode::AccessExclusive => Mode::AccessExclusive,
    }
}

/// The relations that a plan uses, each with the mode in which PostgreSQL would lock it.
pub(super) fn locks_of(plan: &Plan, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let kinds = || plan.changes.iter().map(|(_, change)| change).chain([&plan.kind]);
    let written: BTreeSet<u32> = kinds().filter_map(PlanKind::target).chain(plan.cascades.clone()).collect();
    let mut rows_locked = BTreeSet::new();
    if !plan.is_read_only() {
        let roots = kinds().map(PlanKind::root);
        let others = plan.ctes.iter().flatten().chain(plan.subs.iter().map(|sub| &sub.node));
        let mut nodes: Vec<&Node> = roots.chain(others).collect();
        while let Some(node) = nodes.pop() {
            if let NodeOp::Lock { plan, .. } = &node.op {
                rows_locked.extend(plan.targets.iter().map(|target| target.codec.table().oid));
            }
            nodes.extend(node.inputs());
        }
    }
    let mode = |oid: u32| {
        if written.contains(&oid) || catalog.sequence_by_oid(oid).is_some() {
            Mode::RowExclusive
        } else if rows_locked.contains(&oid) {
            Mode::RowShare
        } else {
            Mode::AccessShare
        }
    };
    plan.locked_first.iter().map(|&oid| (oid, mode(oid))).collect()
}

/// The relation of that name and, for a view, all that it reads. Fails unless they may be locked.
/// Their descendants follow, unless `only`, and need no privilege.
fn targets(names: &Names, name: &Name, only: bool, mode: Mode) -> Result<Vec<u32>, Error> {
    let privileges = match mode {
        Mode::AccessShare => "r",
        Mode::RowExclusive => "awdD",
        _ => "wdD",
    };
    let (catalog, oid) = (&names.snapshot, names.get(name)?.oid());
    names.require(oid, Kind::Table, privileges)?;
    let (mut found, mut seen, mut at) = (vec![oid], BTreeSet::from([oid]), 0);
    while let Some(&oid) = found.get(at) {
        at += 1;
        let Some(view) = catalog.table_by_oid(oid).and_then(|e| e.table.plain_view()) else { continue };
        let as_invoker = view.option("security_invoker").and_then(parse_bool) == Some(true);
        let reader =
            Names { role: if as_invoker { names.role } else { catalog.owner(oid) }, ..names.clone() };
        for source in view.sources.iter().filter(|s| catalog.table_by_oid(s.oid).is_some()) {
            reader.require(source.oid, Kind::Table, privileges)?;
            found.extend(seen.insert(source.oid).then_some(source.oid));
        }
    }
    let below = Vec::from_iter(found.iter().skip(only.into()).flat_map(|oid| catalog.subtree(*oid)));
    found.extend(below.iter().map(|table| table.oid).filter(|oid| seen.insert(*oid)));
    Ok(found)
}

impl Session {
    /// A relation of the session's database.
    pub(super) fn relation(&self, oid: u32) -> Relation {
        Relation { database: self.database.oid, oid }
    }

    /// The longest wait for a table's lock.
    pub(super) fn table_lock_wait(&self) -> Duration {
        let has_wait_graph = self.db.store().has_version(CONCURRENCY);
        let bound = if has_wait_graph { isochrone_kv::LOCK_WAIT_MAX } else { TABLE_LOCK_WAIT_MAX };
        self.settings.lock_timeout().unwrap_or(bound)
    }

    /// Locks what a plan uses with these parameters. True if the session's catalog may have changed meanwhile.
    pub(super) async fn lock_relations(
        &mut self,
        planned: &Planned,
        params: &[isochrone_types::Datum],
    ) -> Result<bool, Error> {
        let before = self.locks.mark();
        // Until the upgrade is finished, DDL on a foreign key locks only one of its tables.
        let linked = if self.db.store().has_version(CONCURRENCY) { &[] } else { planned.tables() };
        let linked = Vec::from_iter(linked.iter().map(|oid| (*oid, Mode::AccessShare)));
        let members = planned.members_read(params, self.settings.eval()).into_iter().map(|(root, member)| {
            (
                member,
                planned.locks.iter().find(|lock| lock.0 == root).map_or(Mode::AccessShare, |lock| lock.1),
            )
        });
        let members = Vec::from_iter(members);
        for &(oid, mode) in planned.locks.iter().chain(&linked).chain(&members) {
            let relation = self.relation(oid);
            if !self.locks.holds_in(relation, mode) && !self.locks.try_acquire(&self.db, relation, mode) {
                if planned.as_of.is_none() {
                    Box::pin(self.take_snapshot_early()).await;
                }
                let (wait_max, _waiting) = (self.table_lock_wait(), self.activity.waits_for(Wait::Table));
                Box::pin(self.locks.acquire(&self.db, relation, mode, wait_max)).await?;
            }
        }
        if !self.reads_older_tables(planned) {
            return Ok(self.locks.mark() > before);
        }
        let catalog = self.snapshot();
        let tells_rewrites = self.db.store().has_version(CONCURRENCY);
        if let Some(txn) = &mut self.txn {
            Box::pin(txn.older.examine(&mut *txn.kv, &catalog, planned, tells_rewrites)).await?;
        }
        Ok(true)
    }

    /// As in PostgreSQL, REPEATABLE READ takes its snapshot before a query is planned or waits for a table.
    /// The other levels take it afterwards.
    async fn take_snapshot_early(&mut self) {
        if self.block.isolation(&self.settings) == Isolation::RepeatableRead
            && self.settings.read_freshness() == Freshness::Strong
            && !self.reads_the_past()
        {
            self.transaction().kv.observe().await;
        }
    }

    /// Waits until a plan's tables could be read. True if DDL may have come first. Then it keeps the locks, so
    /// that the next change in the queue does not come between Parse and Execute.
    pub(super) async fn await_ddl(&mut self, planned: &Planned) -> Result<bool, Error> {
        // The statement's own checks report a missing privilege, and without one it must not queue.
        if planned.permitted().is_err() {
            return Ok(false);
        }
        self.await_tables(&planned.locks, planned.as_of.is_none()).await
    }

    /// After a query could not be planned: waits for open DDL on its tables, which may add what it lacks.
    /// Gives the error back if there is none.
    pub(super) async fn await_ddl_after(&mut self, error: Error, text: &str) -> Result<(), Error> {
        let (tables, before) = (std::mem::take(&mut self.current.unplanned_tables), self.locks.mark());
        let tables = Vec::from_iter(tables.into_iter().map(|oid| (oid, Mode::AccessShare)));
        let reads_present = !as_of::is_mentioned(text);
        if !self.await_tables(&tables, reads_present).await? {
            // The block may go on from a savepoint.
            let may_go_on = self.block.status == TxnStatus::InBlock && !self.saves.is_empty();
            if may_go_on && reads_present && script::is_query(text) {
                self.take_snapshot_early().await;
            }
            return Err(error);
        }
        // No privilege was checked, so the locks are not kept.
        self.locks.rollback_to(&self.db, before);
        Ok(())
    }

    /// Takes these locks if one of them may have to be waited for. True if it took them.
    async fn await_tables(&mut self, tables: &[(u32, Mode)], reads_present: bool) -> Result<bool, Error> {
        if !tables.iter().any(|(oid, _)| self.db.locks().is_contended(self.relation(*oid))) {
            return Ok(false);
        }
        let (activity, cancel, wait_max) =
            (self.activity.clone(), self.cancel.clone(), self.table_lock_wait());
        let acquire = async {
            if reads_present {
                self.take_snapshot_early().await;
            }
            let _waiting = activity.waits_for(Wait::Table);
            for &(oid, mode) in tables {
                self.locks.acquire(&self.db, self.relation(oid), mode, wait_max).await?;
            }
            Ok(true)
        };
        Box::pin(cancel.guard(acquire)).await
    }

    /// Whether the plan may run at a snapshot from before the last change of one of its tables.
    fn reads_older_tables(&mut self, planned: &Planned) -> bool {
        let Some(txn) = self.txn.as_mut().filter(|txn| !txn.fixed) else { return false };
        match self.nesting.snapshots.stable {
            Some(stable) => txn.kv.resume_statement(stable.snapshot),
            // The statement takes its snapshot later.
            None if txn.isolation == Isolation::ReadCommitted => {
                if self.nesting.depth == 0 && txn.older.hides_indexes() {
                    txn.older = OlderSnapshot::default();
                }
                return false;
            }
            None => {}
        }
        let (view, txn) = (self.view(), self.transaction());
        let mut entries = planned.tables().iter().filter_map(|oid| view.snapshot().table_by_oid(*oid));
        planned.valid_from > txn.kv.read_ts()
            && entries.any(|entry| !txn.older.allows(planned, entry, txn.kv.read_ts()))
    }

    /// LOCK TABLE.
    pub(super) async fn lock_tables(&mut self, statement: &LockTables, last: bool) -> Result<(), Error> {
        if self.is_alone(last) {
            return Err(Error::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "LOCK TABLE can only be used in transaction blocks",
            ));
        }
        let lock = &Request { mode: lock_mode(statement.mode), nowait: statement.nowait };
        for table in &statement.tables {
            let name = &table.name;
            if !lock.mode.is_weak() && !self.db.store().has_version(CONCURRENCY) {
                if lock.nowait {
                    return Err(upgrade::unsupported("NOWAIT in this mode"));
                }
                // The catalog lock orders strong locks then.
                self.with_ddl(Job::BeforeLock(name)).await?;
            }
            self.lock_named(name, table.only, lock).await?;
        }
        // Outside a block, nothing else would end the locks.
        if self.block.status == TxnStatus::Idle {
            self.transaction();
        }
        Ok(())
    }

    /// VACUUM and ANALYZE lock a table if the role owns it. Outside a block they only wait.
    pub(super) async fn lock_for_maintenance(&mut self, table: u32, nowait: bool) -> Result<(), Error> {
        let (known, mark) = (self.names(), self.locks.mark());
        let is_owned =
            [table, known.snapshot.database].iter().any(|oid| known.snapshot.owns(known.role, *oid));
        if is_owned && self.db.store().has_version(CONCURRENCY) {
            self.lock_one(&known, table, &Request { mode: Mode::ShareUpdateExclusive, nowait }).await?;
        }
        if self.block.status == TxnStatus::Idle {
            self.locks.rollback_to(&self.db, mark);
        }
        self.next_txn.has_locked |= self.locks.mark() > mark;
        Ok(())
    }

    async fn lock_named(&mut self, name: &Name, only: bool, lock: &Request) -> Result<(), Error> {
        let (mark, mut locked) = (self.locks.mark(), Vec::new());
        for _ in 0..REPLANS_MAX {
            self.settings.eval().interrupt.check()?;
            let losses = self.db.catalog().losses();
            self.db.settle().await?;
            self.same_lease(losses)?;
            self.next_txn.has_locked = true;
            let names = self.names();
            names.require_usage(name)?;
            if !lock.mode.is_weak() || !matches!(names.get(name)?, Found::Computed(_)) {
                self.table_named(name)?;
            }
            let wanted = targets(&names, name, only, lock.mode)?;
            if wanted == locked {
                return Ok(());
            }
            self.locks.rollback_to(&self.db, mark);
            for &oid in &wanted {
                self.lock_one(&names, oid, lock).await?;
            }
            locked = wanted;
        }
        Err(too_many_replans())
    }

    async fn lock_one(&mut self, names: &Names, oid: u32, lock: &Request) -> Result<(), Error> {
        let (schema, name) = names.name_of(oid).unwrap_or_default();
        let is_private =
            is_temporary(&schema) || self.txn.as_ref().is_some_and(|t| t.ddl.made.contains(&oid));
        let wait_max = if lock.nowait { Duration::ZERO } else { self.table_lock_wait() };
        let (relation, _waiting) = (self.relation(oid), self.activity.waits_for(Wait::Table));
        let result = match is_private {
            true => self.locks.acquire_here(&self.db, relation, lock.mode, wait_max).await,
            false => self.locks.acquire(&self.db, relation, lock.mode, wait_max).await,
        };
        result.map_err(|error| match error.sqlstate {
            state if lock.nowait && state == SqlState::LOCK_NOT_AVAILABLE => {
                Error::new(state, format!("could not obtain lock on relation \"{name}\""))
            }
            _ => error,
        })
    }
}
