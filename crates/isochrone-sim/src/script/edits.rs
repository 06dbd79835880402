//! Statements that run at the leaseholder of their row (R46), and copies of their requests.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use isochrone_base::{NodeId, Timestamp, TxnId};
use isochrone_kv::{Error, KvStore, TxnOptions, Write};
use isochrone_shard::api::{self, LockMode, Mode, Piece, PieceRef};
use isochrone_shard::wire::Request::Commit1;
use isochrone_types::pushdown::Edit;
use tokio::sync::oneshot;

use super::calls::Action::{Duplicate, HoldAnswer, Pass};
use super::commits::{self, CHECKED, GATEWAY};
use super::concurrency::open_at;
use super::sessions::{Timetable, run};
use super::{Part, START_BALANCE, Stage, account_key, bytes, ledger_key};
use crate::{SETTLE_MAX, Tuning};

/// Inserts the ledger's row 1, unless it exists.
fn insert(stage: &Stage) -> Part<Result<(), Error>> {
    stage.spawn(GATEWAY, |node| async move {
        let mut txn = node.store.begin(TxnOptions::default());
        txn.write(ledger_key(1), Write::Edit(Edit::Insert(bytes(7)).encode().expect("it is small")))?;
        txn.commit().await.map(drop)
    })
}

fn answer(stage: &mut Stage, part: Part<Result<(), Error>>) -> Result<Result<(), Error>, String> {
    stage.until(SETTLE_MAX, "the edit is answered", |_| part.is_done())?;
    Ok(part.take().expect("it is done"))
}

/// An edit is declined. A copy of its request arrives when the row would let it commit (S20).
pub fn copy_of_a_declined_edit(seed: u64) -> Result<(), String> {
    let mut stage = commits::open(seed, Tuning::USUAL)?;
    stage.timed(commits::OTHER, TxnOptions::default(), ledger_key(1), Some(1))?;
    stage.intercept_calls(|_, _, request| if matches!(request, Commit1(_)) { Duplicate } else { Pass });
    let edit = insert(&stage);
    let Err(Error::Serialization(_)) = answer(&mut stage, edit)? else {
        return Err("SIM0: an edit has inserted a row that exists".into());
    };
    let deleted = stage.play(commits::OTHER, "the row is deleted", |node| async move {
        let mut txn = node.store.begin(TxnOptions::default());
        txn.put(ledger_key(1), None)?;
        txn.commit().await
    })?;
    deleted.map_err(|e| e.to_string())?;
    stage.release_calls();
    stage.wait(CHECKED)?;
    match stage.timed(GATEWAY, TxnOptions::default(), ledger_key(1), None)?.1 {
        None => Ok(()),
        Some(_) => Err("T3: an edit that was reported as aborted has committed".into()),
    }
}

/// The answer to an edit is lost. Its next copy meets the row that the first has inserted, and must still
/// report the commit.
pub fn edit_without_an_answer(seed: u64) -> Result<(), String> {
    let mut stage = commits::open(seed, Tuning::USUAL)?;
    stage.intercept_calls(|_, _, request| if matches!(request, Commit1(_)) { HoldAnswer } else { Pass });
    let edit = insert(&stage);
    stage.until_held_from(commits::OTHER)?;
    // Its stream ends, so the gateway asks again.
    stage.cut_off(GATEWAY, true);
    stage.wait(Duration::from_millis(300))?;
    stage.release_calls();
    stage.cut_off(GATEWAY, false);
    answer(&mut stage, edit)?.map_err(|e| format!("T3: an edit that has committed is reported as: {e}"))
}

