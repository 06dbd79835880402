//! A transaction's table locks (SE1). Taking one does not begin the transaction in the store.

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::version::CONCURRENCY;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::schemas::is_temporary;
use isochrone_catalog::settings::{Settings, parse_bool};
use isochrone_catalog::{Found, Names};
use isochrone_exec::constraints::link_locks::LinkLocks;
use isochrone_gateway::locks::{Mode, Owner, TxnLocks};
use isochrone_kv::BoxFuture;
use isochrone_sched::Wait;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use super::{ActiveTxn, Transaction};
use crate::session::commands::lookup::table_named;

/// How often a statement is planned again because the catalog changed while it waited for its tables.
pub(crate) const REPLANS_MAX: usize = 100;

pub(crate) fn too_many_replans() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the catalog changes too fast for this statement")
}

/// How a table is to be locked.
pub(crate) struct LockRequest {
    pub mode: Mode,
    pub nowait: bool,
}

/// The relation of that name and, for a view, all that it reads. Fails unless they may be locked.
/// Their descendants follow, unless `only`, and need no privilege.
fn targets(names: &Names, name: &Name, only: bool, mode: Mode) -> Result<Vec<u32>, Error> {
    let privileges = match mode {
        Mode::AccessShare => "rm",
        Mode::RowExclusive => "awdDm",
        _ => "wdDm",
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

impl Transaction {
    /// The transaction in the store, together with its table locks.
    #[inline]
    pub fn lend(&mut self, settings: &Settings) -> Option<(&mut ActiveTxn, LinkLocks<'_>)> {
        let (wait_max, database) = (self.ctx.table_lock_wait(settings), self.ctx.database.oid);
        Some((
            self.active.as_mut()?,
            LinkLocks { locks: &mut self.locks, db: &self.ctx.db, database, wait_max },
        ))
    }

    #[inline]
    pub fn locks(&self) -> &TxnLocks {
        &self.locks
    }

    /// Locks a table if that needs no wait.
    #[inline]
    pub fn try_lock(&mut self, oid: u32, mode: Mode) -> bool {
        let relation = self.ctx.relation(oid);
        self.locks.holds_in(relation, mode) || self.locks.try_acquire(&self.ctx.db, relation, mode)
    }

    pub fn lock(&mut self, oid: u32, mode: Mode, wait_max: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.locks.acquire(&self.ctx.db, self.ctx.relation(oid), mode, wait_max))
    }

    /// Releases the locks that were taken since [`TxnLocks::mark`].
    pub fn unlock_to(&mut self, mark: usize) {
        self.locks.rollback_to(&self.ctx.db, mark);
    }

    pub fn unlock_all(&mut self) {
        self.locks.release(&self.ctx.db);
    }

    /// See [`TxnLocks::yield_to_traffic`].
    pub fn yield_to_traffic(&mut self) {
        self.locks.yield_to_traffic(&self.ctx.db);
    }

    /// The owner of the locks of the transaction that runs, or of the one that begins next.
    pub fn owner(&mut self) -> Owner {
        self.locks.owner(&self.ctx.db)
    }

    /// Waits a short while until other nodes know of the locks that were released. The statement has had its
    /// effect by then, so a timeout does not fail it.
    pub async fn await_releases(&mut self) {
        let _shield = self.ctx.cancel.shield();
        self.ctx.claims.settled().await;
        self.locks.released(&self.ctx.db).await;
    }

    /// VACUUM and ANALYZE lock a table if the role may. Outside an explicit transaction they only wait.
    pub async fn lock_for_maintenance(
        &mut self,
        settings: &Settings,
        table: u32,
        nowait: bool,
    ) -> Result<(), Error> {
        let (known, mark) = (self.names(settings), self.locks.mark());
        if known.snapshot.vacuums(known.role, table) && self.ctx.db.store().has_version(CONCURRENCY) {
            self.lock_one(settings, &known, table, &LockRequest { mode: Mode::ShareUpdateExclusive, nowait })
                .await?;
        }
        if self.is_implicit() {
            self.unlock_to(mark);
        }
        self.next.has_locked |= self.locks.mark() > mark;
        Ok(())
    }

    /// LOCK TABLE for one name, which is looked up again after the wait.
    pub async fn lock_named(
        &mut self,
        settings: &Settings,
        name: &Name,
        only: bool,
        lock: &LockRequest,
    ) -> Result<(), Error> {
        let (mark, mut locked) = (self.locks.mark(), Vec::new());
        for _ in 0..REPLANS_MAX {
            settings.eval().interrupt.check()?;
            let losses = self.ctx.db.catalog().losses();
            self.ctx.db.settle().await?;
            self.same_lease(losses)?;
            self.next.has_locked = true;
            let names = self.names(settings);
            names.require_usage(name)?;
            if !lock.mode.is_weak() || !matches!(names.get(name)?, Found::Computed(_)) {
                table_named(&names, name)?;
            }
            let wanted = targets(&names, name, only, lock.mode)?;
            if wanted == locked {
                return Ok(());
            }
            self.unlock_to(mark);
            for &oid in &wanted {
                self.lock_one(settings, &names, oid, lock).await?;
            }
            locked = wanted;
        }
        Err(too_many_replans())
    }

    async fn lock_one(
        &mut self,
        settings: &Settings,
        names: &Names,
        oid: u32,
        lock: &LockRequest,
    ) -> Result<(), Error> {
        let (schema, name) = names.name_of(oid).unwrap_or_default();
        let is_private = is_temporary(&schema) || self.active().is_some_and(|t| t.ddl.made.contains(&oid));
        let wait_max = if lock.nowait { Duration::ZERO } else { self.ctx.table_lock_wait(settings) };
        let (relation, _waiting) = (self.ctx.relation(oid), self.ctx.activity.waits_for(Wait::Table));
        let result = match is_private {
            true => self.locks.acquire_here(&self.ctx.db, relation, lock.mode, wait_max).await,
            false => self.locks.acquire(&self.ctx.db, relation, lock.mode, wait_max).await,
        };
        result.map_err(|error| match error.sqlstate {
            state if lock.nowait && state == SqlState::LOCK_NOT_AVAILABLE => {
                Error::new(state, format!("could not obtain lock on relation \"{name}\""))
            }
            _ => error,
        })
    }
}
