//! `ALTER TABLE .. CONCURRENTLY` beside writers, which make each change in a twin table too. Every snapshot
//! shows the same rows in both (OR1, OR2). Each rewrite raises a counter in the table, which must end at the
//! number of jobs that have succeeded, whichever nodes have run them (OR4).

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::version::ONLINE_REWRITES;
use isochrone_ddl::bulk::online::Record;
use isochrone_env::SplitMix64;
use isochrone_types::{Error, SqlState};

use super::sql::{Client, heard, insist, int};
use super::{Counts, Gateway, Heard, RETRY, gone, over, pause};
use crate::time::sleep;
use crate::world::{Found, World};

/// Of each column. Few, so that keys pass from row to row.
const VALUES: u64 = 12;
/// The longest pause between two rewrites at a node, in milliseconds.
const REST_MS_MAX: u64 = 4_000;
/// Between two looks of a node for jobs without an owner.
const POLL: Duration = Duration::from_secs(1);

/// Each takes two values.
const CHANGES: [&str; 6] = [
    "INSERT INTO # (id, bin, code, weight) VALUES ($1, $2 % 2, $2, 0)",
    "UPDATE # SET id = $2 WHERE id = $1",
    "UPDATE # SET code = $2 WHERE id = $1",
    "UPDATE # SET bin = $2 % 2 WHERE id = $1",
    "UPDATE # SET weight = weight + $2 WHERE id >= $1",
    "DELETE FROM # WHERE id = $1 AND code >= $2",
];

const ACTIONS: [&str; 4] = [
    "ALTER id TYPE int8 USING id + 0",
    "ALTER id TYPE int4 USING id + 0",
    "DROP CONSTRAINT pallets_key, ADD CONSTRAINT pallets_key PRIMARY KEY (bin, id)",
    "DROP CONSTRAINT pallets_key, ADD CONSTRAINT pallets_key PRIMARY KEY (id, bin)",
];

const DIFFERENCES: &str = "WITH p AS (SELECT id, bin, code, weight FROM pallets WHERE id >= 0)
    SELECT d::text FROM ((TABLE p EXCEPT ALL TABLE pallets_twin)
    UNION ALL (TABLE pallets_twin EXCEPT ALL TABLE p)) d";

/// What the clients were told.
#[derive(Default)]
pub(crate) struct Book {
    counts: Mutex<Counts>,
    /// The rewrites that were acknowledged.
    certain: AtomicI64,
    /// Those that were begun, and not reported as failed.
    possible: AtomicI64,
}

impl Book {
    pub(crate) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("one thread")
    }
}

/// Creates the tables, unless the cluster's upgrade is not finished. May be repeated.
pub(crate) async fn set_up(world: &World, node: &Arc<Gateway>) -> Result<(), Found> {
    if !node.database.store().has_version(ONLINE_REWRITES) {
        return Ok(());
    }
    let columns = "id int4, bin int4, code int4, weight int8, UNIQUE (code, bin)";
    let is_partitioned = world.options.seed.is_multiple_of(2);
    let mut statements = vec![format!(
        "CREATE TABLE IF NOT EXISTS pallets
         ({columns}, rewrites int8, CONSTRAINT pallets_key PRIMARY KEY (id, bin)) {}",
        if is_partitioned { "PARTITION BY LIST (bin)" } else { "" }
    )];
    for bin in (0..2).filter(|_| is_partitioned) {
        let create = format!("CREATE TABLE IF NOT EXISTS pallets_{bin} PARTITION OF pallets");
        statements.push(format!("{create} FOR VALUES IN ({bin})"));
    }
    statements.push("INSERT INTO pallets VALUES (-1, 0, NULL, 0, 0) ON CONFLICT DO NOTHING".into());
    // Last, because every client looks at it first.
    statements.push(format!("CREATE TABLE IF NOT EXISTS pallets_twin ({columns}, PRIMARY KEY (id, bin))"));
    for statement in statements {
        insist(node, &statement, &[]).await?;
    }
    Ok(())
}

/// Writes, rewrites and takes jobs over, until the node goes down or the load ends.
pub(crate) async fn clients(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    let random = |who: &str| SplitMix64::split(world.options.seed, &format!("{who} {}.{life}", node.id));
    tokio::select! {
        biased;
        () = over(&world) => Ok(()),
        found = writer(&world, &node, random("pallets")) => found,
        found = rewriter(&world, &node, random("rewrites")) => found,
        found = take_over(&node) => found,
    }
}

async fn take_over(node: &Gateway) -> Result<(), Found> {
    loop {
        sleep(POLL).await;
        let _tried_again = node.database.resume_rewrites().await;
    }
}

async fn writer(world: &World, node: &Arc<Gateway>, random: SplitMix64) -> Result<(), Found> {
    loop {
        let outcome = match write(world, node, &random).await {
            Ok(audited) => audited.map(|()| None)?,
            Err(error) if error.sqlstate == SqlState::UNIQUE_VIOLATION => Some(Heard::Aborted),
            Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE => {
                set_up(world, node).await?;
                Some(Heard::Aborted)
            }
            Err(error) => Some(heard(&error)?),
        };
        world.op();
        match outcome {
            None => world.books.rewrites.counts().committed += 1,
            Some(Heard::Aborted) => world.books.rewrites.counts().aborted += 1,
            Some(Heard::Unknown) => world.books.rewrites.counts().unknown += 1,
            Some(Heard::Down) => return gone().await,
        }
        sleep(RETRY).await;
    }
}

