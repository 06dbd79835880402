//! Stores the flags that are cluster settings, for `isochrone start` and for `isochrone init`.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use isochrone_api::Response;
use isochrone_api::flags::{Flag, StoreFlag};
use isochrone_sql::session::Frontend;

/// A starting node tries this often to store a flag, with this pause; then it exits.
const ATTEMPTS_MAX: usize = 120;
const PAUSE: Duration = Duration::from_millis(500);

/// Answers requests to store a flag, once the node has a database.
#[derive(Clone, Default)]
pub(crate) struct FlagRequests(Arc<OnceLock<Weak<Frontend>>>);

impl FlagRequests {
    pub fn open(&self, database: &Arc<Frontend>) {
        let _second = self.0.set(Arc::downgrade(database));
    }

    pub async fn answer(&self, flag: &StoreFlag) -> Response {
        let Some(database) = self.0.get().and_then(Weak::upgrade) else {
            return Response::NotYet { why: "the node is starting".into() };
        };
        let (value, Flag { setting, meaning, .. }) = (flag.in_sql(), flag.flag);
        let refused = |why| Response::Error { message: format!("{flag} has no effect: {why}") };
        match database.offer_cluster_default(setting, &value).await {
            Ok(Some(now)) if now == value => Response::Lines(vec![format!("{meaning}: {value}")]),
            Ok(Some(now)) => refused(format!(
                "SQL has set the {meaning} to {now}; change it with SET CLUSTER SETTING {setting}"
            )),
            Ok(None) => Response::NotYet { why: "the setting was reset meanwhile".into() },
            Err(e) if matches!(e.sqlstate.code(), "57P03" | "55P03" | "40001" | "40003") => {
                Response::NotYet { why: e.message.clone() }
            }
            Err(e) => refused(e.message.clone()),
        }
    }

    /// For a node that starts: stores a flag before the first session begins. Returns a line for the operator,
    /// which is a warning if the cluster keeps another value.
    pub async fn apply(&self, flag: &StoreFlag) -> anyhow::Result<String> {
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
        anyhow::bail!("{flag} could not be stored: {last:?}")
    }
}
