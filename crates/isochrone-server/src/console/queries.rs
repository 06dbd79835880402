//! The pages of the console that are queries of system tables. Each runs in a session of the role that has logged
//! in, so it shows what SQL would show that role.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::Html;
use axum::routing::get;
use axum::{Extension, Router};
use isochrone_types::Error;

use super::html::{self, ROWS_MAX, escape};
use crate::monitor::Monitor;
use crate::server::DATABASE;

/// The role that has logged in for a request.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub user: String,
    pub role: u32,
}

struct Query {
    /// Without the slash.
    path: &'static str,
    title: &'static str,
    /// Each heading with its expression.
    columns: &'static [(&'static str, &'static str)],
    /// What follows FROM.
    from: &'static str,
}

static QUERIES: [Query; 4] = [
    Query {
        path: "sessions",
        title: "Sessions, the blocking and the blocked first",
        columns: &[
            ("pid", "pid"),
            ("node", "node"),
            ("role", "usename"),
            ("application", "application_name"),
            ("state", "state"),
            ("transaction age", "date_trunc('second', transaction_age)"),
            ("waits for", "wait_event"),
            ("blocked by", "array_to_string(blockers, ', ')"),
            ("blocks", "array_to_string(blocked, ', ')"),
            ("statement", "query"),
        ],
        from: "(WITH s AS MATERIALIZED (
                  SELECT *, CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) END AS blockers
                  FROM isochrone.sessions WHERE pid <> pg_backend_pid()),
                b AS (SELECT blocker, array_agg(pid ORDER BY pid) AS blocked
                  FROM s, unnest(blockers) AS blocker GROUP BY blocker)
                SELECT * FROM s LEFT JOIN b ON blocker = pid) AS s
               ORDER BY s.blocked IS NULL, s.blockers IS NULL, s.transaction_age DESC NULLS LAST, s.pid",
    },
    Query {
        path: "tables",
        title: "Tables, by the shards that begin in them",
        columns: &[
            ("table", "\"table\""),
            ("shard", "shard"),
            ("first key", "start_key"),
            ("leader", "leader"),
            ("voters", "voters"),
            ("size", "pg_size_pretty(bytes)"),
            ("requests a second", "requests_per_second"),
            ("state", "state"),
        ],
        from: "isochrone.placement AS p ORDER BY p.leader IS NOT NULL, p.\"table\", p.shard",
    },
    Query {
        path: "jobs",
        title: "Jobs and backups",
        columns: &[
            ("id", "id"),
            ("kind", "kind"),
            ("description", "description"),
            ("state", "state"),
            ("done", "round(100 * fraction) || ' %'"),
            ("started", "date_trunc('second', started_at)"),
            ("error", "error"),
        ],
        from: "isochrone.jobs AS j ORDER BY j.state <> 'running', j.started_at DESC",
    },
    Query {
        path: "slots",
        title: "Replication slots",
        columns: &[
            ("name", "name"),
            ("database", "database"),
            ("plugin", "plugin"),
            ("status", "status"),
            ("consumer's pid", "pid"),
            ("lag", "date_trunc('second', lag_seconds * interval '1 s')"),
            ("growth of the data", "pg_size_pretty(lag_bytes)"),
        ],
        from: "isochrone.slots AS s ORDER BY s.lag_seconds DESC",
    },
];

/// Is this the path of one of these pages?
pub(crate) fn runs_sql(path: &str) -> bool {
    QUERIES.iter().any(|query| path.strip_prefix('/') == Some(query.path))
}

pub(super) fn routes() -> Router<Arc<Monitor>> {
    QUERIES.iter().fold(Router::new(), |routes, query| {
        let handler = move |State(monitor): State<Arc<Monitor>>,
                            Extension(viewer): Extension<Viewer>,
                            RawQuery(parameters): RawQuery| async move {
            query.page(&monitor, &viewer, parameters.as_deref().unwrap_or_default()).await
        };
        routes.route(&format!("/{}", query.path), get(handler))
    })
}

impl Query {
    async fn page(&self, monitor: &Monitor, viewer: &Viewer, parameters: &str) -> (StatusCode, Html<String>) {
        let named = url::form_urlencoded::parse(parameters.as_bytes()).find(|(name, _)| name == "database");
        let database = named.as_ref().map_or(DATABASE, |(_, value)| value);
        let form = format!(
            "<form>As {}, in the database <input name='database' value='{}'> <button>Show</button></form>",
            escape(&viewer.user),
            escape(database)
        );
        let (status, main) = match self.rows(monitor, viewer, database).await {
            Ok(rows) if rows.is_empty() => {
                (StatusCode::OK, format!("<h2>{}</h2>There are none.", self.title))
            }
            Ok(rows) => {
                let headings = Vec::from_iter(self.columns.iter().map(|(heading, _)| *heading));
                (StatusCode::OK, html::table(self.title, &headings, rows.into_iter()))
            }
            Err(error) => {
                let status = match error.sqlstate.code() {
                    "42501" => StatusCode::FORBIDDEN,
                    "3D000" => StatusCode::NOT_FOUND,
                    _ => StatusCode::SERVICE_UNAVAILABLE,
                };
                let more = "The <a href='./'>overview</a> works without a majority.";
                let more = if status == StatusCode::SERVICE_UNAVAILABLE { more } else { "" };
                (
                    status,
                    format!("<section class='critical'><h2>{}</h2>{more}</section>", escape(&error.message)),
                )
            }
        };
        (status, html::page(self.path, &(form + &main)))
    }

    async fn rows(
        &self,
        monitor: &Monitor,
        viewer: &Viewer,
        database: &str,
    ) -> Result<Vec<Vec<String>>, Error> {
        let frontend = monitor.database().ok_or_else(|| monitor.readiness.refusal())?;
        let list =
            Vec::from_iter(self.columns.iter().map(|(_, value)| format!("({value})::text"))).join(", ");
        let sql = format!("SELECT {list} FROM {} LIMIT {}", self.from, ROWS_MAX + 1);
        let mut session = frontend.connect(&viewer.user, database).await?;
        session.check_login(viewer.role)?;
        crate::own_sql::run(session, &sql).await
    }
}
