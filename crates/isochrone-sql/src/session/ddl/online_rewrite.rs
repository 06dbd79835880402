//! ALTER TABLE .. CONCURRENTLY: runs the steps of [`isochrone_ddl::bulk::online`] in transactions of their own.

use isochrone_ddl::bulk::online::{NAME, Shadow};
use isochrone_syntax::ast::AlterRelation;
use isochrone_types::Error;
use tokio::sync::Mutex;

use super::{Job, Made, with_ddl};
use crate::session::Session;
use crate::session::transaction::inside_transaction;

/// How often the statement begins, if other DDL or a failure spoils its copy.
const COPIES_MAX: usize = 3;
/// How often the switch is tried with one copy.
const SWITCHES_MAX: usize = 20;

pub(super) async fn run(
    session: &mut Session,
    alter: &AlterRelation,
    text: &str,
    last: bool,
) -> Result<(), Error> {
    if !session.is_alone(last) {
        return Err(inside_transaction(NAME));
    }
    let mut copies = 1;
    loop {
        let Err(error) = rewrite(session, alter, text).await else { return Ok(()) };
        session.rollback();
        if !error.is_retryable() || copies == COPIES_MAX {
            return Err(error);
        }
        tracing::info!(%error, "a concurrent rewrite begins again");
        copies += 1;
    }
}

async fn rewrite(session: &mut Session, alter: &AlterRelation, text: &str) -> Result<(), Error> {
    session.txn.yield_to_traffic();
    let Made::Shadow(Some(mut shadow)) = with_ddl(session, Job::Rehearse(alter, text)).await? else {
        return session.commit().await.map(drop);
    };
    // OR3.
    session.rollback();
    shadow.copy().await?;
    let (mut shadow, mut switches) = (Mutex::new(*shadow), 1);
    loop {
        shadow.get_mut().converge().await?;
        match switch(session, alter, text, &shadow).await {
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
    alter: &AlterRelation,
    text: &str,
    shadow: &Mutex<Shadow>,
) -> Result<(), Error> {
    session.txn.yield_to_traffic();
    with_ddl(session, Job::Switch(alter, text, shadow)).await?;
    session.commit().await.map(drop)
}
