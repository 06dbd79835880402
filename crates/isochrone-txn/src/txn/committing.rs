//! The end of a transaction: its parts become W, V and the locks of a commit ([`crate::commit`]).

use std::future::ready;

use isochrone_base::keyspace::temporary_table_of;
use isochrone_base::{Key, KeyRange, Timestamp, bank};
use isochrone_kv::buffer::Buffered;
use isochrone_kv::key_map::KeyMap;
use isochrone_kv::{Error, Isolation, TxnOptions};
use isochrone_shard::api::{BoxFuture, Mode, ReadSpan, Write};

use super::{Txn, older};
use crate::commit::{Locks, Request, answer, candidate, commit_request, detached};
use crate::comparison::Comparison;
use crate::stage;

/// Commits a transaction. Goes on when the future is dropped.
pub(super) fn commit(mut txn: Box<Txn>) -> BoxFuture<'static, Result<Timestamp, Error>> {
    txn.fold_abandoned();
    if let Err(error) = txn.failure.check() {
        return Box::pin(ready(Err(error)));
    }
    let has_one_write = txn.writes.buffer.visible() == 1 && txn.writes.buffer.rows() == 1;
    if txn.writes.has_edit && !(has_one_write && txn.reads.is_empty() && txn.locks.is_empty()) {
        let error = Error::Serialization("an edit is not all that its transaction does".into());
        return Box::pin(ready(Err(error)));
    }
    if txn.reads.joins() > 0 {
        txn.cx.coordinator.metrics.widened.increment(txn.reads.joins());
    }
    if txn.writes.buffer.is_empty() && txn.writes.staged.is_none() && !txn.locks.any_granted() {
        return Box::pin(ready(Ok(txn.snapshot.ts()))); // R8
    }
    send(txn)
}

/// V by level (section 1). Rows in W are left out: `seen` in W is the stronger check (R11.5), and their
/// prepares keep everybody else away until c.
fn to_validate(txn: &Txn, written: &KeyMap<Buffered>, wrote: bool) -> Vec<ReadSpan> {
    let is_written = |k: &[u8]| written.contains_key(k);
    match txn.cx.options.isolation {
        Isolation::Serializable if wrote => txn.reads.all_but(is_written),
        _ => txn.reads.locked_but(is_written),
    }
}

/// X11: the rows that nothing else in W or V speaks for.
fn key_shared(txn: &mut Txn, written: &KeyMap<Buffered>) -> Vec<ReadSpan> {
    let rows = std::mem::take(&mut txn.locks.key_shared).into_iter().filter(|key| !written.contains_key(key));
    let span = |key: Key| Some(ReadSpan { seen: txn.reads.seen(&key)?, range: KeyRange::point(&key) });
    rows.filter_map(span).collect()
}

/// W.
fn writes(txn: &Txn, written: KeyMap<Buffered>) -> impl ExactSizeIterator<Item = Write> {
    let trusts_locks = bank::has("lock-trusted");
    let seen = move |key: &Key| match trusts_locks && txn.locks.contains(key) {
        true => None,
        false => txn.reads.seen(key),
    };
    written.into_entries().map(move |(key, write)| Write { seen: seen(&key), key, value: write.value })
}

