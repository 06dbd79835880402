//! The overview's picture and tables of shards.

use std::collections::BTreeMap;

use isochrone_base::{Key, KeyRange, keyspace};
use isochrone_catalog::CatalogSnapshot;
use isochrone_placement::{Descriptor, Reason, Shard, Status, Survey, explain};

use super::html::{escape, part};
use super::table::{LISTED, ROWS_MAX, Row, names, table};
use super::view::View;
use crate::server::DATABASE;
use crate::units::bytes;

const HOT_MAX: usize = 5;

/// The names of what keys can belong to, by the first key and with the end.
pub(super) struct Contents(BTreeMap<Key, (Key, String)>);

impl Contents {
    /// A name is qualified unless it is in the first database and the schema `public`. `only` leaves out the
    /// tables of all databases but that one.
    pub fn of(catalog: Option<&CatalogSnapshot>, only: Option<&str>) -> Contents {
        let mut ranges = vec![(KeyRange::new(Key::new(), keyspace::first_user_key()), "(system)".to_owned())];
        let databases =
            BTreeMap::from_iter(catalog.iter().flat_map(|c| c.databases()).map(|(n, oid)| (oid, n)));
        for database in catalog.iter().flat_map(|catalog| catalog.everywhere()) {
            let database_name = databases.get(&database.database).map_or(DATABASE, |name| name);
            if only.is_some_and(|only| only != database_name) {
                continue;
            }
            for table in database.tables().filter(|t| t.plain_view().is_none() && !t.is_partitioned()) {
                let name = match (database_name, &*table.schema) {
                    (DATABASE, "public") => table.name.clone(),
                    (DATABASE, schema) => format!("{schema}.{}", table.name),
                    (database, schema) => format!("{database}.{schema}.{}", table.name),
                };
                ranges.push((keyspace::table_range(table.table_id), name.replace('\n', " ")));
            }
        }
        Contents(ranges.into_iter().map(|(range, name)| (range.start, (range.end, name))).collect())
    }

    /// Those of each shard, by its id as text.
    pub fn by_shard(&self, status: &Status) -> BTreeMap<String, String> {
        let leaderless = status.unavailable.iter().flat_map(|keys| &keys.last_known);
        let shards = status.survey.shards.iter().map(|shard| &shard.at).chain(leaderless);
        shards.map(|at| (at.shard.to_string(), self.of_shard(at))).collect()
    }

    /// What has keys in the shard, one name on each line.
    fn of_shard(&self, shard: &Descriptor) -> String {
        let mut names = Vec::new();
        for range in &shard.ranges {
            let first =
                self.0.range(..range.start.clone()).next_back().filter(|(_, (end, _))| range.start < *end);
            let later = self.0.range(range.start.clone()..).take_while(|(start, _)| range.contains(start));
            names.extend(first.into_iter().chain(later).map(|(_, (_, name))| &**name));
        }
        names.dedup();
        // Before the first write to etcd's keys, a shard is split at their prefix.
        names.extend(shard.ranges.has_start(&keyspace::ETCD).then_some("(etcd)"));
        names.join("\n")
    }
}

