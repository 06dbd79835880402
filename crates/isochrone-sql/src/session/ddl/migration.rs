//! The job that binds the definitions of an old catalog, after an upgrade or a RESTORE.
//!
//! Nothing waits for it, since DDL binds an old definition as soon as it concerns one. It is safe to repeat,
//! so it has no owner.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::version::BOUND_DEFINITIONS;
use isochrone_ddl::dependents::to_migrate;
use isochrone_jobs::schedule::Schedule;
use isochrone_jobs::{JobKind, Ownership, Unfinished};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;

use super::{Job, ddl_step};
use crate::session::Frontend;
use crate::session::frontend::WeakFrontend;

/// A poll reads only the cached catalog.
const POLL: Duration = Duration::from_secs(5);

pub(crate) struct Migration {
    frontend: WeakFrontend,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The version of the catalog that had nothing left.
    version: Option<u64>,
    /// The databases and oids that were migrated here, as far as they can be.
    done: BTreeSet<(u32, u32)>,
}

impl Migration {
    pub fn new(frontend: WeakFrontend) -> Migration {
        Migration { frontend, progress: Mutex::default() }
    }

    fn progress(&self) -> std::sync::MutexGuard<'_, Progress> {
        self.progress.lock().expect("no panic while the lock is held")
    }

    /// Each table has a transaction of its own, so the job holds no lock while it waits for another.
    async fn run(self: Arc<Self>, frontend: Arc<Frontend>, left: Vec<(u32, u32)>) -> Result<(), Error> {
        let mut result = Ok(());
        for (database, oid) in left {
            let step = async {
                let mut session = frontend.own_session(database).await?;
                session.set_initial("lock_timeout", "100ms")?;
                ddl_step(&mut session, Job::Migrate(oid)).await
            };
            result = step.await.map(|_| _ = self.progress().done.insert((database, oid))).and(result);
        }
        result.inspect(|()| tracing::info!("the stored definitions are migrated"))
    }
}

impl JobKind for Migration {
    fn schedule(&self) -> Schedule {
        Schedule { least: POLL, busy: POLL, idle: POLL }
    }

    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        Box::pin(async move {
            let frontend = self.frontend.upgrade()?;
            let (root, mut progress) = (frontend.catalog().current(), self.progress());
            if !frontend.store().has_version(BOUND_DEFINITIONS) || progress.version == Some(root.version) {
                return Ok(Vec::new());
            }
            let databases = root.databases().map(|(_, oid)| oid).chain([root.database]);
            let all = databases.flat_map(|database| {
                to_migrate(&root.of(database)).into_iter().map(move |oid| (database, oid))
            });
            let left = Vec::from_iter(all.filter(|holder| !progress.done.contains(holder)));
            if left.is_empty() {
                progress.version = Some(root.version);
                return Ok(Vec::new());
            }
            Ok(vec![Unfinished {
                ownership: Ownership::Nobody,
                resume: Box::pin(self.clone().run(frontend, left)),
            }])
        })
    }
}
