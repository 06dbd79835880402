//! The counters of statements, tables, indexes and databases. Each gateway keeps those of its own sessions in
//! memory, and a reader adds up what all gateways have (ADR 72).

use std::collections::BTreeMap;
use std::sync::RwLock;

use isochrone_base::sync::{read, write};
use isochrone_catalog::oids::TEMPORARY_OIDS;
use isochrone_sched::Activity;
use isochrone_sched::tally::{Accesses, StatementCounts, StatementKey, TABLE, Totals};

use crate::database::Database;
use crate::sessions::{Gathered, Request, gather};

/// Statements that a gateway keeps. Past this or the bound on bytes, those with the least recent time go.
pub const STATEMENTS_MAX: usize = 5_000;
/// They have one part in so many of the memory for clients' work, and so many bytes at most.
const MEMORY_PART: usize = 64;
const BYTES_MAX: usize = 16 << 20;
/// The counters of dropped and temporary tables are removed whenever so many have been added.
const PRUNE_EVERY: usize = 4_096;

/// The counters of a database.
#[derive(Clone, Copy, Default)]
pub struct DatabaseCounts {
    /// See [`Totals`].
    pub totals: Totals,
    /// The sum over its tables.
    pub tables: Accesses,
    /// When they were last reset, in microseconds since 2000.
    pub reset: Option<i64>,
}

#[derive(Default)]
struct Statements {
    /// Each with its time, of which every eviction forgets a part.
    all: BTreeMap<StatementKey, (f64, Box<StatementCounts>)>,
    bytes: usize,
    evictions: u64,
    reset: Option<i64>,
}

fn bytes_of(counts: &StatementCounts) -> usize {
    size_of::<StatementCounts>() + 128 + counts.text.len() + counts.plan.as_ref().map_or(0, |plan| plan.len())
}

impl Statements {
    fn add(&mut self, more: StatementCounts, bytes_max: usize) {
        self.bytes -= self.all.get(&more.key).map_or(0, |(_, old)| bytes_of(old));
        let (weight, counts) = self.all.entry(more.key).or_default();
        *weight += more.total_ms + more.error_ms;
        counts.add(more);
        self.bytes += bytes_of(counts);
        while self.all.len() > STATEMENTS_MAX || self.bytes > bytes_max {
            let mut weights = Vec::from_iter(self.all.values().map(|(weight, _)| *weight));
            let limit = *weights.select_nth_unstable_by(self.all.len() / 10, f64::total_cmp).1;
            self.retain(|_, weight| std::mem::replace(weight, *weight * 0.99) > limit);
            self.evictions += 1;
        }
    }

    fn retain(&mut self, keeps: impl Fn(&StatementKey, &mut f64) -> bool) {
        self.all.retain(|key, (weight, _)| keeps(key, weight));
        self.bytes = self.all.values().map(|(_, counts)| bytes_of(counts)).sum();
    }
}

#[derive(Default)]
struct Counts {
    statements: Statements,
    databases: BTreeMap<u32, DatabaseCounts>,
    /// By database, table and index.
    accesses: BTreeMap<(u32, (u32, u32)), Accesses>,
    /// Their number when they were last pruned.
    pruned_to: usize,
}

/// What a gateway has collected from its sessions.
#[derive(Default)]
pub struct Usage(RwLock<Counts>);

impl Usage {
    /// The time of the call whose plan is kept for a statement; 0 if there is none.
    pub fn plan_ms(&self, key: &StatementKey) -> f64 {
        read(&self.0).statements.all.get(key).map_or(0.0, |(_, counts)| counts.plan_ms)
    }
}

/// Moves a session's tally to its gateway.
pub fn collect(db: &Database, session: &Activity) {
    let (mut tally, counts) = (session.tally(), &mut *write(&db.sessions().usage.0));
    tally.statement_bytes = 0;
    for statement in tally.statements.drain(..) {
        counts.statements.add(*statement, BYTES_MAX.min(db.env().memory.limit() / MEMORY_PART));
    }
    let database = counts.databases.entry(tally.database).or_default();
    database.totals.add(&std::mem::take(&mut tally.totals));
    for (place, accesses) in std::mem::take(&mut tally.accesses) {
        if place.1 == TABLE {
            database.tables.add(&accesses);
        }
        counts.accesses.entry((tally.database, place)).or_default().add(&accesses);
    }
    if counts.accesses.len() + counts.databases.len() > counts.pruned_to + PRUNE_EVERY {
        let root = db.catalog().current();
        counts.databases.retain(|oid, _| root.of(*oid).database == *oid);
        counts.accesses.retain(|(database, (table, id)), _| {
            let catalog = root.of(*database);
            catalog
                .table_by_oid(*table)
                .is_some_and(|e| *id == TABLE || e.table.named_indexes().any(|i| i.id == *id))
        });
        counts.pruned_to = counts.accesses.len() + counts.databases.len();
    }
}

