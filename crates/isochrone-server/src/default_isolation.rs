//! Stores the level that `--default-isolation` names, for `isochrone start` and for `isochrone init`.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use isochrone_api::Response;
use isochrone_api::isolation::DefaultIsolation;
use isochrone_sql::session::Frontend;

/// A starting node tries this often to store the level, with this pause; then it exits.
const ATTEMPTS_MAX: usize = 120;
const PAUSE: Duration = Duration::from_millis(500);

/// Answers requests for a default level, once the node has a database.
#[derive(Clone, Default)]
pub(crate) struct IsolationRequests(Arc<OnceLock<Weak<Frontend>>>);

impl IsolationRequests {
    pub fn open(&self, database: &Arc<Frontend>) {
        let _second = self.0.set(Arc::downgrade(database));
    }

    pub async fn answer(&self, flag: &DefaultIsolation) -> Response {
        let Some(database) = self.0.get().and_then(Weak::upgrade) else {
            return Response::NotYet { why: "the node is starting".into() };
        };
        let (level, name) = (flag.in_sql(), &flag.0);
        let refused =
            |why| Response::Error { message: format!("--default-isolation {name} has no effect: {why}") };
        match database.offer_default_isolation(&level).await {
            Ok(Some(now)) if now == level => {
                Response::Lines(vec![format!("default isolation level: {level}")])
            }
            Ok(Some(now)) => refused(format!(
                "SQL has set the level to {now}; change it with SET CLUSTER SETTING default_transaction_isolation"
            )),
            Ok(None) => Response::NotYet { why: "the setting was reset meanwhile".into() },
            Err(e) if matches!(e.sqlstate.code(), "57P03" | "55P03" | "40001" | "40003") => {
                Response::NotYet { why: e.message.clone() }
            }
            Err(e) => refused(e.message.clone()),
        }
    }

    /// For a node that starts: stores the level before the first session begins. Returns a line for the operator,
    /// which is a warning if the cluster keeps another level.
    pub async fn apply(&self, flag: &DefaultIsolation) -> anyhow::Result<String> {
        let mut last = Response::NotYet { why: String::new() };
        for _ in 0..ATTEMPTS_MAX {
            last = self.answer(flag).await;
            match &last {
                Response::Lines(lines) => return Ok(lines.join("\n")),
                Response::Error { message } => {
                    tracing::warn!("{message}");
                    return Ok(format!("warning: {message}"));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        anyhow::bail!("--default-isolation {} could not be stored: {last:?}", flag.0)
    }
}
