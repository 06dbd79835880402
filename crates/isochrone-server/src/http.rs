//! Health and metrics over HTTP, for people, load balancers and Prometheus. Nothing here shows SQL texts or values.

use std::future::Future;
use std::io;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use isochrone_host::running::Health;
use tokio::net::TcpListener;

use crate::http_access::HttpAccess;
use crate::monitor::Monitor;

/// Serves all routes until `shutdown` resolves.
pub(crate) async fn serve(
    listener: TcpListener,
    access: Arc<HttpAccess>,
    monitor: Arc<Monitor>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let router = Router::new()
        .route("/health", get(health_page))
        .route("/health/live", get(async || "ok\n"))
        .route("/health/ready", get(ready_page))
        .route("/metrics", get(metrics_page))
        .with_state(monitor.clone())
        .merge(crate::console::routes(monitor))
        .merge(crate::http_changes::routes(access.clone()));
    access.serve(listener, router, shutdown).await
}

async fn health_page(State(monitor): State<Arc<Monitor>>) -> impl IntoResponse {
    match monitor.readiness.health() {
        Ok(note) => {
            let notes = note.into_iter().chain(monitor.readiness.unavailable_shards());
            (StatusCode::OK, notes.fold("ok\n".to_string(), |page, note| page + &note + "\n"))
        }
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

/// Anybody may ask, so it gives no reason.
async fn ready_page(State(monitor): State<Arc<Monitor>>) -> impl IntoResponse {
    match monitor.readiness.wants_clients() {
        true => (StatusCode::OK, "ok\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    }
}

async fn metrics_page(State(monitor): State<Arc<Monitor>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], monitor.scrape().await)
}
