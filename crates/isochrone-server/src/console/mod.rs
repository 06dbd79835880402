//! The console: pages that are rendered here, for a browser.
//!
//!     overview  `/`: a verdict, graphs, nodes and shards. `/events` sends it anew once a second.
//!     matrix    the overview's matrix of links
//!     queries   the pages that list system tables
//!     commits   the page that follows a commit
//!     visit     runs the SQL of both as the role that has logged in
//!     html      escaping, tables and graphs
//!
//! The overview shows no keys, values or statements, and needs no majority.

mod commits;
mod html;
mod matrix;
mod overview;
mod queries;
mod visit;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::header;
use axum::response::{Html, IntoResponse};
use axum::routing::get;
use axum::{Extension, Router};

pub(crate) use self::visit::Viewer;
use self::visit::Visit;
use crate::monitor::Monitor;

const REFRESH: Duration = Duration::from_secs(1);

/// Is this the path of a page that runs SQL?
pub(crate) fn runs_sql(path: &str) -> bool {
    html::PAGES[1..].iter().any(|page| path.strip_prefix('/') == Some(page.0))
}

pub(crate) fn routes(monitor: Arc<Monitor>) -> Router {
    let mut routes = Router::new();
    for (path, _) in &html::PAGES[1..] {
        let handler = move |State(monitor): State<Arc<Monitor>>, Extension(viewer), RawQuery(parameters)| async move {
            let visit = Visit { monitor: &monitor, viewer, parameters: parameters.unwrap_or_default() };
            let (status, main) = visit.frame(match *path {
                "commits" => commits::render(&visit).await,
                _ => queries::render(&visit, path).await,
            });
            (status, html::page(path, &main))
        };
        routes = routes.route(&format!("/{path}"), get(handler));
    }
    routes.route("/", get(page)).route("/events", get(events)).with_state(monitor)
}

async fn page(State(monitor): State<Arc<Monitor>>) -> Html<String> {
    html::page("", &overview::render(&monitor, REFRESH).await)
}

async fn events(State(monitor): State<Arc<Monitor>>) -> impl IntoResponse {
    let events = futures_util::stream::unfold(monitor, |monitor| async {
        tokio::time::sleep(REFRESH).await;
        let event = format!("data: {}\n\n", overview::render(&monitor, REFRESH).await);
        Some((Ok::<_, Infallible>(event), monitor))
    });
    (
        [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")],
        Body::from_stream(events),
    )
}
