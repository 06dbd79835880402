//! Consumers of the global log, beside writers and schema changes: SIM40 to SIM43.
//!
//! Each node has a consumer with a slot. It keeps a copy of the tables, which outlives the node, as of its
//! last resolved mark. It pauses, and is dropped after any event.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::{NodeId, Timestamp};
use isochrone_changes::{Change, Consumer, Event, Op};
use isochrone_env::SplitMix64;
use isochrone_types::{Datum, Error};

use super::sql::{Client, heard, insist};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, over, pause, rest};
use crate::Fault;
use crate::time::sleep;
use crate::world::{Found, World};

/// Rows of `cells` are changed; `stamps` has one for each transaction. Every row has the number of who wrote
/// it.
const TABLES: [&str; 2] = ["cells", "stamps"];
const CELLS: u64 = 24;

/// By table oid and row id.
type Rows = BTreeMap<(u32, i64), i64>;

#[derive(Default)]
pub(crate) struct Book(Mutex<Told>);

#[derive(Default)]
struct Told {
    next: i64,
    counts: Counts,
    copies: BTreeMap<NodeId, (Timestamp, Rows)>,
    /// Where in the log any consumer saw a transaction.
    places: BTreeMap<i64, (Timestamp, u64)>,
}

impl Book {
    fn told(&self) -> std::sync::MutexGuard<'_, Told> {
        self.0.lock().expect("one thread")
    }

    pub(crate) fn counts(&self) -> Counts {
        self.told().counts
    }
}

pub(crate) async fn set_up(node: &Arc<Gateway>) -> Result<(), Found> {
    for table in TABLES {
        insist(node, &format!("CREATE TABLE IF NOT EXISTS {table} (id int8 PRIMARY KEY, stamp int8)"), &[])
            .await?;
    }
    insist(node, &format!("ALTER TABLE cells SPLIT AT VALUES ({})", CELLS / 2), &[]).await
}

pub(crate) async fn writer(world: Arc<World>, node: Arc<Gateway>, life: u64, id: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("log {}.{life}.{id}", node.id));
    while goes_on(&world) {
        pause(&world, &random).await;
        world.books.log.told().next += 1;
        let stamp = world.books.log.told().next;
        let cell = || random.below(CELLS) as i64;
        let written = async {
            let mut client = Client::connect(&node.database).await?;
            client.run("BEGIN", &[]).await?;
            match random.below(200) {
                0 => client.run("TRUNCATE cells", &[]).await?,
                1 => client.run(&format!("ALTER TABLE cells ADD c{stamp} int"), &[]).await?,
                2..5 => client.run(&format!("ALTER TABLE cells SPLIT AT VALUES ({})", cell()), &[]).await?,
                _ => client.run("DELETE FROM cells WHERE id = $1", &[cell()]).await?,
            };
            for _ in 0..random.below(3) {
                client
                    .run(
                        "INSERT INTO cells VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET stamp = $2",
                        &[cell(), stamp],
                    )
                    .await?;
            }
            client.run("INSERT INTO stamps VALUES ($1, $1)", &[stamp]).await?;
            client.run("COMMIT", &[]).await
        };
        match written.await.err().as_ref().map(heard).transpose()? {
            None => world.books.log.told().counts.committed += 1,
            Some(Heard::Aborted) => world.books.log.told().counts.aborted += 1,
            Some(Heard::Unknown) => world.books.log.told().counts.unknown += 1,
            Some(Heard::Down) => return gone().await,
        }
        world.op();
    }
    Ok(())
}

/// SIM41: the old row is the one that the copy has.
fn apply(rows: &mut Rows, change: &Change) -> Result<(), Found> {
    let cell = |row: &Option<Vec<Datum>>, at: usize| row.as_ref().and_then(|row| row[at].as_i64());
    let key = (change.table.descriptor.oid, cell(&change.new, 0).or(cell(&change.old, 0)).unwrap_or(-1));
    if change.op == Op::Truncate {
        rows.retain(|(table, _), _| *table != key.0);
    }
    let had = rows.remove(&key);
    rows.extend(cell(&change.new, 1).map(|stamp| (key, stamp)));
    if had != cell(&change.old, 1) || change.op == Op::Lost {
        return Err(Found::new(
            "SIM41",
            format!("{:?} of {key:?} at {} replaces {:?}, not {had:?}", change.op, change.ts, change.old),
        ));
    }
    Ok(())
}

/// The tables as ordinary reads at a timestamp see them.
async fn tables_at(consumer: &Consumer, ts: Timestamp) -> Result<Rows, Error> {
    let (mut reader, mut rows) = (consumer.read(ts, &TABLES).await?.with_snapshot(), Rows::new());
    while let Some(Event::Change(change)) = reader.next(ts).await? {
        apply(&mut rows, &change).map_err(|_| Error::internal("a snapshot has a row twice"))?;
    }
    Ok(rows)
}

