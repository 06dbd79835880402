//! An online rewrite is taken over or canceled while its owner switches (OR2, OR4).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_ddl::bulk::online::Record;
use isochrone_sql::session::Frontend;
use isochrone_types::{Error, SqlState};

use super::cleanup::{SWEEPER, WRITER, expect_indexes, frontend, on, open, sweep};
use super::{Part, SET_UP_MAX, Stage};
use crate::STEP;
use crate::time::sleep;
use crate::workload::sql::{Client, int};

const ROWS: i64 = 20;
/// Of the column `n` in those rows.
const SUM: i64 = ROWS * (ROWS + 1) / 2;
/// Its client inserts rows.
const INSERTER: NodeId = NodeId(3);

/// Begins to double the column `n` at [`WRITER`], and waits for the first attempt at that job.
fn begin_rewrite(stage: &mut Stage) -> Result<(Part<Result<(), Error>>, Record), String> {
    let db = frontend(stage, WRITER)?;
    let statement = stage.spawn(WRITER, |_| async move {
        let mut client = Client::connect(&db).await?;
        client.run("RESET lock_timeout", &[]).await?;
        client.run("ALTER TABLE t ALTER n TYPE int8 USING n * 2 CONCURRENTLY", &[]).await.map(drop)
    });
    let job = on(stage, SWEEPER, |db| async move {
        loop {
            if let Some(job) = Record::all(&**db.store()).await?.pop().filter(|job| job.attempts > 0) {
                return Ok(job);
            }
            sleep(STEP).await;
        }
    })?;
    Ok((statement, job))
}

fn number(stage: &mut Stage, query: String) -> Result<i64, String> {
    let rows = on(stage, SWEEPER, |db| async move { Client::connect(&db).await?.run(&query, &[]).await })?;
    int(&rows[0][0]).map_err(|found| found.what)
}

/// Nearly always has an insertion open. Gives the ids of those that were acknowledged.
async fn insert(db: Arc<Frontend>, is_over: Arc<AtomicBool>) -> Vec<String> {
    let (mut id, mut inserted) = (ROWS, Vec::new());
    while !is_over.load(Relaxed) {
        id += 1;
        let transaction = async {
            let mut client = Client::connect(&db).await?;
            client.run("BEGIN", &[]).await?;
            client.run("INSERT INTO t VALUES ($1, 0)", &[id]).await?;
            sleep(20 * STEP).await;
            client.run("COMMIT", &[]).await
        };
        match transaction.await {
            Ok(_) => inserted.push(id.to_string()),
            Err(_) => sleep(20 * STEP).await,
        }
    }
    inserted
}

/// The owner dies before its switch commits. Another node does the job once, and the first copy is removed.
pub fn takeover_beside_a_writer(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, ROWS as usize)?;
    let (db, is_over) = (frontend(&stage, INSERTER)?, Arc::new(AtomicBool::new(false)));
    let inserter = stage.spawn(INSERTER, |_| insert(db, is_over.clone()));
    begin_rewrite(&mut stage)?;
    stage.wait(Duration::from_millis(150))?;
    stage.kill(WRITER);
    let failure = on(&mut stage, SWEEPER, |db| async move {
        loop {
            let _tried_again = db.resume_rewrites().await;
            match Record::all(&**db.store()).await?.pop() {
                Some(job) if !job.runs() => return Ok(job.failure()),
                _ => sleep(100 * STEP).await,
            }
        }
    })?;
    is_over.store(true, Relaxed);
    stage.until(SET_UP_MAX, "the writer ends", |_| inserter.is_done())?;
    let ids = inserter.take().unwrap_or_default();
    let found = number(&mut stage, format!("SELECT count(*) FROM t WHERE id IN ({})", ids.join(", ")))?;
    if found != ids.len() as i64 {
        return Err(format!("OR2: a rewrite has kept {found} of {} inserted rows", ids.len()));
    }
    let sum = number(&mut stage, "SELECT sum(n)::int8 FROM t".into())?;
    if failure.is_some() || sum != 2 * SUM {
        return Err(format!(
            "OR4: a job that was taken over leaves the sum {sum}, and the error {failure:?}"
        ));
    }
    sweep(&mut stage)?;
    // The old rows are kept for reads of the past.
    expect_indexes(&mut stage, "SW2", 2)
}

/// A job is canceled from another node, and its owner reaches the switch before it has looked at the record.
pub fn cancel_before_the_switch(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, ROWS as usize)?;
    let (statement, job) = begin_rewrite(&mut stage)?;
    let ended = on(&mut stage, SWEEPER, |db| async move {
        job.abort(&**db.store(), &Error::new(SqlState::QUERY_CANCELED, "canceled")).await
    })?;
    if ended.failure().is_none() {
        return Err("the cancel has come too late".into());
    }
    stage.until(SET_UP_MAX, "the statement ends", |_| statement.is_done())?;
    match (statement.take(), number(&mut stage, "SELECT sum(n)::int8 FROM t".into())?) {
        (Some(Err(error)), SUM) if error.sqlstate == SqlState::QUERY_CANCELED => Ok(()),
        (answer, sum) => Err(format!("OR4: a canceled job answers {answer:?}, and leaves the sum {sum}")),
    }
}
