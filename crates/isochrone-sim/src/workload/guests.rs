//! Guests: sessions that compute for long, that read slowly, and that leave in the middle of whatever they
//! do.
//!
//! They move points between the rows of a table of their own. Whatever they leave behind is undone or
//! finished without them: the sum of the points is the same at every snapshot (SIM1), what they held is free
//! again (SIM8), and everybody else goes on.

use std::sync::Arc;
use std::time::Duration;

use isochrone_env::SplitMix64;
use isochrone_kv::BoxFuture;
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error};

use super::sql::{Client, heard, insist, int};
use super::{Gateway, Heard, goes_on, gone, rest};
use crate::options::Fault;
use crate::time::sleep;
use crate::world::{Found, World};

/// Few: with one row a piece on a slow disk, every node must still write them all in the time that SIM8
/// allows.
const ROWS: u64 = 20;
const POINTS: i64 = 100;
/// Guests leave after this at the latest.
const STAY_MS_MAX: u64 = 4_000;
/// A slow reader's longest pause between two batches of rows.
const PAUSE_MS_MAX: u64 = 200;

/// Lets guests come until the load ends.
pub(crate) async fn come(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    insist(
        &node,
        "CREATE TABLE IF NOT EXISTS guests (id int8 PRIMARY KEY, points int8 NOT NULL, note text)",
        &[],
    )
    .await?;
    let fill = format!(
        "INSERT INTO guests SELECT g, {POINTS} FROM generate_series(1, {ROWS}) g ON CONFLICT DO NOTHING"
    );
    insist(&node, &fill, &[]).await?;
    let random = SplitMix64::split(world.options.seed, &format!("guests {}.{life}", node.id));
    while goes_on(&world) {
        rest(&world, Duration::from_millis(1 + random.below(2 * world.options.rate(Fault::Guests)))).await;
        let stays = Duration::from_millis(random.below(STAY_MS_MAX));
        let kind = random.below(4);
        world.fault("guest", &[u64::from(node.id.0), kind, stays.as_millis() as u64]);
        let visit = async {
            let mut client = Client::connect(&node.database).await?;
            match kind {
                0 => compute(&mut client, &random).await,
                1 => read_slowly(&mut client, &random).await,
                2 if world.options.tuning.all_is_large() => write_long_note(&mut client, &random).await,
                _ => move_points(&mut client, &random).await,
            }
        };
        let visited = tokio::select! {
            biased;
            visited = visit => Some(visited),
            () = sleep(stays) => None,
        };
        match visited {
            // It has left.
            None => {}
            Some(Ok(found)) => found?,
            // It had a time limit of its own.
            Some(Err(e)) if e.sqlstate.code() == "57014" => {}
            Some(Err(e)) if heard(&e)? == Heard::Down => return gone().await,
            Some(Err(_)) => {}
        }
    }
    Ok(())
}

async fn compute(client: &mut Client, random: &SplitMix64) -> Result<Result<(), Found>, Error> {
    let (outer, by) = (1 + random.below(300) as i64, 2 + random.below(9) as i64);
    client.run(&format!("SET statement_timeout = {}", 1 + random.below(1_000)), &[]).await?;
    let sql =
        "SELECT count(*) FROM generate_series(1, $1) a, generate_series(1, 100) b WHERE (a + b) % $2 = 0";
    let rows = client.run(sql, &[outer, by]).await?;
    let right = (1..=outer).flat_map(|a| (1..=100).map(move |b| a + b)).filter(|sum| sum % by == 0).count();
    Ok(expect("counted", &rows, right as i64))
}

async fn read_slowly(client: &mut Client, random: &SplitMix64) -> Result<Result<(), Found>, Error> {
    let mut slow = Slow { random, rows: 0, points: 0, read: 0 };
    client
        .run_into("SELECT g.points, repeat('x', 100) FROM guests g, generate_series(1, 300)", &[], &mut slow)
        .await?;
    let (rows, points) = (slow.rows, slow.points);
    if (rows, points) == (300 * ROWS as i64, 300 * ROWS as i64 * POINTS) {
        return Ok(Ok(()));
    }
    Ok(Err(Found::new("SIM1", format!("a slow reader got {rows} rows with {points} points"))))
}

async fn move_points(client: &mut Client, random: &SplitMix64) -> Result<Result<(), Found>, Error> {
    client.run("BEGIN", &[]).await?;
    let half = ROWS as i64 / 2;
    let from = random.below(half as u64) as i64;
    let many = 1 + random.below(half as u64 - from as u64) as i64;
    let lower = "UPDATE guests SET points = points - 1 WHERE id > $1 AND id <= $2";
    client.run(lower, &[from, from + many]).await?;
    client.run("SELECT id FROM guests WHERE id > $1 FOR UPDATE", &[half]).await?;
    let raise = "UPDATE guests SET points = points + 1 WHERE id > $1 AND id <= $2";
    client.run(raise, &[half + from, half + from + many]).await?;
    client.run("COMMIT", &[]).await?;
    let rows = client.run("SELECT sum(points)::int8 FROM guests", &[]).await?;
    Ok(expect("summed up", &rows, ROWS as i64 * POINTS))
}

/// A value that takes several log entries is there whole or not at all (T16).
async fn write_long_note(client: &mut Client, random: &SplitMix64) -> Result<Result<(), Found>, Error> {
    let write = "UPDATE guests SET note = repeat($1::int8::text, 70000) WHERE id = 1";
    client.run(write, &[random.below(10) as i64]).await?;
    let rows =
        client.run("SELECT count(*) FROM guests WHERE note = repeat(left(note, 1), 70000)", &[]).await?;
    Ok(expect("counted whole notes:", &rows, 1))
}

/// SIM8: nothing that guests held is in anybody's way.
pub(crate) async fn touch_all(node: &Arc<Gateway>) -> Result<(), Found> {
    insist(
        node,
        "CREATE TABLE IF NOT EXISTS guests (id int8 PRIMARY KEY, points int8 NOT NULL, note text)",
        &[],
    )
    .await?;
    insist(node, "UPDATE guests SET points = points", &[]).await
}

fn expect(what: &str, rows: &[Vec<Datum>], right: i64) -> Result<(), Found> {
    let n = int(&rows[0][0])?;
    if n == right {
        return Ok(());
    }
    Err(Found::new("SIM1", format!("a guest {what} {n} instead of {right}")))
}

/// Takes rows, and its time.
struct Slow<'r> {
    random: &'r SplitMix64,
    rows: i64,
    points: i64,
    read: i64,
}

impl RowSink for Slow<'_> {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        self.rows += 1;
        self.points += int(&row[0]).map_err(|_| Error::unsupported("this type"))?;
        Ok(())
    }
    fn copy_data(&mut self, _data: &[u8]) -> Result<(), Error> {
        Err(Error::unsupported("COPY"))
    }
    fn copy_out(&mut self, _columns: usize) -> Result<(), Error> {
        Err(Error::unsupported("COPY"))
    }
    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        self.read = self.rows;
        let long = Duration::from_millis(self.random.below(PAUSE_MS_MAX));
        Box::pin(async move {
            sleep(long).await;
            Ok(())
        })
    }
    fn sent(&self) -> bool {
        self.read > 0
    }
    fn reset(&mut self) {
        (self.rows, self.points) = (0, 0);
    }
}
