//! The tables of the schema `isochrone` about placement and healing.

use isochrone_base::{NodeId, keyspace};
use isochrone_gateway::dropped::Dropped;
use isochrone_gateway::residency::Whereabouts;
use isochrone_placement::{Descriptor, Intent, Shard, Survey, explain};
use isochrone_types::Datum::{Bool, Float8, Int4, Null};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::cluster::count;
use crate::{Rows, Source, keys};

/// Rows of `isochrone.hot_shards`.
const HOT_MAX: usize = 100;

/// `None` in a store without nodes.
pub(crate) async fn survey(s: &Source<'_>) -> Result<Option<Survey>, Error> {
    let Some(placement) = s.context.store.placement() else { return Ok(None) };
    placement.survey().await.map(Some).map_err(kv_error)
}

fn list(nodes: &[NodeId]) -> String {
    format!("{{{}}}", nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(","))
}

fn table_and_key(s: &Source, key: &[u8]) -> [Datum; 2] {
    let table = keyspace::table_of(key).and_then(|id| s.names.snapshot.table_by_key_id(id));
    [
        table.map_or(Null, |e| Datum::text(&e.table.name)),
        Datum::text(keys::show(key, &s.names.snapshot, s.context.eval.settings)),
    ]
}

/// Shard, table, start key, leader, bytes, requests a second.
fn head(s: &Source, shard: &Shard) -> Vec<Datum> {
    let [table, start] = table_and_key(s, shard.at.ranges.start());
    vec![
        count(shard.at.shard.0),
        table,
        start,
        shard.at.leader.map_or(Null, |n| Int4(n.0 as i32)),
        shard.bytes.map_or(Null, count),
        count(shard.load),
    ]
}

