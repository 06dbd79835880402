//! The progress of BACKUP and RESTORE on a terminal. A second connection asks `isochrone.jobs`; if that fails, nothing is shown.

use std::io::IsTerminal;
use std::time::Duration;

use super::connection::Connection;
use crate::terminal;

const EVERY: Duration = Duration::from_millis(500);
const BAR_COLUMNS: usize = 30;
const CLEAR_LINE: &str = "\r\x1b[K";

/// Shows the newest running job of a kind until it ends.
async fn show(url: &str, kind: &str) -> anyhow::Result<()> {
    let (connection, mut id) = (Connection::open(url).await?, None::<String>);
    let query = "SELECT id, fraction FROM isochrone.jobs WHERE kind = $1 AND state = 'running' AND id = coalesce($2, id) \
                 ORDER BY started_at DESC LIMIT 1";
    loop {
        tokio::time::sleep(EVERY).await;
        if let Some(row) = connection.client.query_opt(query, &[&kind, &id]).await? {
            let (id, fraction) = (id.insert(row.try_get(0)?), row.try_get::<_, f64>(1)?.clamp(0.0, 1.0));
            let bar = "#".repeat((fraction * BAR_COLUMNS as f64) as usize);
            let line = format!("{kind} [{bar:BAR_COLUMNS$}] {:3.0} %  job {id}", fraction * 100.0);
            terminal::write_stderr(&format!("{CLEAR_LINE}{}", terminal::escape_line(&line)));
        }
    }
}

/// Waits for the work of a statement, and shows its job meanwhile if it has one.
pub(super) async fn during<T>(url: &str, sql: &str, work: impl Future<Output = T>) -> T {
    let kind = sql.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
    if !matches!(kind.as_str(), "backup" | "restore") || !std::io::stderr().is_terminal() {
        return work.await;
    }
    let mut work = std::pin::pin!(work);
    let result = tokio::select! {
        result = &mut work => result,
        _ = show(url, &kind) => work.await,
    };
    terminal::write_stderr(CLEAR_LINE);
    result
}