/// What one gateway asks of another's counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Question {
    /// See [`statements`].
    Statements,
    /// See [`evictions`].
    Evictions,
    /// See [`databases`].
    Databases,
    /// See [`accesses`].
    Accesses(u32),
    /// Forget the statements that match. A field of 0 matches all.
    ResetStatements(StatementKey),
    /// Forget the counters of this database, its tables and its indexes.
    ResetDatabase(u32),
}

/// This gateway's answer, with all that its sessions have counted.
pub(crate) fn answer(db: &Database, question: Question) -> isochrone_base::Bytes {
    use crate::sessions::encode;
    db.sessions().activities().iter().for_each(|session| collect(db, session));
    let counts = || read(&db.sessions().usage.0);
    match question {
        Question::Statements => {
            let all = Vec::from_iter(counts().statements.all.values().map(|(_, counts)| (**counts).clone()));
            encode(&all)
        }
        Question::Evictions => {
            let Statements { evictions, reset, .. } = counts().statements;
            encode(&[(evictions, reset.unwrap_or(db.started()))])
        }
        Question::Databases => {
            let started = |(oid, of): (&u32, &DatabaseCounts)| {
                (*oid, DatabaseCounts { reset: of.reset.or(Some(db.started())), ..*of })
            };
            encode(&Vec::from_iter(counts().databases.iter().map(started)))
        }
        Question::Accesses(database) => {
            let range = (database, (0, 0))..=(database, (u32::MAX, u32::MAX));
            encode(&Vec::from_iter(counts().accesses.range(range).map(|(key, accesses)| (key.1, *accesses))))
        }
        Question::ResetStatements(which) => {
            let statements = &mut write(&db.sessions().usage.0).statements;
            statements.retain(|key, _| {
                !([0, key.query].contains(&which.query)
                    && [0, key.role].contains(&which.role)
                    && [0, key.database].contains(&which.database))
            });
            if which == StatementKey::default() {
                (statements.evictions, statements.reset) = (0, Some(db.now()));
            }
            encode::<u8>(&[])
        }
        Question::ResetDatabase(oid) => {
            let mut counts = write(&db.sessions().usage.0);
            counts.accesses.retain(|key, _| key.0 != oid);
            counts
                .databases
                .insert(oid, DatabaseCounts { reset: Some(db.now()), ..DatabaseCounts::default() });
            encode::<u8>(&[])
        }
    }
}

/// The statements of each gateway.
pub async fn statements(db: &Database) -> Gathered<StatementCounts> {
    gather(db, &Request::Usage(Question::Statements)).await
}

/// How often each gateway has evicted statements, and since when.
pub async fn evictions(db: &Database) -> Gathered<(u64, i64)> {
    gather(db, &Request::Usage(Question::Evictions)).await
}

/// The databases of each gateway, by oid.
pub async fn databases(db: &Database) -> Gathered<(u32, DatabaseCounts)> {
    gather(db, &Request::Usage(Question::Databases)).await
}

/// The tables and indexes of a database at each gateway.
pub async fn accesses(db: &Database, database: u32) -> Gathered<((u32, u32), Accesses)> {
    let mut all: Gathered<((u32, u32), Accesses)> =
        gather(db, &Request::Usage(Question::Accesses(database))).await;
    // Another gateway's temporary table may have the oid of one here.
    all.items.retain(|(node, ((table, _), _))| *node == db.store().node() || !TEMPORARY_OIDS.contains(table));
    all
}

/// Sends a reset to all gateways, and warns the client of those that do not answer.
pub async fn reset(db: &Database, question: Question, client: &Activity) {
    for missing in gather::<u8>(db, &Request::Usage(question)).await.missing {
        client.warn(format!("some statistics may not have been reset: {missing}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_statements_stays_bounded_and_spares_a_slow_one() {
        for (text_bytes, bytes_max) in [(10, BYTES_MAX), (2_000, 1 << 20)] {
            let (mut statements, text) =
                (Statements::default(), std::sync::Arc::<str>::from("x".repeat(text_bytes)));
            for query in 0..20_000 {
                let key = StatementKey { query, ..StatementKey::default() };
                let mut counts = StatementCounts { key, text: text.clone(), ..StatementCounts::default() };
                counts.add_call(if query == 0 { 5_000.0 } else { 0.1 + (query % 97) as f64 / 1e3 }, 1);
                statements.add(counts, bytes_max);
                assert!(
                    statements.all.len() <= STATEMENTS_MAX && statements.all.len() * text_bytes <= bytes_max
                );
            }
            assert!(statements.evictions > 0 && statements.all.contains_key(&StatementKey::default()));
        }
    }
}
