//! The first page of the console: what is wrong, the last hours, and where the shards are.

use std::time::Duration;

use isochrone_api::doctor::Problem;
use isochrone_base::sync::lock;
use isochrone_node::cluster::mesh::{Pace, Report};
use isochrone_placement::{Shard, Status, Survey, explain};

use super::html::{ROWS_MAX, escape, graph, table};
use super::matrix;
use crate::monitor::links::has_only_unstable_links;
use crate::monitor::{ClusterFacts, History, Monitor, POINT_EVERY, Point, problems};
use crate::units::{bytes, count, time};

const HOT_MAX: usize = 5;
/// Problems that are listed. The others are counted: a cut between two zones is one for each pair of nodes.
const PROBLEMS_MAX: usize = 10;

/// With facts of the cluster that are at most this old.
pub(super) async fn render(monitor: &Monitor, age_max: Duration) -> String {
    let cluster = monitor.cluster_facts(age_max).await;
    let node = monitor.node_facts();
    let verdict = verdict(&problems(&node, cluster.as_deref()));
    let graphs = graphs(&lock(&monitor.history));
    let Some(cluster) = cluster else { return verdict };
    let status = &cluster.status;
    let reports = node.live_reports(status);
    let links = matrix::render(status.members().collect(), &reports);
    [verdict, figures(&cluster), graphs, nodes(status, &reports), links, replicas(status), shards(status)]
        .concat()
}

fn verdict(problems: &[Problem]) -> String {
    let (class, title) = match problems.first() {
        None => ("well", "No problems were found.".into()),
        Some(worst) if worst.is_critical => ("critical", "Clients are affected.".into()),
        Some(_) => ("warning", format!("The cluster serves, with {}.", count(problems.len(), "warning"))),
    };
    let item = |p: &Problem| format!("<li>{} <em>{}</em>", escape(&p.what), escape(&p.remedy));
    let mut items = String::from_iter(problems.iter().take(PROBLEMS_MAX).map(item));
    if let more @ 1.. = problems.len().saturating_sub(PROBLEMS_MAX) {
        items += &format!("<li>And {more} more. <em>\"isochrone doctor\" lists them all.</em>");
    }
    format!("<section class='{class}'><h2>{title}</h2><ul>{items}</ul></section>")
}

fn figures(ClusterFacts { status, commit_rate, .. }: &ClusterFacts) -> String {
    let figures = [
        (status.members().filter(|id| status.is_up(*id)).count().to_string(), "nodes up"),
        ((status.survey.shards.len() + status.unavailable.len()).to_string(), "shards"),
        (status.unavailable.len().to_string(), "unavailable"),
        (status.survey.targets.len().to_string(), "moving"),
        (commit_rate.map_or("-".into(), |rate| rate.to_string()), "commits a second"),
    ];
    let note = match status.has_meta {
        true => "",
        false => "<p>The meta range does not answer. This page shows what this node knew last.</p>",
    };
    format!("<p>{}</p>{note}", figures.map(|(n, what)| format!("<span><b>{n}</b> {what}</span>")).join(" "))
}

fn graphs(history: &History) -> String {
    let series = |of: fn(&Point) -> f64| Vec::from_iter(history.iter().map(of));
    let (number, size) = (|n: f64| format!("{n:.0}"), |n: f64| bytes(n as u64));
    let latency = |us: f64| if us > 0.0 { time(Duration::from_micros(us as u64)) } else { "-".into() };
    let graphs = [
        graph("Statements a second", &series(|p| p.statements), f64::max, number),
        graph("99 % of them within", &series(|p| p.p99_us), f64::max, latency),
        graph("Commits a second", &series(|p| p.commits), f64::max, number),
        graph("Nodes that it hears", &series(|p| p.nodes_heard), f64::min, number),
        graph("Memory", &series(|p| p.memory_bytes), f64::max, size),
        graph("Free disk", &series(|p| p.free_bytes), f64::min, size),
    ];
    if history.is_empty() {
        return String::new();
    }
    let span = time(POINT_EVERY * history.len() as u32);
    format!("<h2>This node in the last {span}</h2><div class='graphs'>{}</div>", graphs.concat())
}

