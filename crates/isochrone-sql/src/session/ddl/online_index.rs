//! CREATE INDEX outside of a transaction block: the steps of [`isochrone_ddl`]'s online build, each a transaction of its own.
//!
//! However it ends early (an error, cancel, a client that leaves, a crash), what was begun is removed by
//! [`Frontend::clean_up`] if that is quick, and otherwise by a poll of [`IndexBuilds`].

use std::sync::Arc;
use std::time::Duration;

use isochrone_ddl::{IndexStart, OnlineIndex};
use isochrone_jobs::schedule::Schedule;
use isochrone_jobs::{JobKind, Ownership, Unfinished};
use isochrone_kv::BoxFuture;
use isochrone_sched::Wait;
use isochrone_syntax::ast::CreateIndex;
use isochrone_types::{Error, SqlState};

use super::{Job, Made, ddl_step};
use crate::session::context::SessionContext;
use crate::session::frontend::WeakFrontend;
use crate::session::{Frontend, Session};

/// How long the answer to a statement that failed waits until what it left behind is gone.
const CLEANING_MAX: Duration = Duration::from_secs(5);
/// The same for one that was broken off.
const CLEANING_MAX_LATE: Duration = Duration::from_millis(300);

pub(crate) async fn create_index_online(
    session: &mut Session,
    create: &CreateIndex,
    text: &str,
) -> Result<(), Error> {
    let (online, build) = loop {
        let made = ddl_step(session, Job::StartIndex(create, text)).await?;
        match made {
            Made::Index(IndexStart::Assigned(online, build)) => break (online, build),
            Made::Index(IndexStart::Elsewhere(other)) => {
                let wait_max = session.ctx.table_lock_wait(&session.settings);
                await_end_of_build(&session.ctx, &other, wait_max).await?;
            }
            _ => return Ok(()),
        }
    };
    let eval = session.settings.eval().clone();
    let built = match isochrone_ddl::build_index_online(
        &session.ctx.db.clone(),
        &online,
        &*session.view(),
        &eval,
        &session.ctx.activity,
    )
    .await
    {
        Ok(()) => ddl_step(session, Job::FinishIndex(&online)).await,
        Err(e) => Err(e),
    };
    drop(build);
    built.map(drop)
}

/// Waits until the index is complete or gone. One whose builder has died is removed (BU1).
async fn await_end_of_build(
    ctx: &SessionContext,
    index: &OnlineIndex,
    wait_max: Duration,
) -> Result<(), Error> {
    let (mut timeout, _waiting) = (ctx.db.timer().sleep(wait_max), ctx.activity.waits_for(Wait::Table));
    loop {
        let changed = ctx.db.catalog().changed();
        ctx.cancel.guard(ctx.db.settle()).await?;
        if isochrone_ddl::building(&ctx.db).iter().all(|(_, building)| building != index) {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = ctx.cancel.asked() => return Err(ctx.cancel.error()),
            () = &mut timeout => {
                return Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"));
            }
            () = changed => {}
        }
    }
}

/// After DDL has failed: what it left behind goes.
pub(crate) async fn clean_up(ctx: &SessionContext) {
    let (db, frontend) = (&ctx.db, &ctx.frontend);
    let cleaned = async {
        if let Err(error) = frontend.clean_up().await {
            tracing::debug!(%error, "what a schema change left behind is removed later");
        }
    };
    let patience = async {
        ctx.cancel.asked().await;
        db.timer().sleep(CLEANING_MAX_LATE).await;
    };
    tokio::select! {
        biased;
        () = cleaned => {}
        () = db.timer().sleep(CLEANING_MAX) => {}
        () = patience => {}
    }
}

/// Online index builds as a kind of job. An orphaned build is removed, not continued (BU1).
pub(crate) struct IndexBuilds(pub WeakFrontend);

impl JobKind for IndexBuilds {
    /// A poll reads only the cached catalog, so it can be frequent.
    fn schedule(&self) -> Schedule {
        Schedule {
            least: Duration::from_millis(250),
            busy: Duration::from_secs(2),
            idle: Duration::from_secs(2),
        }
    }

    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        Box::pin(async move {
            let frontend = self.0.upgrade()?;
            let job = |(database, online): (_, OnlineIndex)| Unfinished {
                ownership: Ownership::Assignment(online.assignment_key()),
                resume: Box::pin(abandon(frontend.clone(), database, online)),
            };
            Ok(isochrone_ddl::building(frontend.database()).into_iter().map(job).collect())
        })
    }
}

async fn abandon(frontend: Arc<Frontend>, database: Arc<str>, online: OnlineIndex) -> Result<(), Error> {
    ddl_step(&mut frontend.connect("root", &database).await?, Job::AbandonIndex(&online))
        .await
        .inspect_err(|error| tracing::debug!(%error, "an index that nobody builds was not removed yet"))?;
    tracing::info!(
        table = online.table_oid,
        index = online.index_id,
        "nobody builds this index any more; it is removed unless it was finished"
    );
    Ok(())
}
