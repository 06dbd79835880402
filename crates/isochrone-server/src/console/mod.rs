//! The console: pages that are rendered here, for a browser.
//!
//!     overview  `/`: a verdict, graphs, nodes and shards. `/events` sends it anew once a second.
//!     graphs, period, shards, matrix   the overview's graphs, their range of time, its shards and its links
//!     timeline  the page of the cluster's events
//!     queries   the pages that list system tables
//!     commits   the page that follows a commit
//!     visit     runs the SQL of those two as the role that has logged in
//!     table     tables that can be searched and sorted
//!     view      the parameters of a URL
//!     html      the frame of a page, and escaping
//!
//! The overview and the events show no keys, values or statements, and need no majority.

mod commits;
mod graphs;
mod html;
mod matrix;
mod overview;
mod period;
mod queries;
mod shards;
mod table;
mod timeline;
mod view;
mod visit;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use isochrone_base::sync::lock;
use isochrone_node::blocking;

use self::period::Period;
use self::view::View;
pub(crate) use self::visit::Viewer;
use self::visit::Visit;
use crate::monitor::Monitor;

const REFRESH: Duration = Duration::from_secs(1);

/// Is this the path of a page that runs SQL?
pub(crate) fn runs_sql(path: &str) -> bool {
    html::SQL_PAGES.iter().any(|page| path.strip_prefix('/') == Some(page.0))
}

pub(crate) fn routes(monitor: Arc<Monitor>) -> Router {
    let mut routes = Router::new();
    for (path, _) in &html::SQL_PAGES {
        let handler = move |State(monitor): State<Arc<Monitor>>, Extension(viewer), RawQuery(parameters)| async move {
            let visit = Visit { monitor: &monitor, viewer, view: View::new(parameters) };
            let (status, main) = visit.frame(match *path {
                "commits" => commits::render(&visit).await,
                _ => queries::render(&visit, path).await,
            });
            (status, html::page(path, &visit.view, &main))
        };
        routes = routes.route(&format!("/{path}"), get(handler));
    }
    let routes = routes.route("/", get(overview_page)).route("/timeline", get(timeline_page));
    routes.route("/events", get(overview_stream)).with_state(monitor)
}

fn bad_request(why: String) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, why + "\n")
}

async fn overview_page(State(monitor): State<Arc<Monitor>>, RawQuery(query): RawQuery) -> impl IntoResponse {
    let view = Arc::new(View::new(query));
    overview::render(&monitor, &view, REFRESH)
        .await
        .map(|main| html::page("", &view, &main))
        .map_err(bad_request)
}

async fn timeline_page(State(monitor): State<Arc<Monitor>>, RawQuery(query): RawQuery) -> impl IntoResponse {
    let cluster = monitor.readiness.node().map(|node| node.cluster.clone());
    if let Some(cluster) = &cluster {
        // The copies can be ten seconds old. A peer that is slow to answer does not hold the page up.
        let _late = tokio::time::timeout(REFRESH, cluster.copy_histories()).await;
    }
    let page = blocking(move || {
        let entries = cluster.map(|cluster| timeline::entries(&lock(&cluster.history), |_| true));
        let view = View::new(query);
        html::page("timeline", &view, &timeline::render(&view, entries.unwrap_or_default()))
    });
    page.await.map_err(|why| (StatusCode::INTERNAL_SERVER_ERROR, why))
}

async fn overview_stream(
    State(monitor): State<Arc<Monitor>>,
    RawQuery(query): RawQuery,
) -> impl IntoResponse {
    let view = Arc::new(View::new(query));
    Period::of(&view, 0).map_err(bad_request)?;
    let events = futures_util::stream::unfold((monitor, view), |(monitor, view)| async {
        tokio::time::sleep(REFRESH).await;
        let event = format!("data: {}\n\n", overview::render(&monitor, &view, REFRESH).await.ok()?);
        Some((Ok::<_, Infallible>(event), (monitor, view)))
    });
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")];
    Ok::<_, (StatusCode, String)>((headers, Body::from_stream(events)))
}
