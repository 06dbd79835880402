//! One consumer of a slot, which moves between the nodes and resumes inside transactions: SIM44 and SIM45.
//!
//! As Debezium does, it remembers the LSN of its last message, asks for the stream from there, and drops what
//! is not above it. The writers' transactions have no net effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Timestamp, version};
use isochrone_changes::Sender;
use isochrone_env::SplitMix64;
use isochrone_log::journal;
use isochrone_types::Error;

use super::log::judge;
use super::sql::{Client, insist};
use super::{Gateway, RETRY, goes_on, over, rest};
use crate::time::sleep;
use crate::world::{Found, World};

const SLOT: &str = "outbox";
const STATEMENTS: [&str; 6] = [
    "INSERT INTO outbox VALUES ($1)",
    "SAVEPOINT s",
    "DELETE FROM outbox WHERE id = $1",
    "ROLLBACK TO s",
    "UPDATE outbox SET id = -id WHERE id = $1",
    "DELETE FROM outbox WHERE id = -$1::int8",
];

/// What the slot must give for the transaction with this number.
fn changes_of(n: i64) -> [String; 3] {
    let update = format!("UPDATE: old-key: id[bigint]:{n} new-tuple: id[bigint]:-{n}");
    [format!("INSERT: id[bigint]:{n}"), update, format!("DELETE: id[bigint]:-{n}")]
}

#[derive(Default)]
pub(crate) struct Book(Mutex<State>);

#[derive(Default)]
struct State {
    has_slot: bool,
    last_number: i64,
    /// The transactions that were committed after the slot was made, and those that the consumer has got.
    owed: BTreeSet<i64>,
    got: BTreeSet<i64>,
    /// The consumer's messages by LSN, and the changes of the outbox since its last COMMIT.
    messages: BTreeMap<u64, String>,
    open: Vec<String>,
}

impl State {
    fn last(&self) -> u64 {
        self.messages.last_key_value().map_or(0, |(lsn, _)| *lsn)
    }

    fn take(&mut self, lsn: u64, text: String) -> Result<(), Found> {
        if lsn <= self.last() {
            let earlier = self.messages.get(&lsn);
            let differs = || Found::new("SIM44", format!("LSN {lsn} has {text:?}, and had {earlier:?}"));
            return (earlier == Some(&text)).then_some(()).ok_or_else(differs);
        }
        self.open.extend(text.strip_prefix("table public.outbox: ").map(String::from));
        if text.starts_with("COMMIT") && !self.open.is_empty() {
            let changes = std::mem::take(&mut self.open);
            let number = changes[0].rsplit(':').next().and_then(|n| n.parse().ok()).unwrap_or(0);
            if changes != changes_of(number) || !self.got.insert(number) {
                return Err(Found::new(
                    "SIM45",
                    format!("a transaction is wrong or comes twice: {changes:?}"),
                ));
            }
        }
        self.messages.insert(lsn, text);
        Ok(())
    }
}

pub(crate) async fn set_up(node: &Arc<Gateway>) -> Result<(), Found> {
    insist(node, "CREATE TABLE IF NOT EXISTS outbox (id int8 PRIMARY KEY)", &[]).await
}

async fn write(Book(book): &Book, node: &Gateway) -> Result<(), Error> {
    lock(book).last_number += 1;
    let number = [lock(book).last_number];
    let mut client = Client::connect(&node.database).await?;
    client.run("BEGIN", &[]).await?;
    for sql in STATEMENTS {
        client.run(sql, if sql.contains('$') { &number } else { &[] }).await?;
    }
    let is_owed = lock(book).has_slot;
    client.run("COMMIT", &[]).await?;
    lock(book).owed.extend(is_owed.then_some(number[0]));
    Ok(())
}

/// One connection: up to now, or so many new messages.
async fn consume(Book(book): &Book, node: &Gateway, mut wanted: u64) -> Result<Result<(), Found>, Error> {
    let session = node.database.connect("root", "isochrone").await?;
    let consumer = session.consumer()?;
    if !lock(book).has_slot {
        let _may_exist = consumer.create_slot(SLOT, "test_decoding", false).await;
    }
    let (now, from) = (consumer.moment("now").await?, lock(book).last());
    let mut sender = Sender::start(&consumer, SLOT, Timestamp(from), &Vec::new(), None).await?;
    lock(book).has_slot = true;
    while wanted > 0 {
        for message in sender.next().await? {
            let (lsn, state) =
                (u64::from_be_bytes(message[1..9].try_into().expect("8 bytes")), &mut *lock(book));
            if message[0] == b'k' || wanted == 0 {
                wanted *= u64::from(lsn <= now.0);
                continue;
            }
            wanted -= u64::from(lsn > state.last());
            if let Err(found) = state.take(lsn, String::from_utf8_lossy(&message[25..]).into_owned()) {
                return Ok(Err(found));
            }
        }
    }
    let flushed = lock(book).last().to_be_bytes();
    sender.receive(&[&b"r"[..], &flushed.repeat(4), &[0]].concat())?;
    sender.finish().await?;
    journal::trim(&**node.database.store()).await.map(Ok)
}

pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    let (random, book) =
        (SplitMix64::split(world.options.seed, &format!("outbox {}.{life}", node.id)), &world.books.outbox);
    while goes_on(&world) {
        rest(&world, Duration::from_millis(1 + random.below(300))).await;
        if random.below(4) > 0 || !node.database.store().has_version(version::JOURNALS) {
            judge(write(book, &node).await.map(Ok)).await?;
            continue;
        }
        tokio::select! {
            biased;
            () = over(&world) => {}
            result = consume(book, &node, 1 + random.below(300)) => judge(result).await.map(drop)?,
        }
    }
    Ok(())
}

/// The consumer catches up, and then has every acknowledged transaction.
pub(crate) async fn last_checks(world: &World, node: &Arc<Gateway>) -> Result<(), Found> {
    let book = &world.books.outbox;
    while lock(&book.0).has_slot && !judge(consume(book, node, u64::MAX).await).await? {
        sleep(RETRY).await;
    }
    let state = lock(&book.0);
    match state.owed.difference(&state.got).next() {
        Some(number) => Err(Found::new("SIM45", format!("the slot never gave transaction {number}"))),
        None => Ok(()),
    }
}