fn nodes(status: &Status, reports: &[Report]) -> String {
    let survey = &status.survey;
    let in_ms = |time: Duration| matrix::milliseconds(time) + " ms";
    let rows = survey.nodes.iter().map(|(id, node)| {
        let held = || survey.shards.iter().filter(|s| s.at.members.contains(*id));
        let silent = status.silent.get(id).filter(|_| status.members().any(|member| member == *id));
        let report = reports.iter().find(|report| report.node == *id);
        let vitals = report.map(|report| report.vitals);
        let pace = match vitals.unwrap_or_default().pace {
            Pace::Normal => "",
            Pace::Recovering => ", was slow lately",
            Pace::SlowDisk => ", slow disk",
            Pace::Delayed if report.is_some_and(has_only_unstable_links) => ", unstable links",
            Pace::Delayed => ", answers late",
        };
        [
            id.to_string(),
            silent.map_or(node.state().to_owned() + pace, |silent| format!("dead for {}", time(*silent))),
            node.locality.to_string(),
            held().filter(|s| s.at.leader == Some(*id)).count().to_string(),
            status.replicas_on(*id).to_string(),
            held().filter_map(|s| s.bytes).reduce(|a, b| a + b).map_or("-".into(), bytes),
            vitals.map_or("-".into(), |vitals| format!("{} %", vitals.processor_percent)),
            vitals.map_or("-".into(), |vitals| vitals.sync.map_or("idle".into(), in_ms)),
            vitals.map_or("-".into(), |vitals| in_ms(vitals.delay)),
        ]
    });
    let columns = &["node", "state", "locality", "leaders", "replicas", "size", "processor", "sync", "delay"];
    table("Nodes", columns, rows)
}

/// A row for each node, a column for each shard.
fn replicas(status: &Status) -> String {
    let Survey { nodes, shards, .. } = &status.survey;
    let waiting = status.unavailable.iter().flat_map(|keys| &keys.last_known).map(|at| (at, true));
    let mut shards = Vec::from_iter(waiting.chain(shards.iter().map(|s| (&s.at, false))).take(ROWS_MAX));
    shards.sort_by_key(|(at, _)| at.ranges.start());
    let width = (930 / shards.len().max(1)).min(40);
    let mut parts = vec![format!(
        "<h2>Replicas</h2>Shards in key order. Dark: the leader. Orange: being filled. Grey: on a dead node. \
         Red: without a leader.<svg viewBox='0 0 1000 {}'>",
        22 * nodes.len() + 2
    )];
    for (y, node) in (2..).step_by(22).zip(nodes.keys()) {
        parts.push(format!("<text y='{}'>node {node}</text>", y + 14));
        for (x, (at, is_unavailable)) in (70..).step_by(width).zip(&shards) {
            let class = match at.role_of(*node) {
                None => continue,
                Some(_) if !status.is_up(*node) => "dead",
                Some(_) if *is_unavailable => "unavailable",
                Some(role) => role,
            };
            parts.push(format!(
                "<rect class='{class}' x='{x}' y='{y}' width='{}' height='19'><title>shard {}</title></rect>",
                width - 1,
                at.shard
            ));
        }
    }
    parts.concat() + "</svg>"
}

fn shards(status: &Status) -> String {
    let survey = &status.survey;
    let unavailable = status.unavailable.iter().map(|keys| {
        let known = keys.last_known.as_ref().map(|at| (at.shard.to_string(), at.members.to_string()));
        let (shard, members) = known.unwrap_or_default();
        [shard, members, status.explain(keys)]
    });
    let leader = |s: &Shard| s.at.leader.map(|n| n.to_string()).unwrap_or_default();
    let hot =
        survey.hottest(HOT_MAX).into_iter().map(|s| [s.at.shard.to_string(), leader(s), s.load.to_string()]);
    let states: Vec<(&Shard, String)> = survey.shards.iter().zip(explain(survey)).collect();
    let row = |(s, state): &(&Shard, String)| {
        [
            s.at.shard.to_string(),
            leader(s),
            s.at.members.to_string(),
            s.applied.to_string(),
            s.bytes.map(bytes).unwrap_or_default(),
            state.clone(),
        ]
    };
    let columns = &["shard", "leader", "replicas", "log position", "size", "state"];
    [
        table("Unavailable shards", &["shard", "last known replicas", "state"], unavailable),
        table(
            "Moves",
            columns,
            states.iter().filter(|(s, _)| survey.targets.contains_key(&s.at.shard)).map(row),
        ),
        table("Hot shards", &["shard", "leader", "requests a second"], hot),
        table("Shards", columns, states.iter().map(row)),
    ]
    .concat()
}
