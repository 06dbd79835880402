//! Tells the followers of the log at this gateway of the commits at the others.
//!
//! It keeps one question open at each gateway, which that one answers at its next commit. The answers are hints:
//! a follower that misses one finds the commit a little later.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::sync::lock;
use isochrone_base::{NodeId, Timestamp};
use tokio::task::JoinSet;

use crate::database::Database;
use crate::sessions::{self, Request};

/// Between an answer and the next question, and between a failure and the next.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
/// How long a list of the gateways is used.
const LIST_FOR: Duration = Duration::from_secs(2);

/// Asks for as long as a follower holds it.
pub struct CommitWatch {
    _task: JoinSet<()>,
}

impl CommitWatch {
    /// The one of this gateway.
    pub fn of(db: &Arc<Database>) -> Arc<CommitWatch> {
        let mut shared = lock(&db.commit_watch);
        let watch = shared.upgrade().unwrap_or_else(|| {
            let mut task = JoinSet::new();
            task.spawn(watch_all(Arc::downgrade(db)));
            Arc::new(CommitWatch { _task: task })
        });
        *shared = Arc::downgrade(&watch);
        watch
    }
}

async fn watch_all(db: Weak<Database>) {
    while let Some(db) = db.upgrade() {
        let nodes = sessions::others(&db).await.unwrap_or_default();
        tokio::select! {
            biased;
            () = db.timer().sleep(LIST_FOR) => {}
            _ = join_all(nodes.iter().map(|node| watch(&db, *node))), if !nodes.is_empty() => {}
        }
    }
}

async fn watch(db: &Database, node: NodeId) {
    loop {
        let answer =
            sessions::ask::<u64>(db, node, &Request::Commit { after: db.log().newest_commit().0 }).await;
        answer.iter().flatten().for_each(|ts| db.log().note_commit(Timestamp(*ts)));
        db.timer().sleep(if answer.is_ok() { PAUSE } else { PAUSE_AFTER_FAILURE }).await;
    }
}
