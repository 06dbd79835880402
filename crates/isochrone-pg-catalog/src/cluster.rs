//! The tables of the schema `isochrone`: nodes, shards, logs, sessions and transactions. Their rows have all columns, in order.

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_base::keyspace::table_of;
use isochrone_sched::SessionEntry;
use isochrone_types::Datum::{Bool, Int4, Int8, Null};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Interval};

use crate::{Rows, Source, keys};

/// Log records that `isochrone.wal` shows: the newest.
const WAL_ROWS_MAX: usize = 100_000;

/// The sessions of all nodes, with what they hold and what they wait for.
pub(crate) async fn sessions(s: &Source<'_>) -> Rows {
    let sessions = s.warn_of(isochrone_gateway::sessions::list(s.db).await);
    let now = s.db.now();
    let long = |d: Duration| span(i64::try_from(d.as_micros()).unwrap_or(i64::MAX));
    let row = |(node, e): (NodeId, SessionEntry)| {
        let wait = e.wait.map(|(wait, _)| wait.names());
        vec![
            Int4(node.0 as i32),
            Int4(e.pid),
            Datum::text(&e.user),
            Datum::text(&e.application),
            e.client.map_or(Null, |c| Datum::text(c.to_string())),
            Datum::text(e.state.name()),
            count(e.memory as u64),
            long(e.processor),
            wait.map_or(Null, |w| Datum::text(w.0)),
            wait.map_or(Null, |w| Datum::text(w.1)),
            e.wait.map_or(Null, |(_, waited)| long(waited)),
            e.transaction_started.map_or(Null, |began| span(now - began)),
            Datum::text(&*e.query),
            e.txn.map_or(Null, |txn| Datum::text(txn.to_string())),
        ]
    };
    Ok(sessions.into_iter().map(row).collect())
}

pub(crate) fn count(v: u64) -> Datum {
    Int8(i64::try_from(v).unwrap_or(i64::MAX))
}

pub(crate) async fn wal(s: &Source<'_>) -> Rows {
    let rows = s.context.store.wal(WAL_ROWS_MAX).await.map_err(kv_error)?;
    Ok(rows
        .into_iter()
        .map(|r| {
            vec![
                Int4(r.node.0 as i32),
                count(r.shard.0),
                count(r.log_index),
                count(r.term),
                Datum::text(r.file),
                count(r.offset),
                Datum::text(r.kind),
                r.txn.map_or(Null, |x| Datum::text(x.to_string())),
                r.commit_ts.map_or(Null, |x| Datum::text(x.to_string())),
                Int4(r.keys as i32),
                count(r.bytes),
            ]
        })
        .collect())
}

pub(crate) async fn shards(s: &Source<'_>) -> Rows {
    // One row for each shard, from its first key to its last.
    let (mut shards, mut places) = (Vec::<isochrone_kv::ShardInfo>::new(), std::collections::BTreeMap::new());
    for part in s.context.store.shards(isochrone_base::KeyRange::all()).await.map_err(kv_error)? {
        let place = *places.entry(part.shard).or_insert(shards.len());
        match shards.get_mut(place) {
            Some(shard) => {
                shard.range.end = part.range.end;
                shard.bytes = shard.bytes.zip(part.bytes).map(|(before, more)| before + more);
            }
            None => shards.push(part),
        }
    }
    let show = |key: &[u8]| keys::show(key, &s.names.snapshot, s.context.eval.settings);
    let mut out = Vec::with_capacity(shards.len());
    for x in shards {
        // Tables share shards: named is the one the shard begins in, if a table does.
        let table = table_of(&x.range.start)
            .and_then(|id| s.names.snapshot.table_by_key_id(id))
            .map_or(Null, |e| Datum::text(&e.table.name));
        let replicas: Vec<String> = x.replicas.iter().map(|n| n.to_string()).collect();
        out.push(vec![
            count(x.shard.0),
            table,
            Datum::text(show(&x.range.start)),
            if x.range.end.is_empty() { Datum::text("/max") } else { Datum::text(show(&x.range.end)) },
            x.leader.map_or(Null, |n| Int4(n.0 as i32)),
            Datum::text(format!("{{{}}}", replicas.join(","))),
            count(x.first_index),
            count(x.last_index),
            x.bytes.map_or(Null, count),
        ]);
    }
    Ok(out)
}

pub(crate) fn span(micros: i64) -> Datum {
    Datum::Interval(Interval { months: 0, days: 0, micros })
}

pub(crate) async fn replicas(s: &Source<'_>) -> Rows {
    let rows = s.context.store.replicas().await.map_err(kv_error)?;
    let row = |r: isochrone_kv::ReplicaInfo| {
        let (shard, node) = (count(r.shard.0), Int4(r.node.0 as i32));
        vec![shard, node, Datum::text(r.role), count(r.applied), count(r.lag), count(r.last_index)]
    };
    Ok(rows.into_iter().map(row).collect())
}

pub(crate) async fn nodes(s: &Source<'_>) -> Rows {
    let rows = s.context.store.nodes().await.map_err(kv_error)?;
    let status = match s.context.store.placement() {
        Some(placement) => Some(placement.status().await),
        None => None,
    };
    let row = |n: isochrone_kv::NodeInfo| {
        let seen = status.as_ref().and_then(|status| status.survey.nodes.get(&n.node));
        let replicas = match &status {
            // The node does not answer, so it has not counted them itself.
            Some(status) if n.uptime.is_none() => status.replicas_on(n.node) as i32,
            _ => n.replicas as i32,
        };
        vec![
            Int4(n.node.0 as i32),
            Datum::text(n.address),
            Datum::text(n.sql_address),
            Bool(n.live),
            count(n.epoch),
            n.expires.map_or(Null, Datum::from),
            Int4(n.leaders as i32),
            Int4(replicas),
            Bool(n.draining),
            n.uptime.map_or(Null, |d| span(i64::try_from(d.as_micros()).unwrap_or(i64::MAX))),
            seen.map_or(Null, |n| Datum::text(n.locality.to_string())),
            seen.map_or(Null, |n| Datum::text(n.state())),
        ]
    };
    Ok(rows.into_iter().map(row).collect())
}

pub(crate) async fn clocks(s: &Source<'_>) -> Rows {
    let rows = s.context.store.clocks().await.map_err(kv_error)?;
    let us = |n: u64| span(i64::try_from(n).unwrap_or(i64::MAX));
    let row = |c: isochrone_kv::ClockInfo| {
        vec![
            Int4(c.node.0 as i32),
            Datum::text(c.source),
            us(c.error_us),
            c.peer.map_or(Null, |n| Int4(n.0 as i32)),
            c.offset_us.map_or(Null, span),
            c.offset_error_us.map_or(Null, us),
            Bool(c.in_service),
            c.reason.map_or(Null, Datum::text),
        ]
    };
    Ok(rows.into_iter().map(row).collect())
}

/// Those of the whole cluster, as far as its nodes answer.
pub(crate) async fn transactions(s: &Source<'_>) -> Rows {
    let rows = s.context.store.transactions().await.map_err(kv_error)?;
    let now = s.context.store.now();
    Ok(rows
        .into_iter()
        .map(|x| {
            let age = |since: isochrone_base::Timestamp| now.micros().saturating_sub(since.micros()) as i64;
            vec![
                Datum::text(x.txn.to_string()),
                Datum::text(x.state),
                Int4(x.pieces as i32),
                x.anchor.map_or(Null, |a| count(a.0)),
                x.started.map_or(Null, Datum::from),
                x.started.map_or(Null, |ts| span(age(ts))),
            ]
        })
        .collect::<Vec<_>>())
}