/// A shard without a leader has the voters that this node heard of last.
pub(crate) async fn placement(s: &Source<'_>) -> Rows {
    let Some(placement) = s.context.store.placement() else { return Ok(Vec::new()) };
    let status = placement.status().await;
    let survey = &status.survey;
    let wanted = |start: &[u8]| {
        let zone = survey.policy.zone(start);
        Int4((zone.replicas + zone.non_voters()) as i32)
    };
    let non_voters = |at: &Descriptor| Datum::text(list(&at.members.learners));
    let voters = |at: &Descriptor| Datum::text(list(&at.members.voters));
    let mut rows = Vec::new();
    for (shard, state) in survey.shards.iter().zip(explain(survey)) {
        let start = shard.at.ranges.start();
        let tail = [voters(&shard.at), wanted(start), Bool(!shard.boundaries.is_empty()), Datum::text(state)];
        rows.push((
            start,
            Vec::from_iter(head(s, shard).into_iter().chain(tail).chain([non_voters(&shard.at)])),
        ));
    }
    for keys in &status.unavailable {
        let (start, known) = (&keys.range.start[..], keys.last_known.as_ref());
        let mut row = vec![known.map_or(Null, |at| count(at.shard.0))];
        row.extend(table_and_key(s, start));
        row.extend([Null, Null, Null, known.map_or(Null, voters), wanted(start), Null]);
        row.extend([Datum::text(status.explain(keys)), known.map_or(Null, non_voters)]);
        rows.push((start, row));
    }
    rows.sort_by_key(|(start, _)| *start);
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// A range with several tables has a row for each. One without any holds storage that is dropped or not yet
/// committed, journals or large objects.
pub(crate) async fn misplaced(s: &Source<'_>) -> Rows {
    let (Some(survey), mut rows) = (survey(s).await?, Vec::new()) else { return Ok(Vec::new()) };
    let (root, databases) = (s.db.catalog().current(), s.names.databases());
    for found in survey.misplaced() {
        let objects = Whereabouts::of(&root, &found.range);
        let unnamed = objects.is_empty().then_some(None);
        for object in objects.into_iter().map(Some).chain(unnamed) {
            let Whereabouts { database, table, index, partition } = object.clone().unwrap_or_default();
            let name = databases.iter().find(|(_, oid)| *oid == database).map(|(name, _)| &**name);
            let start = keys::show(&found.range.start, &root.of(database), s.context.eval.settings);
            let texts = [name, object.is_some().then_some(&*table), index.as_deref(), partition.as_deref()];
            let mut row = vec![count(found.shard.0)];
            row.extend(texts.map(Datum::from));
            let rest =
                [start, found.residency.to_string(), list(&found.nodes), found.obstacle.words().into()];
            row.extend(rest.map(Datum::from));
            rows.push(row);
        }
    }
    Ok(rows)
}

pub(crate) async fn hot_shards(s: &Source<'_>) -> Rows {
    Ok(survey(s)
        .await?
        .iter()
        .flat_map(|survey| survey.hottest(HOT_MAX))
        .map(|shard| head(s, shard))
        .collect())
}

/// What is under way.
pub(crate) async fn jobs(s: &Source<'_>) -> Rows {
    let mut rows = crate::replication::jobs(s).await?;
    let Some(survey) = survey(s).await? else { return Ok(rows) };
    let mut job = |kind: &str, of: u64, what: String, fraction: Datum, started: Datum| {
        rows.push(vec![
            Datum::text(format!("{kind}-{of}")),
            Datum::text(kind),
            Datum::text(what),
            Datum::text("running"),
            fraction,
            started,
            Null,
            Null,
        ]);
    };
    for Shard { at, merging, .. } in &survey.shards {
        if let Some(target) = survey.targets.get(&at.shard) {
            let steps =
                [target.voters.iter().all(|n| at.members.contains(*n)), at.members.voters == target.voters];
            let fraction = steps.iter().filter(|done| **done).count() as f64 / 3.0;
            job(
                "move",
                at.shard.0,
                format!("shard {} to {}: {}", at.shard, list(&target.voters), target.reason.words()),
                Float8(fraction),
                target.since.into(),
            );
        }
        if *merging {
            job("merge", at.shard.0, format!("shard {} with another", at.shard), Null, Null);
        }
    }
    for (id, node) in &survey.nodes {
        let (kind, left) = match (node.intent, survey.held_by(*id).count()) {
            (Some(Intent::Decommissioning), left) => ("decommission", left),
            (Some(Intent::ReplacedBy(_)), left @ 1..) => ("replace", left),
            _ => continue,
        };
        job(kind, id.0.into(), format!("node {id}: {left} replicas left"), Null, Null);
    }
    Ok(rows)
}

/// Reads all data of the cluster.
pub(crate) async fn checksums(s: &Source<'_>) -> Rows {
    let Some(placement) = s.context.store.placement() else { return Ok(Vec::new()) };
    let compared = placement.compare_replicas().await.map_err(kv_error)?.into_iter();
    let sum = |sum: u64| Datum::text(format!("{sum:016x}"));
    Ok(compared
        .map(|c| {
            vec![
                count(c.shard.0),
                Int4(c.node.0 as i32),
                c.checksum.map_or(Null, sum),
                c.agrees.map_or(Null, Bool),
            ]
        })
        .collect())
}

pub(crate) async fn dropped_tables(s: &Source<'_>) -> Rows {
    let (db, databases) = (s.db, s.names.databases());
    let Some(placement) = db.store().placement() else { return Ok(Vec::new()) };
    let settings = placement.settings().await.map_err(kv_error)?;
    let row = |table: Dropped| {
        let database = databases.iter().find(|(_, oid)| *oid == table.database).map(|(name, _)| &**name);
        let (as_of, expiry) = (table.at.prev().to_string(), table.expiry(&db.cleanup, &settings));
        vec![
            database.into(),
            table.schema.into(),
            table.name.into(),
            table.at.into(),
            as_of.into(),
            expiry.into(),
        ]
    };
    Ok(Dropped::all(&**db.store()).await?.into_iter().map(row).collect())
}
