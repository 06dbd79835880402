//! Clients at every isolation level change a few rows, and read them again before they commit. Each secondary
//! index must show the same rows as the table (X13).

use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_env::SplitMix64;
use isochrone_types::{Datum, Error, SqlState};

use super::sql::{Client, LEVELS, heard, insist};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, over, pause};
use crate::time::sleep;
use crate::world::{Found, World};

/// Of each column. Few, so that writers collide.
const VALUES: u64 = 6;

/// Each takes two values.
const CHANGES: [&str; 6] = [
    "INSERT INTO parts VALUES ($1, $2, $2, 0)",
    "UPDATE parts SET id = $2 WHERE id = $1",
    "UPDATE parts SET size = $2 WHERE id = $1",
    "UPDATE parts SET code = $2 WHERE id = $1",
    "UPDATE parts SET stock = $2 WHERE size = $1",
    "DELETE FROM parts WHERE id = $1 AND size >= $2",
];

/// An aggregate, an indexed column, and how that is compared with a value.
const READS: [(&str, &str, &str); 4] = [
    ("array_agg((id, size, code, stock) ORDER BY id)", "size", ">="),
    ("array_agg((id, size, code, stock) ORDER BY id)", "code", ">="),
    ("sum(size)", "size", "<="),
    ("count(*)", "code", "="),
];

/// What the clients were told.
#[derive(Default)]
pub(crate) struct Book(Mutex<Counts>);

impl Book {
    pub(crate) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().expect("one thread")
    }
}

/// Creates the table. May be repeated.
pub(crate) async fn set_up(node: &Arc<Gateway>) -> Result<(), Found> {
    let create = "CREATE TABLE IF NOT EXISTS parts
        (id int8 PRIMARY KEY, size int8, code int8 UNIQUE, stock int8, UNIQUE (size, id))";
    insist(node, create, &[]).await
}

/// Runs transactions until the node goes down or the load ends.
pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64, id: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("indexes {}.{life}.{id}", node.id));
    let work = async {
        while goes_on(&world) {
            let outcome = match transact(&world, &node, &random).await {
                Ok(None) => None,
                Ok(Some(found)) => return Err(found),
                Err(error) if error.sqlstate == SqlState::UNIQUE_VIOLATION => Some(Heard::Aborted),
                Err(error) if error.sqlstate == SqlState::INDEX_CORRUPTED => {
                    return Err(Found::new("X13", error.to_string()));
                }
                Err(error) => Some(heard(&error)?),
            };
            world.op();
            match outcome {
                None => world.books.indexes.counts().committed += 1,
                Some(Heard::Aborted) => world.books.indexes.counts().aborted += 1,
                Some(Heard::Unknown) => world.books.indexes.counts().unknown += 1,
                Some(Heard::Down) => return gone().await,
            }
            sleep(RETRY).await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        () = over(&world) => Ok(()),
        found = work => found,
    }
}

async fn transact(world: &World, node: &Gateway, random: &SplitMix64) -> Result<Option<Found>, Error> {
    let (pick, value) = (|count: usize| random.below(count as u64) as usize, || random.below(VALUES) as i64);
    let mut client = Client::connect(&node.database).await?;
    client.run("SET enable_seqscan = off", &[]).await?;
    client.run(&format!("BEGIN ISOLATION LEVEL {}", LEVELS[pick(LEVELS.len())]), &[]).await?;
    for _ in 0..=random.below(3) {
        client.run(CHANGES[pick(CHANGES.len())], &[value(), value()]).await?;
        // Some transactions outlast an election, and lose their locks if their gateway misses the reclaim.
        match random.below(16) {
            0 => sleep(30 * RETRY).await,
            _ => pause(world, random).await,
        }
    }
    let (aggregate, column, operator) = READS[pick(READS.len())];
    let read = |operand| format!("(SELECT {aggregate}::text FROM parts WHERE {operand} {operator} $1)");
    let both = format!("SELECT {}, {}", read(column.to_owned()), read(format!("{column} + 0 * stock")));
    let answers: Vec<Datum> = client.run(&both, &[value()]).await?.concat();
    world.books.indexes.counts().audits += 1;
    if answers[0] != answers[1] {
        return Ok(Some(Found::new("X13", format!("{both} gives {answers:?}"))));
    }
    client.run("COMMIT", &[]).await.map(|_| None)
}
