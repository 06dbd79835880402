//! ALTER TABLE .. CONCURRENTLY: runs the steps of [`isochrone_ddl::bulk::online`] in transactions of their own.
//!
//! The client's session stores the job and makes its attempts. If it ends, or its node does, a session of
//! [`Rewrites`] makes the next one. A cancel or a timeout of the session that works on the job ends the job.

mod takeover;

use std::time::Duration;

use isochrone_catalog::store::newest_version;
use isochrone_ddl::bulk::online::{Attempt, NAME, Record, Shadow, is_transient};
use isochrone_gateway::gateways;
use isochrone_jobs::claims::Claim;
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::AlterRelation;
use isochrone_types::{Error, SqlState};
use tokio::sync::Mutex;

pub(crate) use self::takeover::Rewrites;
use super::{Job, Made, with_ddl};
use crate::session::Session;
use crate::session::context::SessionContext;
use crate::session::transaction::inside_transaction;

/// How often the statement is rehearsed before there is a job, if it meets other DDL.
const REHEARSALS_MAX: usize = 3;
/// How often the switch is tried with one copy.
const SWITCHES_MAX: usize = 20;
/// Between two tries of a waiting client to work on its job. Another node does not announce the end.
const POLL: Duration = Duration::from_millis(100);
/// How long the answer to a cancel waits until the job's record has ended.
const CANCEL_WAIT_MAX: Duration = Duration::from_secs(2);

/// The statement, and the text that its spans refer to.
#[derive(Clone, Copy)]
struct Alter<'a>(&'a AlterRelation, &'a str);

/// How a job has ended. An error around it means that the job may go on.
type Outcome = Result<(), Error>;

pub(super) async fn run(
    session: &mut Session,
    alter: &AlterRelation,
    text: &str,
    last: bool,
) -> Result<(), Error> {
    if !session.is_alone(last) {
        return Err(inside_transaction(NAME));
    }
    let (alter, ctx, mut rehearsals) = (Alter(alter, text), session.ctx.clone(), 1);
    let shadow = loop {
        match rehearse(session, alter, None).await {
            Ok(Some(shadow)) => break shadow,
            Err(error) if error.is_retryable() && rehearsals < REHEARSALS_MAX => session.rollback(),
            other => return other.map(drop),
        }
        rehearsals += 1;
    };
    let record = Record::new(&ctx.db, ctx.database.oid, shadow.table(), text, &session.settings);
    // The statement must outlast a cancel, in order to end the job (DL3).
    let _shield = ctx.cancel.shield();
    let work: BoxFuture<'_, _> = Box::pin(start_and_wait(session, alter, &record, shadow));
    let result = ctx.cancel.guard_always(work).await;
    heed_cancel(session, &record, result).await.unwrap_or_else(|cause| {
        ctx.cancel.check()?;
        let message = format!("the outcome of job {} is not known: {}", record.id, cause.message);
        Err(Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
            .with_hint("It may go on. See isochrone.jobs before repeating the statement."))
    })
}

/// Stores the job, and makes an attempt whenever no other session does, until it has ended.
async fn start_and_wait(
    session: &mut Session,
    alter: Alter<'_>,
    record: &Record,
    shadow: Box<Shadow>,
) -> Result<Outcome, Error> {
    let (ctx, mut shadow, mut is_stored) = (session.ctx.clone(), Some(shadow), false);
    loop {
        let turn = async {
            let _claim = Claim::take(ctx.db.jobs(), &record.key(), ctx.pid, "the job").await?;
            if !is_stored {
                record.insert(&**ctx.db.store()).await?;
                is_stored = true;
                ctx.db.jobs().wake();
            }
            make_attempt(session, alter, record, shadow.take()).await
        };
        let result = turn.await;
        match result {
            Err(error) if is_transient(&error) || error.sqlstate == SqlState::OBJECT_IN_USE => {}
            result => return result,
        }
        ctx.db.timer().sleep(POLL).await;
    }
}

