//! Clients at every node create, alter and drop tables at the same time, and read the catalog. Every read
//! must show all DDL that was acknowledged before it began, at whichever node (SIM71).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_env::SplitMix64;

use super::sql::{Client, heard, insist, int};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, over, pause, rest};
use crate::time::sleep;
use crate::world::{Found, World};

/// When there are more tables, the oldest is dropped.
const TABLES_MAX: usize = 6;
/// Later changes add no column to the table that all share.
const COLUMNS_MAX: i64 = 100;
/// The longest rest between two changes of a client.
const REST_MS_MAX: u64 = 1_500;
/// How often a client reads after each change.
const READS: usize = 4;

/// What the clients were told. Change `n` makes a column `c<n>`, in a new table or in the shared one.
#[derive(Default)]
pub(crate) struct Book(Mutex<Told>);

#[derive(Default)]
struct Told {
    changes: i64,
    /// Columns that were acknowledged, and that nobody has begun to drop.
    present: BTreeSet<i64>,
    /// Those of them that have a table of their own.
    tables: BTreeSet<i64>,
    dropped: BTreeSet<i64>,
    counts: Counts,
}

impl Book {
    fn told(&self) -> MutexGuard<'_, Told> {
        self.0.lock().expect("one thread")
    }

    pub(crate) fn counts(&self) -> Counts {
        self.told().counts
    }
}

/// Creates the shared table. May be repeated.
pub(crate) async fn set_up(node: &Arc<Gateway>) -> Result<(), Found> {
    insist(node, "CREATE TABLE IF NOT EXISTS made_shared (id int8 PRIMARY KEY)", &[]).await
}

/// Changes and reads the catalog until the node goes down or the load ends.
pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("catalog {}.{life}", node.id));
    let work = async {
        while goes_on(&world) {
            change(&world, &node, &random).await?;
            for _ in 0..READS {
                check(&world, &node).await?;
                pause(&world, &random).await;
            }
            rest(&world, Duration::from_millis(random.below(REST_MS_MAX))).await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        () = over(&world) => Ok(()),
        found = work => found,
    }
}

async fn change(world: &World, node: &Gateway, random: &SplitMix64) -> Result<(), Found> {
    let book = &world.books.catalog;
    let (n, oldest) = {
        let told = &mut *book.told();
        told.changes += 1;
        let oldest = if told.tables.len() > TABLES_MAX { told.tables.pop_first() } else { None };
        told.present.retain(|n| Some(*n) != oldest);
        (told.changes, oldest)
    };
    if let Some(oldest) = oldest {
        acknowledged(world, node, &format!("DROP TABLE IF EXISTS made_{oldest}")).await?;
        book.told().dropped.insert(oldest);
    } else if n <= COLUMNS_MAX && random.below(3) == 0 {
        acknowledged(world, node, &format!("ALTER TABLE made_shared ADD IF NOT EXISTS c{n} int8")).await?;
        book.told().present.insert(n);
    } else {
        acknowledged(world, node, &format!("CREATE TABLE IF NOT EXISTS made_{n} (c{n} int8 PRIMARY KEY)"))
            .await?;
        let told = &mut *book.told();
        told.present.insert(n);
        told.tables.insert(n);
    }
    world.note("catalog change", &[node.id.0.into(), n as u64]);
    Ok(())
}

/// Repeats a statement until it succeeds without the warning that some node has not heard of it.
async fn acknowledged(world: &World, node: &Gateway, sql: &str) -> Result<(), Found> {
    loop {
        let attempt = async {
            let mut client = Client::connect(&node.database).await?;
            client.run(sql, &[]).await.map(|_| !client.was_warned())
        };
        let result = attempt.await;
        world.op();
        match result {
            Ok(true) => break,
            Err(error) if heard(&error)? == Heard::Down => return gone().await,
            Ok(false) | Err(_) => world.books.catalog.told().counts.aborted += 1,
        }
        sleep(RETRY).await;
    }
    world.books.catalog.told().counts.committed += 1;
    Ok(())
}

/// SIM71, unless the read fails in a way that faults explain.
pub(crate) async fn check(world: &World, node: &Gateway) -> Result<(), Found> {
    let book = &world.books.catalog;
    let (present, dropped) = {
        let told = book.told();
        (told.present.clone(), told.dropped.clone())
    };
    let sql = "SELECT substr(column_name::text, 2)::int8 FROM information_schema.columns
        WHERE table_schema = 'public' AND table_name LIKE 'made%' AND column_name <> 'id'";
    let seen = match async { Client::connect(&node.database).await?.run(sql, &[]).await }.await {
        Ok(rows) => rows.iter().map(|row| int(&row[0])).collect::<Result<BTreeSet<i64>, _>>()?,
        Err(error) if heard(&error)? == Heard::Down => return gone().await,
        Err(_) => return Ok(()),
    };
    let told = &mut *book.told();
    told.counts.audits += 1;
    let lacking = present.intersection(&told.present).find(|n| !seen.contains(n));
    // A node whose clock is beyond its bound may take its schema lease for running.
    match (lacking, seen.intersection(&dropped).next()) {
        _ if world.options.muted().contains(&"CH6") => Ok(()),
        (Some(n), _) => Err(Found::new("SIM71", format!("node {} lacks column c{n}", node.id))),
        (_, Some(n)) => Err(Found::new("SIM71", format!("node {} still has table made_{n}", node.id))),
        (None, None) => Ok(()),
    }
}
