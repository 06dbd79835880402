//! `log_lock_waits`: logs the waits for locks that outlast `deadlock_timeout`, and their ends.
//!
//! One task watches all sessions that have the setting, so that a wait costs no timer of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_kv::BoxFuture;
use isochrone_sched::{Activity, SessionEntry};

use crate::database::Database;

const POLL: Duration = Duration::from_millis(100);

/// The task. It sleeps while no session has the setting.
pub(crate) fn run(db: &Arc<Database>) -> BoxFuture<'static, ()> {
    let (wanted, timer, db) = (db.locking.logging.clone(), db.timer().clone(), Arc::downgrade(db));
    Box::pin(async move {
        let mut logged = BTreeMap::new();
        while let Some(db) = db.upgrade() {
            if !look(db, &mut logged).await {
                wanted.notified().await;
            }
            timer.sleep(POLL).await;
        }
    })
}

/// `logged` has the milliseconds of the waits that were logged, by session and wait. False if none is
/// watched.
async fn look(db: Arc<Database>, logged: &mut BTreeMap<(i32, u64), u128>) -> bool {
    let (mut sessions, mut ended) = (db.sessions().activities(), std::mem::take(logged));
    sessions.retain(|session| session.logs_lock_waits.load(Relaxed));
    for session in &sessions {
        let Some(number) = session.lock_wait() else { continue };
        let SessionEntry { pid, user, database, query, wait, deadlock_timeout, .. } = session.entry();
        let wait = wait.filter(|(wait, waited)| wait.is_for_lock() && *waited >= deadlock_timeout);
        if let Some(before) = ended.remove(&(pid, number)) {
            logged.insert((pid, number), wait.map_or(before, |(_, waited)| waited.as_millis()));
        } else if let Some((wait, waited)) = wait {
            let (lock, ms) = (wait.names().1, waited.as_millis());
            let blocked_by = super::blockers(&db, pid, &Activity::detached(db.env())).await;
            tracing::info!(
                pid,
                user,
                database,
                ?blocked_by,
                statement = &*query,
                "still waiting for a {lock} lock after {ms} ms"
            );
            logged.insert((pid, number), ms);
        }
    }
    for ((pid, _), ms) in ended {
        tracing::info!(pid, "no longer waiting for a lock after {ms} ms");
    }
    !sessions.is_empty()
}
