//! SIGHUP reopens the log files and reads the certificates again. What fails stays as it was.

use std::sync::Arc;

use isochrone_env::process::LogFiles;
use isochrone_net::Security;
use tokio::signal::unix::Signal;

/// Runs until it is dropped.
pub(crate) async fn on_hangup(mut hangup: Signal, logs: LogFiles, security: Arc<Security>) {
    let logs = Arc::new(logs);
    while hangup.recv().await.is_some() {
        let (logs, security) = (logs.clone(), security.clone());
        if let Err(error) = isochrone_node::blocking(move || reload(&logs, &security)).await {
            tracing::error!(error, "SIGHUP: the reload failed");
        }
    }
}

fn reload(logs: &LogFiles, security: &Security) {
    if let Err(error) = logs.reopen() {
        tracing::warn!(%error, "SIGHUP: cannot reopen the log file; the old one stays in use");
    }
    match security.refresh() {
        Ok(()) => tracing::info!("SIGHUP: the certificates were reloaded"),
        Err(error) => tracing::warn!(%error, "SIGHUP: the certificates in use stay as they are"),
    }
    // The audit log is opened for each event, so this one also begins the new file.
    security.audit("reload", &[]);
}