/// Stages the writes of a large transaction; see [`isochrone_kv::KvTxn::stage`].
pub(super) async fn stage_if_large(txn: &mut Txn) -> Result<(), Error> {
    if txn.writes.has_temporary && txn.writes.is_large(&txn.cx) {
        Box::pin(txn.set_temporary_writes_aside()).await?;
    }
    if txn.writes.staged.is_some() || !txn.writes.is_large(&txn.cx) {
        return Ok(());
    }
    let (coordinator, wrote) = (txn.cx.coordinator.clone(), !txn.writes.buffer.is_empty());
    let (rows, bytes) = (
        txn.writes.buffer.rows() + txn.writes.spilled.rows,
        txn.writes.buffer.bytes() + txn.writes.spilled.bytes,
    );
    let (mut staged, validate);
    if txn.writes.spilled.is_empty() {
        let written = txn.writes.buffer.take();
        txn.locks.forget_lost(&mut txn.reads);
        validate = to_validate(txn, &written, wrote);
        staged = stage::stage(&coordinator, txn.cx.id, writes(txn, written).map(Some).map(Ok), rows, bytes)
            .await?;
    } else {
        txn.spill()?;
        let (spilled, none) = (std::mem::take(&mut txn.writes.spilled), txn.writes.buffer.take());
        // TR2.
        let permanent = |write: Option<Write>| write.filter(|write| temporary_table_of(&write.key).is_none());
        let writes = spilled.writes(&mut txn.reads)?.map(move |write| write.map(permanent));
        staged = stage::stage(&coordinator, txn.cx.id, writes, rows, bytes).await?;
        // The reads of writes that were rolled back have returned from the files.
        txn.locks.forget_lost(&mut txn.reads);
        validate = to_validate(txn, &none, wrote);
    }
    // Otherwise all was rolled back, and only its reads were left in the files.
    if wrote {
        staged.validate = txn.reads.in_steps(validate);
        (txn.writes.staged, txn.writes.staged_bytes) = (Some(staged), bytes);
    }
    Ok(())
}

/// Commits a transaction that has writes or locks.
fn send(mut txn: Box<Txn>) -> BoxFuture<'static, Result<Timestamp, Error>> {
    let coordinator = txn.cx.coordinator.clone();
    if txn.writes.staged.is_some() || txn.writes.is_large(&txn.cx) {
        return detached(&coordinator.clone(), async move {
            let result = match stage_if_large(&mut txn).await.map(|()| txn.writes.staged.take()) {
                Ok(Some(staged)) => commit_staged(&mut txn, staged).await,
                Ok(None) => return send(txn).await,
                Err(e) => Err(e),
            };
            answer(&coordinator, result, txn.cx.options.external.take(), &txn.cx.options.committed).await
        });
    }
    if let Err(error) = older::check_unstaged(txn.writes.buffer.bytes()) {
        return Box::pin(ready(Err(error)));
    }
    let written = txn.writes.buffer.take();
    let (validate, columns) = if txn.reads.has_columns() && !written.is_empty() {
        let is_written = |k: &[u8]| written.contains_key(k);
        let columns = Comparison::new(&coordinator, txn.reads.columns_but(is_written));
        (txn.reads.whole_but(is_written), Some(Box::new(columns)))
    } else {
        (to_validate(&txn, &written, !written.is_empty()), None)
    };
    let key_shared = key_shared(&mut txn, &written);
    let writes = writes(&txn, written).collect();
    let TxnOptions { isolation, interactive, is_repeatable, .. } = txn.cx.options;
    let request = Request {
        txn: txn.cx.id,
        writes,
        validate,
        above: txn.snapshot.ts(),
        max_ts: txn.cx.options.max_ts,
        external: txn.cx.options.external.clone(),
        committed: txn.cx.options.committed.clone(),
        locks: txn.locks.take().collect(),
        contended: txn.locks.contended.take(),
        special: txn.writes.has_edit.then_some(Mode::Edit),
        key_shared,
        validates_apart: txn.writes.validates_apart,
        columns,
        retried_at: (interactive || !is_repeatable || isolation == Isolation::ReadCommitted)
            .then_some(isolation)
            .filter(|_| !txn.writes.has_edit),
    };
    commit_request(coordinator, request)
}

async fn commit_staged(txn: &mut Txn, staged: stage::Staged) -> Result<Timestamp, Error> {
    let coordinator = txn.cx.coordinator.clone();
    let keys = txn.locks.take().collect();
    let locks = Locks { client: coordinator.client.clone(), txn: txn.cx.id, keys };
    let _writing = coordinator.begin_write().await;
    let candidate = candidate(&coordinator, txn.snapshot.ts(), txn.cx.options.external.is_some());
    let key_shared = std::mem::take(&mut txn.locks.key_shared);
    stage::conclude(staged, candidate, txn.cx.options.max_ts, key_shared, locks).await
}
