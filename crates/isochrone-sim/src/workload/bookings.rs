//! Clients at every isolation level book, move and cancel ranges of a few rooms, under an exclusion
//! constraint. No snapshot may show two bookings of a room that overlap (SIM80).

use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::version;
use isochrone_env::SplitMix64;
use isochrone_types::{Error, SqlState};

use super::sql::{Client, LEVELS, heard, insist};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, over, pause};
use crate::time::sleep;
use crate::world::{Found, World};

const ROOMS: u64 = 2;
/// Few, so that bookings collide.
const HOURS: u64 = 24;
const TIMINGS: [&str; 3] = ["NOT DEFERRABLE", "DEFERRABLE", "INITIALLY DEFERRED"];

/// Each takes a room, a start and an end. Only the last needs a constraint that is not deferrable.
const CHANGES: [&str; 4] = [
    "INSERT INTO bookings VALUES ($1, int8range($2, $3))",
    "UPDATE bookings SET hours = int8range($2, $3) WHERE room = $1 AND hours @> ($3 + 2)",
    "DELETE FROM bookings WHERE room = $1 AND hours && int8range($2, $3 + 4)",
    "INSERT INTO bookings VALUES ($1, int8range($2, $3)) ON CONFLICT DO NOTHING",
];

/// What the clients were told.
#[derive(Default)]
pub(crate) struct Book(Mutex<Counts>);

impl Book {
    pub(crate) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().expect("one thread")
    }
}

fn timing(world: &World) -> usize {
    (world.options.seed % TIMINGS.len() as u64) as usize
}

/// Creates the table, unless the cluster's upgrade is not finished. May be repeated.
pub(crate) async fn set_up(world: &World, node: &Arc<Gateway>) -> Result<(), Found> {
    if !node.database.store().has_version(version::SCHEMA_FEATURES) {
        return Ok(());
    }
    let create = format!(
        "CREATE TABLE IF NOT EXISTS bookings
        (room int8, hours int8range, EXCLUDE USING gist (room WITH =, hours WITH &&) {})",
        TIMINGS[timing(world)]
    );
    insist(node, "CREATE EXTENSION IF NOT EXISTS btree_gist", &[]).await?;
    insist(node, &create, &[]).await
}

/// Changes bookings and checks them until the node goes down or the load ends.
pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64, id: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("bookings {}.{life}.{id}", node.id));
    let work = async {
        while goes_on(&world) {
            let outcome = match transact(&world, &node, &random).await {
                Ok(()) => None,
                Err(error) if error.sqlstate == SqlState::EXCLUSION_VIOLATION => Some(Heard::Aborted),
                Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE => {
                    set_up(&world, &node).await?;
                    sleep(RETRY).await;
                    continue;
                }
                Err(error) => Some(heard(&error)?),
            };
            world.op();
            match outcome {
                None => world.books.bookings.counts().committed += 1,
                Some(Heard::Aborted) => world.books.bookings.counts().aborted += 1,
                Some(Heard::Unknown) => world.books.bookings.counts().unknown += 1,
                Some(Heard::Down) => return gone().await,
            }
            match outcome {
                Some(Heard::Aborted) => sleep(RETRY).await,
                _ => check(&world, &node).await?,
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        () = over(&world) => Ok(()),
        found = work => found,
    }
}

async fn transact(world: &World, node: &Gateway, random: &SplitMix64) -> Result<(), Error> {
    let changes = &CHANGES[..CHANGES.len() - usize::from(timing(world) > 0)];
    let pick = |list: &[&'static str]| list[random.below(list.len() as u64) as usize];
    let mut client = Client::connect(&node.database).await?;
    client.run(&format!("BEGIN ISOLATION LEVEL {}", pick(&LEVELS)), &[]).await?;
    for _ in 0..=random.below(2) {
        let [room, start, length] = [ROOMS, HOURS, 4].map(|bound| random.below(bound) as i64);
        client.run(pick(changes), &[room, start, start + length + 1]).await?;
        pause(world, random).await;
    }
    // Some transactions outlast an election, and lose their locks if their gateway misses the reclaim.
    if random.below(16) == 0 {
        sleep(30 * RETRY).await;
    }
    client.run("COMMIT", &[]).await.map(drop)
}

/// SIM80, unless the read fails in a way that faults explain. It does not use the constraint's index.
pub(crate) async fn check(world: &World, node: &Gateway) -> Result<(), Found> {
    let sql = "SELECT room, hours::text, earlier::text FROM (
        SELECT *, lag(hours) OVER (PARTITION BY room ORDER BY hours) AS earlier FROM bookings
        ) sorted WHERE hours && earlier";
    let rows = match async { Client::connect(&node.database).await?.run(sql, &[]).await }.await {
        Ok(rows) => rows,
        Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE => return Ok(()),
        Err(error) if heard(&error)? == Heard::Down => return gone().await,
        Err(_) => return Ok(()),
    };
    world.books.bookings.counts().audits += 1;
    rows.first().map_or(Ok(()), |row| Err(Found::new("SIM80", format!("two bookings overlap: {row:?}"))))
}
