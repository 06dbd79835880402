//! The first page of the console: what is wrong, the graphs, and where the shards are.

use std::sync::Arc;
use std::time::Duration;

use isochrone_api::doctor::Problem;
use isochrone_base::sync::lock;
use isochrone_node::blocking;
use isochrone_node::cluster::mesh::{Pace, Report};
use isochrone_placement::{Intent, Status};

use super::html::{escape, part};
use super::period::Period;
use super::shards::{self, Contents};
use super::table::{Row, table};
use super::view::View;
use super::{graphs, matrix};
use crate::monitor::links::has_only_unstable_links;
use crate::monitor::{ClusterFacts, Monitor, NodeFacts, now_s, problems};
use crate::units::{bytes, count, time};

/// Problems that are listed. The others are counted: a cut between two zones is one for each pair of nodes.
const PROBLEMS_MAX: usize = 10;

/// With facts of the cluster that are at most this old. It fails only if the view names no period.
pub(super) async fn render(
    monitor: &Arc<Monitor>,
    view: &Arc<View>,
    age_max: Duration,
) -> Result<String, String> {
    let (cluster, monitor, view) = (monitor.cluster_facts(age_max).await, monitor.clone(), view.clone());
    // A large cluster takes milliseconds to draw, and this thread also renews leases.
    blocking(move || draw(&monitor, &view, cluster.as_deref())).await?
}

fn draw(monitor: &Monitor, view: &View, cluster: Option<&ClusterFacts>) -> Result<String, String> {
    let facts = monitor.node_facts();
    let verdict = verdict(&problems(&facts, cluster));
    let Some((cluster, node)) = cluster.zip(monitor.readiness.node()) else { return Ok(verdict) };
    let (period, status) = (Period::of(view, now_s(node))?, &cluster.status);
    let reports = facts.live_reports(status);
    let catalog = monitor.database().map(|database| database.catalog().current());
    let contents = Contents::of(catalog.as_deref(), None);
    let (nodes, tables) = (nodes(view, status, &facts, &reports), shards::tables(view, status, &contents));
    if view.get("search").is_some() {
        return Ok([verdict, figures(cluster), nodes, tables].concat());
    }
    let graphs = graphs::render(view, &period, &lock(&node.cluster.history));
    let replicas = shards::replicas(status, &contents);
    let links = part("links", &matrix::render(status.members().collect(), &reports));
    Ok([verdict, figures(cluster), graphs, nodes, replicas, links, tables].concat())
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
    let (up, dead): (Vec<_>, Vec<_>) = status.members().partition(|id| status.is_up(*id));
    let fault = |count: usize, what| (count.to_string(), what, count > 0);
    let figures = [
        (up.len().to_string(), if up.len() == 1 { "node up" } else { "nodes up" }, false),
        fault(dead.len(), "dead"),
        ((status.survey.shards.len() + status.unavailable.len()).to_string(), "shards", false),
        fault(status.unavailable.len(), "unavailable"),
        (status.survey.targets.len().to_string(), "moving", false),
        (commit_rate.map_or("-".into(), |rate| rate.to_string()), "commits a second", false),
    ];
    let figures = figures.map(|(n, what, is_bad)| {
        format!("<span{}><b>{n}</b> {what}</span>", if is_bad { " class='bad'" } else { "" })
    });
    let note = match status.has_meta {
        true => "",
        false => {
            "<p>The shard with the cluster's metadata does not answer. This page shows what this node knew last.</p>"
        }
    };
    format!("<p class='figures'>{}</p>{note}", figures.join(" "))
}

fn nodes(view: &View, status: &Status, own: &NodeFacts, reports: &[Report]) -> String {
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
        let state = if own.id == Some(*id) && own.refusal.is_some() { "not serving" } else { node.state() };
        let class = match silent {
            Some(_) => "dead",
            None if node.intent == Some(Intent::Removed) => "removed",
            None if pace.is_empty() && state == "live" => "",
            None => "impaired",
        };
        let cells = [
            id.to_string(),
            silent.map_or(state.to_owned() + pace, |silent| format!("dead for {}", time(*silent))),
            node.locality.to_string(),
            held().filter(|s| s.at.leader == Some(*id)).count().to_string(),
            status.replicas_on(*id).to_string(),
            held().filter_map(|s| s.bytes).reduce(|a, b| a + b).map_or("-".into(), bytes),
            vitals.map_or("-".into(), |vitals| format!("{} %", vitals.processor_percent)),
            vitals.map_or("-".into(), |vitals| vitals.sync.map_or("idle".into(), in_ms)),
            vitals.map_or("-".into(), |vitals| in_ms(vitals.delay)),
        ];
        Row { class, ..cells.into() }
    });
    let columns = &["node", "state", "locality", "leaders", "replicas", "size", "processor", "sync", "delay"];
    table(view, "Nodes", columns, rows)
}