/// A row for each node, a column for each shard.
pub(super) fn replicas(status: &Status, contents: &Contents) -> String {
    let Survey { nodes, shards, .. } = &status.survey;
    let waiting = status.unavailable.iter().flat_map(|keys| &keys.last_known).map(|at| (at, true));
    let all = waiting.chain(shards.iter().map(|s| (&s.at, false)));
    let note = match all.clone().count() {
        ..=ROWS_MAX => String::new(),
        many => format!("{ROWS_MAX} of {many} shards are shown"),
    };
    let label = |at| escape(&names(&contents.of_shard(at), &[]));
    let mut shards = Vec::from_iter(all.take(ROWS_MAX).map(|(at, is_waiting)| (at, is_waiting, label(at))));
    shards.sort_by_key(|(at, ..)| at.ranges.start());
    let width = (1_090 / shards.len().max(1)).min(40);
    let mut picture = format!(
        "<h2>Replicas <small>{note}</small></h2>Shards in key order. Blue: the leader. Faint: a follower. Orange: without a vote. \
         Outlined: on a dead node. Red: without a leader.<svg viewBox='0 0 1200 {}'>",
        22 * status.members().count() + 4
    );
    for (y, node) in (3..).step_by(22).zip(nodes.keys().filter(|id| status.members().any(|m| m == **id))) {
        picture += &match status.is_up(*node) {
            true => format!("<text y='{}'>node {node}</text>", y + 14),
            false => format!("<text class='dead' y='{}'>node {node}, dead</text>", y + 14),
        };
        for (x, (at, is_unavailable, label)) in (105..).step_by(width).zip(&shards) {
            let class = match at.role_of(*node) {
                None => continue,
                Some(_) if !status.is_up(*node) => "dead",
                Some(_) if *is_unavailable => "unavailable",
                Some(role) => role,
            };
            picture += &format!(
                "<rect class='{class}' x='{x}' y='{y}' width='{}' height='19'><title>shard {} {label}</title></rect>",
                width - 2,
                at.shard
            );
        }
    }
    part("replicas", &(picture + "</svg>"))
}

pub(super) fn tables(view: &View, status: &Status, contents: &Contents) -> String {
    let survey = &status.survey;
    let unavailable = status.unavailable.iter().map(|keys| {
        let known = keys.last_known.as_ref();
        let known = known.map(|at| (at.shard.to_string(), contents.of_shard(at), at.members.to_string()));
        let (shard, held, members) = known.unwrap_or_default();
        Row { class: "dead", ..[shard, held, members, status.explain(keys)].into() }
    });
    let leader = |s: &Shard| s.at.leader.map(|n| n.to_string()).unwrap_or_default();
    let hot = survey.hottest(HOT_MAX).into_iter();
    let hot = hot.map(|s| [s.at.shard.to_string(), contents.of_shard(&s.at), leader(s), s.load.to_string()]);
    let mut states: Vec<(&Shard, String)> = survey.shards.iter().zip(explain(survey)).collect();
    if status.members().count() == 1 {
        let too_few = states.iter_mut().filter(|(_, state)| state.ends_with(Reason::TooFew.words()));
        too_few.for_each(|(_, state)| *state = "on the only node".into());
    }
    let row = |(s, state): &(&Shard, String)| {
        [
            s.at.shard.to_string(),
            contents.of_shard(&s.at),
            leader(s),
            s.at.members.to_string(),
            s.applied.to_string(),
            s.bytes.map(bytes).unwrap_or_default(),
            s.load.to_string(),
            state.clone(),
        ]
    };
    let columns =
        &["shard", LISTED, "leader", "replicas", "log position", "size", "requests a second", "state"];
    let moving = states.iter().filter(|(s, _)| survey.targets.contains_key(&s.at.shard));
    [
        table(view, "Unavailable shards", &["shard", LISTED, "last known replicas", "state"], unavailable),
        table(view, "Moves", columns, moving.map(row)),
        table(view, "Hot shards", &["shard", LISTED, "leader", "requests a second"], hot),
        table(view, "Shards", columns, states.iter().map(row)),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use isochrone_base::{Members, ShardId};

    use super::*;

    #[test]
    fn etcd_is_listed_only_once_it_has_a_shard() {
        let contents_from = |start: Key| {
            Contents::of(None, None).of_shard(&Descriptor {
                shard: ShardId(2),
                ranges: KeyRange::from_key(start.clone()).into(),
                founding_key: start,
                epoch: 1,
                members: Members::default(),
                leader: None,
                term: 1,
            })
        };
        assert_eq!(contents_from(keyspace::first_user_key()), "");
        assert_eq!(contents_from(keyspace::ETCD.to_vec()), "(etcd)");
    }
}