/// At cluster version 3, the task of an edit gets no processor time while its shard is transferred.
pub fn edit_across_a_transfer(seed: u64) -> Result<(), String> {
    let (mut stage, [old, new]) = (open_at(3, seed, &[])?, [NodeId(1), NodeId(2)]);
    stage.place(&[(account_key(4), old)])?;
    let (resume, resumed) = oneshot::channel::<()>();
    let edit = stage.spawn(old, |node| async move {
        let piece = Piece {
            txn: TxnId(1),
            piece: 0,
            pieces: vec![PieceRef { piece: 0, key: account_key(4) }],
            anchor: 0,
            candidate: node.clock.now(),
            mode: Mode::Edit,
            deadline: node.clock.now().plus_micros(10_000_000),
            max_ts: Timestamp::MAX,
            writes: vec![api::Write { key: account_key(4), value: None, seen: None }],
            validate: Vec::new(),
            validated_elsewhere: false,
        };
        let apply = |_: Option<&[u8]>| Some(Some(bytes(START_BALANCE)));
        let mut edit = pin!(node.local.commit_edit(piece, LockMode::Write, apply));
        if poll_fn(|cx| Poll::Ready(edit.as_mut().poll(cx).is_pending())).await {
            let _dropped = resumed.await;
            let _either_way = edit.await;
        }
    });
    stage.until(SETTLE_MAX, "the edit locks its row", |stage| {
        stage.node(old).is_some_and(|node| node.local.locks().holds(TxnId(1), &account_key(4)))
    })?;
    stage.place(&[(account_key(4), new)])?;
    drop(resume);
    stage.until(SETTLE_MAX, "the edit ends", |_| edit.is_done())?;
    let (_, writer) = stage.hold_account(new, 4);
    stage.wait(Duration::from_secs(3))?;
    if !writer.is_done() {
        return Err("SIM70: the row of an edit has stayed locked at the new leader".into());
    }
    stage.succeeds("the next writer", writer)
}

/// Statements at a gateway that leads nothing give what they give anywhere else.
pub fn statements_at_another_node(seed: u64) -> Result<(), String> {
    let statements: Timetable = &[
        (
            0,
            "CREATE TABLE t (id int4 PRIMARY KEY, n int2 NOT NULL CHECK (n < 100), m numeric(5, 2), s text)",
            "0",
        ),
        (0, "ALTER TABLE t ADD added int4 DEFAULT 5", "0"),
        (0, "INSERT INTO t VALUES (1, 1, 1.5, 'a')", "0"),
        (0, "INSERT INTO t (id, n) VALUES (1, 2)", "23505"),
        (0, "UPDATE t SET n = n + 2, m = m * 1.005, s = 'b' WHERE id = 1", "0"),
        (0, "SELECT * FROM t WHERE n = 3 AND m::text = '1.51' AND s = 'b' AND added = 5", "1"),
        (0, "ALTER TABLE t ADD later int4 DEFAULT 6", "0"),
        (0, "UPDATE t SET later = later + added, added = later WHERE id = 1 AND s = 'b'", "0"),
        (0, "UPDATE t SET n = 50 WHERE id = 1 AND s = 'a'", "0"),
        (0, "UPDATE t SET n = n + 97 WHERE id = 1", "23514"),
        (0, "UPDATE t SET n = n - 40000 WHERE id = 1", "22003"),
        (0, "UPDATE t SET m = m + 999 WHERE id = 1", "22003"),
        (0, "UPDATE t SET n = NULL WHERE id = 1", "23502"),
        (0, "UPDATE t SET s = NULL, m = NULL WHERE id = 1", "0"),
        (0, "UPDATE t SET n = m WHERE id = 1", "23502"),
        (0, "UPDATE t SET s = 'c' WHERE id = 2", "0"),
        (0, "DELETE FROM t WHERE id = 1 AND n = 4", "0"),
        (0, "SELECT * FROM t WHERE (id, n, later, added) = (1, 3, 11, 6) AND s IS NULL AND m IS NULL", "1"),
        (0, "DELETE FROM t WHERE id = 1", "0"),
        (0, "SELECT * FROM t", "0"),
    ];
    let mut stage = Stage::open(seed, false, [0; 3])?;
    // The shard of the first accounts also holds the tables of SQL.
    stage.place(&[(account_key(0), NodeId(2))])?;
    run(&mut stage, "SIM70", &[statements])
}
