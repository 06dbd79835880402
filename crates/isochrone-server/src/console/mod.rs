//! The live page: `/` is rendered here, and `/events` sends it anew once a second. It shows no keys and no values.
//!
//! All viewers share one survey a second. Without a viewer there is none.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{Html, IntoResponse};
use axum::routing::get;
use isochrone_base::NodeId;
use isochrone_placement::{Health, Shard, Survey, explain};

use crate::readiness::Readiness;

const REFRESH: Duration = Duration::from_secs(1);
/// Longest wait for a survey.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Shards in the picture, and rows in a table.
const SHOWN_MAX: usize = 200;
const HOT_MAX: usize = 5;
/// Points of the chart.
const RATES_MAX: usize = 120;

#[derive(Default)]
struct Shown {
    html: String,
    /// By the monotonic clock.
    at_ns: u64,
    commits: BTreeMap<NodeId, u64>,
    /// Commits a second, oldest first.
    rates: VecDeque<u64>,
}

struct Console {
    readiness: Arc<Readiness>,
    shown: tokio::sync::Mutex<Shown>,
}

pub(crate) fn routes(readiness: Arc<Readiness>) -> Router {
    let console = Arc::new(Console { readiness, shown: Default::default() });
    Router::new().route("/", get(page)).route("/events", get(events)).with_state(console)
}

async fn page(State(console): State<Arc<Console>>) -> Html<String> {
    Html(include_str!("console.html").replace("{cluster}", &console.now().await))
}

async fn events(State(console): State<Arc<Console>>) -> impl IntoResponse {
    let events = futures_util::stream::unfold(console, |console| async {
        tokio::time::sleep(REFRESH).await;
        Some((Ok::<_, Infallible>(format!("data: {}\n\n", console.now().await)), console))
    });
    (
        [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")],
        Body::from_stream(events),
    )
}

impl Console {
    /// One line of HTML.
    async fn now(&self) -> String {
        let Some(node) = self.readiness.node() else { return escape(&self.readiness.refusal().to_string()) };
        let shown = &mut *self.shown.lock().await;
        if shown.html.is_empty() || node.clock.monotonic_ns() >= shown.at_ns + REFRESH.as_nanos() as u64 {
            let survey = node.cluster.within(WAIT_MAX, node.cluster.survey()).await;
            let before_ns = std::mem::replace(&mut shown.at_ns, node.clock.monotonic_ns());
            shown.html = match survey {
                Ok(survey) => {
                    shown.count(&survey, (shown.at_ns - before_ns) / 1_000_000);
                    render(&survey, &shown.rates)
                }
                Err(error) => escape(&format!("The cluster cannot be surveyed: {error}")),
            };
        }
        shown.html.clone()
    }
}

impl Shown {
    fn count(&mut self, survey: &Survey, elapsed_ms: u64) {
        let now =
            survey.nodes.iter().filter(|(_, n)| n.health < Health::Suspect).map(|(id, n)| (*id, n.commits));
        let before = std::mem::replace(&mut self.commits, now.collect());
        let more: u64 = self.commits.iter().filter_map(|(id, now)| now.checked_sub(*before.get(id)?)).sum();
        if self.rates.len() == RATES_MAX {
            self.rates.pop_front();
        }
        self.rates.extend((!before.is_empty()).then(|| more * 1_000 / elapsed_ms.max(1)));
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace(['\n', '\r'], " ")
}

/// Nothing without rows.
fn table<const N: usize>(title: &str, columns: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<String> = rows
        .take(SHOWN_MAX)
        .map(|row| format!("<tr><td>{}", row.map(|cell| escape(&cell)).join("<td>")))
        .collect();
    if rows.is_empty() {
        String::new()
    } else {
        format!("<h2>{title}</h2><table><tr><th>{}{}</table>", columns.join("<th>"), rows.concat())
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}

fn chart(rates: &VecDeque<u64>) -> String {
    let top = rates.iter().copied().max().unwrap_or(0).max(1);
    let point = |(x, rate): (usize, &u64)| {
        format!("{},{}", 1_000 * x / (rates.len() - 1).max(1), 78 - 60 * rate / top)
    };
    let points: Vec<String> = rates.iter().enumerate().map(point).collect();
    format!(
        "<svg viewBox='0 0 1000 80'><text y='12'>commits a second, up to {top}</text><polyline points='{}'/></svg>",
        points.join(" ")
    )
}

/// A row for each node, a column for each shard.
fn replicas(survey: &Survey) -> String {
    let width = (930 / survey.shards.len().clamp(1, SHOWN_MAX)).min(40);
    let mut parts = vec![format!(
        "<h2>Replicas</h2>Shards in key order. Dark: the leader. Orange: being filled.<svg viewBox='0 0 1000 {}'>",
        22 * survey.nodes.len()
    )];
    for (y, node) in (2..).step_by(22).zip(survey.nodes.keys()) {
        parts.push(format!("<text y='{}'>node {node}</text>", y + 14));
        for (x, Shard { at, .. }) in (70..).step_by(width).zip(survey.shards.iter().take(SHOWN_MAX)) {
            let Some(role) = at.role_of(*node) else { continue };
            parts.push(format!(
                "<rect class='{role}' x='{x}' y='{y}' width='{}' height='19'><title>shard {}</title></rect>",
                width - 1,
                at.shard
            ));
        }
    }
    parts.concat() + "</svg>"
}

fn render(survey: &Survey, rates: &VecDeque<u64>) -> String {
    let figures = [
        (survey.nodes.values().filter(|n| n.health < Health::Suspect).count().to_string(), "nodes up"),
        (
            survey.shards.len().to_string(),
            if survey.is_complete() { "shards" } else { "shards; others have no leader" },
        ),
        (survey.targets.len().to_string(), "moving"),
        (rates.back().map_or("-".into(), u64::to_string), "commits a second"),
    ];
    let nodes = survey.nodes.iter().map(|(id, node)| {
        let held = || survey.shards.iter().filter(|s| s.at.members.contains(*id));
        let led = held().filter(|s| s.at.leader == Some(*id)).count();
        [
            id.to_string(),
            node.state().into(),
            node.locality.to_string(),
            led.to_string(),
            held().count().to_string(),
            megabytes(held().filter_map(|s| s.bytes).sum()),
        ]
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
            s.bytes.map(megabytes).unwrap_or_default(),
            state.clone(),
        ]
    };
    let columns = ["shard", "leader", "replicas", "log position", "size", "state"];
    [
        format!("<p>{}</p>", figures.map(|(n, what)| format!("<span><b>{n}</b> {what}</span>")).join(" ")),
        chart(rates),
        table("Nodes", ["node", "state", "locality", "leaders", "replicas", "size"], nodes),
        replicas(survey),
        table(
            "Moves",
            columns,
            states.iter().filter(|(s, _)| survey.targets.contains_key(&s.at.shard)).map(row),
        ),
        table("Hot shards", ["shard", "leader", "requests a second"], hot),
        table(
            &if states.len() > SHOWN_MAX { format!("The first {SHOWN_MAX} shards") } else { "Shards".into() },
            columns,
            states.iter().map(row),
        ),
    ]
    .concat()
}