/// Ends the job if its work was broken off by a cancel or a timeout. The end of the session is neither, and
/// nor is a node's lack of memory.
async fn heed_cancel(
    session: &mut Session,
    record: &Record,
    result: Result<Outcome, Error>,
) -> Result<Outcome, Error> {
    let ctx = session.ctx.clone();
    if result.is_ok() || !ctx.cancel.is_asked() || ctx.cancel.check().is_err() {
        return result;
    }
    // The switch may have locked the record.
    session.rollback();
    let error = ctx.cancel.error();
    if error.sqlstate == SqlState::OUT_OF_MEMORY {
        return Err(error);
    }
    let end = async { outcome(&ctx, &record.abort(&**ctx.db.store(), &error).await?).await };
    ctx.db.timer().timeout(CANCEL_WAIT_MAX, end).await.unwrap_or_else(|| Err(error.clone()))
}

/// The outcome of a job that another transaction may have ended; 40001 if it runs.
async fn outcome(ctx: &SessionContext, record: &Record) -> Result<Outcome, Error> {
    if record.runs() {
        return Err(Error::new(SqlState::SERIALIZATION_FAILURE, "the job goes on"));
    }
    if let Some(error) = record.failure() {
        return Ok(Err(error));
    }
    // Whoever committed the switch may have failed before it told the gateways (CAT3).
    ctx.db.catalog().expect_version(newest_version(ctx.db.store()).await?);
    ctx.db.settle().await?;
    gateways::confirm(&ctx.db).await;
    Ok(Ok(()))
}

/// Makes one attempt at a job that the caller has claimed. `shadow` comes from an earlier rehearsal.
async fn make_attempt(
    session: &mut Session,
    alter: Alter<'_>,
    record: &Record,
    shadow: Option<Box<Shadow>>,
) -> Result<Outcome, Error> {
    let ctx = session.ctx.clone();
    let record = record.begin_attempt(&**ctx.db.store()).await?;
    if !record.runs() {
        return outcome(&ctx, &record).await;
    }
    let attempt = record.attempt();
    let work: BoxFuture<'_, _> = Box::pin(rewrite(session, alter, attempt, shadow));
    let result = tokio::select! {
        biased;
        result = work => result,
        error = attempt.watch(&ctx.db, &ctx.activity) => Err(error),
    };
    let Err(error) = result else { return Ok(Ok(())) };
    session.rollback();
    if ctx.cancel.is_asked() {
        return Err(ctx.cancel.error());
    }
    // The message may quote rows.
    tracing::info!(job = record.id, sqlstate = error.sqlstate.code(), "an attempt at a rewrite has failed");
    let kept = ctx.db.storable_error(record.database, [attempt.table], &error);
    let ended = outcome(&ctx, &attempt.fail(&**ctx.db.store(), &kept).await?).await?;
    // The record keeps only some fields of the error.
    Ok(ended.map_err(|stored| if stored.message == kept.message { error } else { stored }))
}

/// Step 1. Without a shadow table, the statement has been committed.
async fn rehearse(
    session: &mut Session,
    Alter(alter, text): Alter<'_>,
    attempt: Option<Attempt>,
) -> Result<Option<Box<Shadow>>, Error> {
    session.txn.yield_to_traffic();
    let Made::Shadow(Some(shadow)) = with_ddl(session, Job::Rehearse(alter, text, attempt)).await? else {
        return session.commit().await.map(|_| None);
    };
    // OR3.
    session.rollback();
    Ok(Some(shadow))
}

async fn rewrite(
    session: &mut Session,
    alter: Alter<'_>,
    attempt: Attempt,
    mut shadow: Option<Box<Shadow>>,
) -> Result<(), Error> {
    if shadow.is_none() {
        shadow = rehearse(session, alter, Some(attempt)).await?;
    }
    let Some(mut shadow) = shadow else { return Ok(()) };
    shadow.copy().await?;
    let (mut shadow, mut switches) = (Mutex::new(*shadow), 1);
    loop {
        shadow.get_mut().converge().await?;
        match switch(session, alter, attempt, &shadow).await {
            Ok(()) => {
                shadow.get_mut().mark_published();
                return Ok(());
            }
            Err(error) if error.is_retryable() && switches < SWITCHES_MAX => {
                tracing::debug!(%error, "the switch of a concurrent rewrite is tried again");
                session.rollback();
                switches += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn switch(
    session: &mut Session,
    Alter(alter, text): Alter<'_>,
    attempt: Attempt,
    shadow: &Mutex<Shadow>,
) -> Result<(), Error> {
    session.txn.yield_to_traffic();
    with_ddl(session, Job::Switch(alter, text, attempt, shadow)).await?;
    session.commit().await.map(drop)
}