/// One connection of the node's consumer: so many events, or all up to now.
async fn consume(
    world: &World,
    node: &Gateway,
    random: &SplitMix64,
    events: Option<u64>,
) -> Result<Result<(), Found>, Error> {
    let (book, slot) = (&world.books.log, format!("node_{}", node.id));
    let (session, mut client) =
        (node.database.connect("root", "isochrone").await?, Client::connect(&node.database).await?);
    let consumer = session.consumer()?;
    let is_new = !book.told().copies.contains_key(&node.id);
    if is_new {
        let create = format!("SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding')");
        client.run(&format!("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{slot}'"), &[]).await?;
        client.run(&create, &[]).await?;
        let start = consumer.moment("now").await?;
        let rows = tables_at(&consumer, start).await?;
        book.told().copies.insert(node.id, (start, rows));
    }
    let (mut resolved, mut last, mut open) =
        (book.told().copies[&node.id].0, (Timestamp::MIN, 0), Vec::new());
    let (mut reader, now) = (consumer.read(resolved, &TABLES).await?, node.clock.now());
    // Until all nodes know of the upgrade, replicas differ in whether a version names its writer.
    let names_writers = world.options.rate(Fault::Upgrade) == 0;
    if names_writers && events.is_some() && random.below(4) == 0 {
        reader.window_bytes = random.below(2_000) as usize;
    }
    let eager = random.below(2) == 0;
    for _ in 0..events.unwrap_or(u64::MAX) {
        let event = match events {
            None => reader.next(now).await?,
            Some(_) if eager => reader.next(node.clock.now()).await?,
            Some(_) => Some(reader.follow().await?),
        };
        let told = &mut *book.told();
        match event {
            None => break,
            Some(Event::Change(change)) => {
                let place = (change.ts, if names_writers { change.txn } else { 0 });
                if change.ts <= resolved || place < std::mem::replace(&mut last, place) {
                    return Ok(Err(Found::new(
                        "SIM40",
                        format!("a change at {place:?} is out of order; {resolved} is resolved"),
                    )));
                }
                if let Some(stamp) = change.new.as_ref().and_then(|row| row[1].as_i64())
                    && *told.places.entry(stamp).or_insert(place) != place
                {
                    return Ok(Err(Found::new(
                        "SIM42",
                        format!("transaction {stamp} is at {place:?} and at {:?}", told.places[&stamp]),
                    )));
                }
                open.push(change);
            }
            Some(Event::Resolved(ts)) if ts < last.0 => {
                return Ok(Err(Found::new(
                    "SIM42",
                    format!("the mark {ts} cuts the transaction at {}", last.0),
                )));
            }
            Some(Event::Resolved(ts)) => {
                let copy = told.copies.entry(node.id).or_default();
                if let Err(found) = open.drain(..).try_for_each(|change| apply(&mut copy.1, &change)) {
                    return Ok(Err(found));
                }
                (resolved, copy.0) = (ts, ts);
            }
        }
    }
    if tables_at(&consumer, resolved).await? != book.told().copies[&node.id].1 {
        return Ok(Err(Found::new(
            "SIM41",
            format!("the log up to {resolved} does not give the tables as of then"),
        )));
    }
    book.told().counts.audits += 1;
    world.note("log audit", &[resolved.0]);
    client
        .run(&format!("SELECT pg_replication_slot_advance('{slot}', '0/1'::pg_lsn + {})", resolved.0), &[])
        .await?;
    Ok(Ok(()))
}

/// False: it has to be tried again.
pub(super) async fn judge(result: Result<Result<(), Found>, Error>) -> Result<bool, Found> {
    match result {
        Ok(checked) => checked.map(|()| true),
        Err(e) if e.sqlstate.code() == "72000" && e.message.starts_with("changes are gone") => {
            Err(Found::new("SIM43", e.to_string()))
        }
        // An earlier attempt at the slot, of unknown outcome, took effect late; or this node's clock was set
        // back.
        Err(e) if matches!(e.sqlstate.code(), "42710" | "42704" | "55006" | "55000") => Ok(false),
        Err(e) if heard(&e)? == Heard::Down => gone().await,
        Err(_) => Ok(false),
    }
}

pub(crate) async fn consumer(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("consumer {}.{life}", node.id));
    while goes_on(&world) {
        let long_ms = if random.below(16) == 0 { 10_000 } else { 300 };
        rest(&world, Duration::from_millis(1 + random.below(long_ms))).await;
        if node.database.store().has_log() {
            tokio::select! {
                biased;
                () = over(&world) => {}
                result = consume(&world, &node, &random, Some(1 + random.below(100))) => judge(result).await.map(drop)?,
            }
        }
    }
    Ok(())
}

/// The consumer catches up.
pub(crate) async fn last_checks(world: &World, node: &Arc<Gateway>) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, "last consumer");
    while node.database.store().has_log() && !judge(consume(world, node, &random, None).await).await? {
        sleep(RETRY).await;
    }
    Ok(())
}
