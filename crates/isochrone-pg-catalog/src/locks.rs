//! The locks of the whole cluster: `pg_locks` has all kinds, and `isochrone.locks` has row locks with their
//! keys.

use std::collections::BTreeMap;

use isochrone_base::TxnId;
use isochrone_base::keyspace::table_of;
use isochrone_gateway::waits;
use isochrone_gateway::waits::{Lock, Object};
use isochrone_kv::{LockMode, LockRow};
use isochrone_sched::SessionEntry;
use isochrone_types::Datum::{self, Bool, Int4, Null};
use isochrone_types::store_error::kv_error;

use crate::cluster::{count, span};
use crate::{Row, Rows, Source, keys};

/// The sessions that have a transaction, by its id.
fn by_transaction(sessions: &[SessionEntry]) -> BTreeMap<TxnId, i32> {
    sessions.iter().filter_map(|session| Some((session.txn?, session.pid))).collect()
}

fn mode_words(mode: LockMode) -> &'static str {
    match mode {
        LockMode::KeyShare => "FOR KEY SHARE",
        LockMode::Share | LockMode::Probe => "FOR SHARE",
        LockMode::NoKeyUpdate | LockMode::Write => "FOR NO KEY UPDATE",
        LockMode::Update | LockMode::Delete => "FOR UPDATE",
    }
}

/// `isochrone.locks`: the row locks in the memory of all leaseholders, held and waited for.
pub(crate) async fn row_locks(s: &Source<'_>) -> Rows {
    let (rows, sessions) = tokio::join!(s.context.store.locks(), s.sessions());
    let (pids, now) = (by_transaction(&Vec::from_iter(sessions)), s.context.store.now());
    let row = |l: LockRow| {
        let table = table_of(&l.key).and_then(|id| s.names.snapshot.table_by_key_id(id));
        vec![
            l.shard.map_or(Null, |s| count(s.0)),
            Int4(l.node.0 as i32),
            table.map_or(Null, |e| Datum::text(&e.table.name)),
            Datum::text(keys::show(&l.key, &s.names.snapshot, s.context.eval.settings)),
            Datum::text(l.txn.to_string()),
            Int4(l.gateway.0 as i32),
            Datum::text(mode_words(l.mode)),
            Bool(l.waiting_since.is_none()),
            l.waiting_since.map_or(Null, Datum::from),
            l.waiting_since.map_or(Null, |since| span(now.micros().saturating_sub(since.micros()) as i64)),
            pids.get(&l.txn).map_or(Null, |pid| Int4(*pid)),
        ]
    };
    Ok(rows.map_err(kv_error)?.into_iter().map(row).collect())
}

/// `virtualtransaction` is the id that `isochrone.locks` shows: no transaction has a number of 32 bits.
pub(crate) async fn pg_locks(s: &Source<'_>) -> Rows {
    let (rows, others, sessions) = tokio::join!(s.context.store.locks(), waits::locks(s.db), s.sessions());
    let sessions = Vec::from_iter(sessions);
    let mut out = tuple_locks(s, rows.map_err(kv_error)?, &by_transaction(&sessions));
    let txns = BTreeMap::from_iter(sessions.iter().filter_map(|session| Some((session.pid, session.txn?))));
    let row = |lock: Lock| {
        let txn = txns.get(&lock.pid).map_or_else(|| format!("{}/0", lock.pid), TxnId::to_string);
        let mut row = row!(s; virtualtransaction: txn, pid: lock.pid, mode: lock.mode, fastpath: false,
            granted: lock.waiting_since.is_none(), waitstart: lock.waiting_since.map(Datum::Timestamptz));
        match lock.object {
            Object::Relation { database, oid } => {
                set!(s, row; locktype: "relation", database: database, relation: oid);
            }
            Object::Advisory(tag) => {
                let (database, class, number) = tag.parts();
                set!(s, row; locktype: "advisory", database: database, classid: (number >> 32) as u32,
                    objid: number as u32, objsubid: i16::from(class));
            }
        }
        row
    };
    out.extend(s.warn_of(others).into_iter().map(|(_, lock)| row(lock)));
    Ok(out)
}

/// Rows have no place in a page. `page` and `tuple` hold a hash of the key instead, so that a waiter can be
/// joined with the holders of its row.
fn tuple_locks(s: &Source<'_>, locks: Vec<LockRow>, pids: &BTreeMap<TxnId, i32>) -> Vec<Row> {
    let root = s.names.db.committed();
    let mut tables = BTreeMap::new();
    let mut relation = |id: u32| {
        let mut catalogs = std::iter::once(&*s.names.snapshot).chain(root.everywhere());
        *tables
            .entry(id)
            .or_insert_with(|| catalogs.find_map(|c| Some((c.database, c.table_by_key_id(id)?.table.oid))))
    };
    let row = |l: LockRow| {
        let (database, oid) = table_of(&l.key).and_then(&mut relation).unzip();
        let hash = s.db.secrets.hash(&l.key);
        row!(s; locktype: "tuple", database: database, relation: oid, page: (hash >> 33) as i32,
            tuple: (hash & 0x7fff) as i16, virtualtransaction: l.txn.to_string(),
            pid: pids.get(&l.txn).copied(), mode: mode_words(l.mode), granted: l.waiting_since.is_none(),
            fastpath: false, waitstart: l.waiting_since.map(Datum::from))
    };
    locks.into_iter().map(row).collect()
}