async fn write(world: &World, node: &Gateway, random: &SplitMix64) -> Result<Result<(), Found>, Error> {
    let mut client = Client::connect(&node.database).await?;
    // At a weaker level, a change could find other rows in the twin.
    client.run("BEGIN ISOLATION LEVEL SERIALIZABLE", &[]).await?;
    for _ in 0..=random.below(2) {
        let change = CHANGES[random.below(CHANGES.len() as u64) as usize];
        let values = [(); 2].map(|()| random.below(VALUES) as i64);
        for table in ["pallets_twin", "pallets"] {
            client.run(&change.replace('#', table), &values).await?;
        }
        pause(world, random).await;
    }
    client.run("COMMIT", &[]).await?;
    if random.below(4) == 0 { audit(world, &mut client).await } else { Ok(Ok(())) }
}

async fn audit(world: &World, client: &mut Client) -> Result<Result<(), Found>, Error> {
    let rows = client.run(DIFFERENCES, &[]).await?;
    world.books.rewrites.counts().audits += 1;
    let found = || Found::new("OR2", format!("only one of a rewritten table and its twin has {rows:?}"));
    Ok(if rows.is_empty() { Ok(()) } else { Err(found()) })
}

async fn rewriter(world: &World, node: &Gateway, random: SplitMix64) -> Result<(), Found> {
    // A clock beyond its bound may hide a write from the last round.
    if world.options.muted().contains(&"CH6") {
        return gone().await;
    }
    let book = &world.books.rewrites;
    loop {
        sleep(Duration::from_millis(random.below(REST_MS_MAX))).await;
        let Ok(mut client) = Client::connect(&node.database).await else { continue };
        // Two jobs spoil each other's copies, so they overlap only by chance.
        let Ok(jobs) = Record::all(&**node.database.store()).await else { continue };
        if jobs.iter().any(Record::runs) || client.run("SELECT FROM pallets_twin LIMIT 1", &[]).await.is_err()
        {
            continue;
        }
        let action = ACTIONS[random.below(ACTIONS.len() as u64) as usize];
        let alter =
            format!("ALTER TABLE pallets {action}, ALTER rewrites TYPE int8 USING rewrites + 1 CONCURRENTLY");
        // Half of them wait out the locks of a node that has died.
        if random.below(2) == 0 && client.run("RESET lock_timeout", &[]).await.is_err() {
            continue;
        }
        book.possible.fetch_add(1, Relaxed);
        let result = client.run(&alter, &[]).await;
        world.note("rewrite", &[u64::from(node.id.0), u64::from(result.is_ok())]);
        match result.as_ref().err().map(judge).transpose()? {
            None => _ = book.certain.fetch_add(1, Relaxed),
            Some(Heard::Aborted) => _ = book.possible.fetch_sub(1, Relaxed),
            Some(Heard::Unknown | Heard::Down) => {}
        }
    }
}

/// The rows always fit the new definition, so a shadow table that says otherwise is wrong.
fn judge(error: &Error) -> Result<Heard, Found> {
    match error.sqlstate.code() {
        "23505" | "XX000" => Err(Found::new("OR1", error.to_string())),
        // Another job was stored after the client had looked.
        "55006" => Ok(Heard::Aborted),
        _ => heard(error),
    }
}

/// Waits until every job has ended, and gives them.
pub(crate) async fn finish_jobs(node: &Gateway) -> Vec<Record> {
    loop {
        match Record::all(&**node.database.store()).await {
            Ok(all) if !all.iter().any(Record::runs) => return all,
            _ => {}
        }
        let _tried_again = node.database.resume_rewrites().await;
        sleep(RETRY).await;
    }
}

pub(crate) async fn last_checks(world: &World, node: &Gateway) -> Result<(), Found> {
    let mut succeeded = 0;
    for job in finish_jobs(node).await {
        match job.failure() {
            Some(error) => _ = judge(&error)?,
            None => succeeded += 1,
        }
    }
    let book = &world.books.rewrites;
    let told = book.certain.load(Relaxed)..=book.possible.load(Relaxed);
    if !told.contains(&succeeded) {
        return Err(Found::new(
            "OR4",
            format!("{succeeded} jobs have succeeded, and clients heard of {told:?}"),
        ));
    }
    loop {
        match check_tables(world, node, succeeded).await {
            Ok(checked) => return checked,
            Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE && succeeded == 0 => return Ok(()),
            Err(error) if heard(&error)? == Heard::Down => return gone().await,
            Err(_) => sleep(RETRY).await,
        }
    }
}

async fn check_tables(world: &World, node: &Gateway, succeeded: i64) -> Result<Result<(), Found>, Error> {
    let mut client = Client::connect(&node.database).await?;
    let audited = audit(world, &mut client).await?;
    let faults =
        client.run("SELECT * FROM isochrone.index_faults WHERE table_name LIKE 'pallets%'", &[]).await?;
    let counter = client.run("SELECT rewrites FROM pallets WHERE id = -1", &[]).await?.concat();
    Ok(audited.and_then(|()| match counter.first().map(int).transpose()? {
        _ if !faults.is_empty() => Err(Found::new("OR1", format!("a rewritten table has {faults:?}"))),
        Some(count) if count == succeeded => Ok(()),
        count => Err(Found::new("OR4", format!("{succeeded} jobs have rewritten the table {count:?} times"))),
    }))
}
