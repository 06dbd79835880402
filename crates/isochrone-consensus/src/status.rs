//! Gathers the statuses of groups from several Raft loops into one answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::ShardId;
use tokio::sync::oneshot;

use crate::GroupStatus;

pub(crate) type Statuses = BTreeMap<ShardId, GroupStatus>;

struct Gathering {
    statuses: Statuses,
    missing: usize,
    reply: Option<oneshot::Sender<Statuses>>,
}

/// The way back for one part of an answer. If a part is dropped, there is no answer.
pub struct StatusReply(Arc<Mutex<Gathering>>);

impl StatusReply {
    pub(crate) fn new() -> (StatusReply, oneshot::Receiver<Statuses>) {
        let (reply, receiver) = oneshot::channel();
        let gathering = Gathering { statuses: Statuses::new(), missing: 1, reply: Some(reply) };
        (StatusReply(Arc::new(Mutex::new(gathering))), receiver)
    }

    fn lock(&self) -> MutexGuard<'_, Gathering> {
        self.0.lock().expect("nothing panics while statuses are gathered")
    }

    /// One more part of the same answer.
    pub(crate) fn another(&self) -> StatusReply {
        self.lock().missing += 1;
        StatusReply(self.0.clone())
    }

    pub(crate) fn send(self, part: impl IntoIterator<Item = (ShardId, GroupStatus)>) {
        let mut part = Statuses::from_iter(part);
        let mut gathering = self.lock();
        gathering.statuses.append(&mut part);
        gathering.missing -= 1;
        if gathering.missing == 0
            && let Some(reply) = gathering.reply.take()
        {
            let _ = reply.send(std::mem::take(&mut gathering.statuses));
        }
    }
}
