//! Online rewrites as a kind of job. One whose session is gone begins again in a session like it.

use std::pin::pin;
use std::sync::Arc;

use isochrone_catalog::session_state::InDatabase;
use isochrone_ddl::bulk::online::{Record, is_transient};
use isochrone_jobs::claims::Claim;
use isochrone_jobs::{JobKind, JobStatus, Ownership, Unfinished};
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::Ddl;
use isochrone_syntax::stack::{Deep, Depth};
use isochrone_types::{Error, SqlState};

use super::{Alter, heed_cancel, make_attempt};
use crate::session::context::SessionContext;
use crate::session::frontend::WeakFrontend;
use crate::session::utility::Statement;
use crate::session::{Frontend, Session};

/// See the module.
pub(crate) struct Rewrites(pub WeakFrontend);

impl JobKind for Rewrites {
    /// Also deletes the records of old jobs.
    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        Box::pin(async move {
            let (frontend, mut unfinished) = (self.0.upgrade()?, Vec::new());
            for record in Record::all(&**frontend.store()).await? {
                record.expire(&**frontend.store()).await?;
                if record.runs() {
                    let ownership = Ownership::Claim(record.key());
                    unfinished.push(Unfinished {
                        ownership,
                        resume: Box::pin(take_over(frontend.clone(), record)),
                    });
                }
            }
            Ok(unfinished)
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async {
            let frontend = self.0.upgrade()?;
            let records = Record::all(&**frontend.store()).await?;
            Ok(records.into_iter().map(Record::status).collect())
        })
    }
}

/// A session with the job's roles and settings, and no defaults. The statement checks its privileges.
fn open(frontend: &Arc<Frontend>, record: &Record) -> Result<(Session, Statement), Error> {
    let dropped = |state, what| Error::new(state, format!("the {what} of the job was dropped"));
    let name = frontend.database_name(record.database);
    let name = name.ok_or_else(|| dropped(SqlState::INVALID_CATALOG_NAME, "database"))?;
    let roles = frontend.catalog().current().roles.clone();
    let [Some(user), Some(role)] = record.roles.map(|oid| roles.name(oid, None)) else {
        return Err(dropped(SqlState::UNDEFINED_OBJECT, "role"));
    };
    let database = InDatabase { oid: record.database, name: name.into() };
    let (ctx, settings) = SessionContext::open(frontend.clone(), user, record.roles[0], database)?;
    let mut session = Session::new(ctx, settings, user);
    session.check_connect(record.roles[0])?;
    session.settings.changed(&session.txn);
    // These timeouts bound the wait of a client.
    let timeouts = ["statement_timeout", "transaction_timeout"];
    for (name, value) in record.settings.iter().filter(|(name, _)| !timeouts.contains(&&**name)) {
        session.set_initial(name, value)?;
    }
    if role != user {
        session.set_initial("role", role)?;
    }
    session.begin_statement();
    session.ctx.activity.begins(&Arc::from(record.text.as_str()));
    let statement = session.parse_text(&record.text)?;
    Ok((session, statement))
}

async fn take_over(frontend: Arc<Frontend>, record: Record) -> Result<(), Error> {
    frontend.settle().await?;
    let _claim = Claim::take(frontend.jobs(), &record.key(), 0, "the job").await?;
    let (mut session, statement) = match open(&frontend, &record) {
        Ok(opened) => opened,
        // This node lacks room, which another may have.
        Err(error) if is_transient(&error) || error.sqlstate.code().starts_with("53") => return Err(error),
        Err(error) => return record.abort(&**frontend.store(), &error).await.map(drop),
    };
    let unreadable = || Error::corrupted("the statement of a rewrite");
    let Statement::Ddl(tree) = &statement else { return Err(unreadable()) };
    let Ddl::AlterRelation(alter) = &***tree else { return Err(unreadable()) };
    tracing::info!(job = record.id, "a rewrite whose session is gone begins again");
    let ctx = session.ctx.clone();
    let work: BoxFuture<'_, _> = Box::pin(async {
        let work: BoxFuture<'_, _> =
            Box::pin(make_attempt(&mut session, Alter(alter, &record.text), &record, None));
        let result = ctx.cancel.guard_always(work).await;
        heed_cancel(&mut session, &record, result).await
    });
    let work: BoxFuture<'_, _> = if tree.depth() == Depth::Deep { Box::pin(Deep::new(work)) } else { work };
    let result = ctx.activity.watch(pin!(ctx.scheduler.run(pin!(work)))).await;
    result.map(drop)
}
