//! Clients at every isolation level change a counter or one of two large columns beside it. Every row that they
//! read has the texts that its digests name (SIM81).

use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_env::SplitMix64;
use isochrone_types::Error;

use super::sql::{Client, LEVELS, heard, insist};
use super::{Counts, Gateway, Heard, RETRY, goes_on, gone, over, pause};
use crate::time::sleep;
use crate::world::{Found, World};

const DOCUMENTS: u64 = 6;
/// A text is so many times a digest: small, large, or of several parts.
const REPEATS: [i64; 4] = [2, 300, 300, 2_100];

/// Each takes a document, a number for a new text, and its repeats.
const CHANGES: [&str; 7] = [
    "UPDATE documents SET hits = hits + 1 WHERE id = $1",
    "UPDATE documents SET hits = hits + 1 WHERE id = $1",
    "UPDATE documents SET hits = hits + 1 WHERE id >= $1",
    "UPDATE documents SET body_digest = md5(repeat(md5($2::text), $3::int)), body = repeat(md5($2::text), $3::int)
     WHERE id = $1",
    "UPDATE documents SET notes_digest = md5(body), notes = body WHERE id = $1",
    "INSERT INTO documents SELECT $1, 0, md5(text), text, md5(text), text
     FROM repeat(md5($2::text), $3::int) text ON CONFLICT (id) DO UPDATE SET hits = documents.hits + 1",
    "DELETE FROM documents WHERE id = $1 AND hits > 8",
];

/// Each reads only one of the large columns.
const AUDITS: [&str; 2] = [
    "SELECT id FROM documents WHERE md5(body) IS DISTINCT FROM body_digest",
    "SELECT id FROM documents WHERE md5(notes) IS DISTINCT FROM notes_digest",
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
    let create = "CREATE TABLE IF NOT EXISTS documents
        (id int8 PRIMARY KEY, hits int8, body_digest text, body text, notes_digest text, notes text)";
    insist(node, create, &[]).await
}

/// Changes documents and checks them until the node goes down or the load ends.
pub(crate) async fn client(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    let random = SplitMix64::split(world.options.seed, &format!("documents {}.{life}", node.id));
    let work = async {
        while goes_on(&world) {
            let outcome = match transact(&world, &node, &random).await {
                Ok(audited) => audited.map(|()| None)?,
                Err(error) => Some(heard(&error)?),
            };
            world.op();
            match outcome {
                None => world.books.documents.counts().committed += 1,
                Some(Heard::Aborted) => world.books.documents.counts().aborted += 1,
                Some(Heard::Unknown) => world.books.documents.counts().unknown += 1,
                Some(Heard::Down) => return gone().await,
            }
            // Large rows would otherwise take most of a run's time.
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

async fn transact(world: &World, node: &Gateway, random: &SplitMix64) -> Result<Result<(), Found>, Error> {
    let below = |count: usize| random.below(count as u64) as usize;
    let mut client = Client::connect(&node.database).await?;
    let changes = below(4);
    // A single change has a transaction to itself, so that the row's leaseholder may compute it.
    if changes > 0 {
        client.run(&format!("BEGIN ISOLATION LEVEL {}", LEVELS[below(LEVELS.len())]), &[]).await?;
    }
    for _ in 0..changes.max(1) {
        let params =
            [random.below(DOCUMENTS) as i64, random.below(1 << 32) as i64, REPEATS[below(REPEATS.len())]];
        client.run(CHANGES[below(CHANGES.len())], &params).await?;
        pause(world, random).await;
    }
    let audited = audit(world, &mut client, AUDITS[below(AUDITS.len())]).await?;
    if changes > 0 && audited.is_ok() {
        client.run("COMMIT", &[]).await?;
    }
    Ok(audited)
}

async fn audit(world: &World, client: &mut Client, sql: &str) -> Result<Result<(), Found>, Error> {
    let rows = client.run(sql, &[]).await?;
    world.books.documents.counts().audits += 1;
    Ok(rows
        .first()
        .map_or(Ok(()), |row| Err(Found::new("SIM81", format!("document {row:?} has another text")))))
}

/// SIM81, unless a read fails in a way that faults explain.
pub(crate) async fn check(world: &World, node: &Gateway) -> Result<(), Found> {
    for sql in AUDITS {
        match async { audit(world, &mut Client::connect(&node.database).await?, sql).await }.await {
            Ok(audited) => audited?,
            Err(error) if heard(&error)? == Heard::Down => return gone().await,
            Err(_) => {}
        }
    }
    Ok(())
}
