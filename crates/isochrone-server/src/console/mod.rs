//! The console: pages that are rendered here, for a browser.
//!
//!     overview  `/`: a verdict, graphs, nodes and shards. `/events` sends it anew once a second.
//!     queries   the other pages, each of them SQL that runs as the role that has logged in
//!     html      escaping, tables and graphs
//!
//! The overview shows no keys, values or statements, and needs no majority.

mod html;
mod overview;
mod queries;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{Html, IntoResponse};
use axum::routing::get;

pub(crate) use self::queries::{Viewer, runs_sql};
use crate::monitor::Monitor;

const REFRESH: Duration = Duration::from_secs(1);

pub(crate) fn routes(monitor: Arc<Monitor>) -> Router {
    queries::routes().route("/", get(page)).route("/events", get(events)).with_state(monitor)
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
