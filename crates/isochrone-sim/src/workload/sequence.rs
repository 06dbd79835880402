//! Clients at every node draw from one sequence, and one of them sets it forward now and then. No value may come twice
//! (SIM60), and each must be above all that were returned before it was asked for (SIM61).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::version;
use isochrone_env::SplitMix64;
use isochrone_kv::KvStore;

use super::sql::{Client, heard, insist, int};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, pause, rest};
use crate::time::sleep;
use crate::world::{Found, World};

/// `setval` moves the sequence by more than a run can draw.
const JUMP: i64 = 1_000_000_000;
/// The longest rest of a client: the others are then the only users, or a lease ends.
const REST_MS_MAX: u64 = 6_000;

/// What the clients were told.
#[derive(Default)]
pub(crate) struct Book(Mutex<Told>);

#[derive(Default)]
struct Told {
    values: BTreeSet<i64>,
    /// The highest value that was returned in order.
    highest: i64,
    jumps: i64,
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

/// Creates the sequence. May be repeated.
pub(crate) async fn set_up(node: &Arc<Gateway>) -> Result<(), Found> {
    insist(node, "CREATE SEQUENCE IF NOT EXISTS tickets", &[]).await
}

/// Runs a statement. `None`: it failed in a way that faults explain.
async fn attempt(
    world: &World,
    client: &mut Client,
    sql: &str,
    param: i64,
) -> Result<Option<Vec<i64>>, Found> {
    let rows = client.run(sql, &[param]).await;
    world.op();
    match rows {
        Ok(rows) => {
            world.books.sequence.told().counts.committed += 1;
            rows.iter().map(|row| int(&row[0])).collect::<Result<_, _>>().map(Some)
        }
        Err(error) if heard(&error)? == Heard::Down => gone().await,
        Err(_) => {
            world.books.sequence.told().counts.aborted += 1;
            sleep(RETRY).await;
            Ok(None)
        }
    }
}

pub(crate) async fn connect(node: &Gateway) -> Result<Client, Found> {
    loop {
        match Client::connect(&node.database).await {
            Ok(client) => return Ok(client),
            Err(error) if heard(&error)? == Heard::Down => return gone().await,
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// Draws values and checks them. False: the statement failed.
pub(crate) async fn draw(
    world: &World,
    node: &Gateway,
    client: &mut Client,
    count: i64,
) -> Result<bool, Found> {
    // The order needs the new cluster version, and clocks within their bound as the register's does.
    let ordered = node.store.has_version(version::CONCURRENCY) && !world.options.muted().contains(&"CH6");
    let mut floor = world.books.sequence.told().highest;
    let sql = "SELECT nextval('tickets') FROM generate_series(1, $1)";
    let Some(values) = attempt(world, client, sql, count).await? else { return Ok(false) };
    world.note("nextval", &[node.id.0.into(), values.first().map_or(0, |v| *v as u64), count as u64]);
    let told = &mut *world.books.sequence.told();
    for value in values {
        if !told.values.insert(value) {
            return Err(Found::new("SIM60", format!("node {} has given out {value} again", node.id)));
        }
        if ordered {
            if value <= floor {
                return Err(Found::new(
                    "SIM61",
                    format!("node {} has given out {value} after {floor}", node.id),
                ));
            }
            (floor, told.highest) = (value, told.highest.max(value));
        }
    }
    Ok(true)
}

async fn jump(world: &World, client: &mut Client) -> Result<(), Found> {
    let to = {
        let told = &mut *world.books.sequence.told();
        told.jumps += 1;
        told.jumps * JUMP
    };
    if attempt(world, client, "SELECT setval('tickets', $1)", to).await?.is_some() {
        world.note("setval", &[to as u64]);
        let told = &mut *world.books.sequence.told();
        told.highest = told.highest.max(to);
    }
    Ok(())
}

/// Draws until the node goes down or the load ends.
pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64, id: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("sequence {}.{life}.{id}", node.id));
    // The sequence may not exist if the load ended during the set-up.
    if !goes_on(&world) {
        return Ok(());
    }
    let mut client = tokio::select! {
        biased;
        client = connect(&node) => client?,
        () = super::over(&world) => return Ok(()),
    };
    while goes_on(&world) {
        pause(&world, &random).await;
        match random.below(50) {
            0 => rest(&world, Duration::from_millis(random.below(REST_MS_MAX))).await,
            // One client only, so that the sequence is never set back.
            1 if id == 0 && node.id == world.first() => jump(&world, &mut client).await?,
            2..6 => _ = draw(&world, &node, &mut client, 2 + random.below(60) as i64).await?,
            _ => _ = draw(&world, &node, &mut client, 1).await?,
        }
    }
    Ok(())
}

/// SIM8 and the end: a value can be drawn at this node.
pub(crate) async fn draw_once(world: &World, node: &Gateway) -> Result<(), Found> {
    let mut client = connect(node).await?;
    while !draw(world, node, &mut client, 1).await? {}
    Ok(())
}
