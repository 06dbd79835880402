//! Change topics as a kind of job. One node at a time feeds each ([`Feed`]), and drops its slot when it is gone.
//!
//! After an error the job notes it, and some node begins again within seconds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, Timestamp};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::store::descriptor_key;
use isochrone_changes::topic::Feed;
use isochrone_gateway::database::Database;
use isochrone_jobs::state::{self, Space};
use isochrone_jobs::{JobKind, JobStatus, Ownership, Unfinished};
use isochrone_kv::BoxFuture;
use isochrone_log::slots::Slot;
use isochrone_types::{Error, SqlState};
use tokio::sync::{Notify, oneshot};

use crate::session::frontend::{Frontend, WeakFrontend};

/// How long CREATE TOPIC waits for the slot. A database's first slot waits for its open writers.
const START_WAIT_MAX: Duration = Duration::from_secs(10);

/// The database of a change topic, its oid and its table id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id(u32, u32, u32);

impl Id {
    fn slot(self) -> String {
        Slot::name_for_topic(self.1, self.2)
    }

    /// By the stored catalog, because this node may not have heard of a new topic.
    async fn stored(self, db: &Database) -> Result<Option<TableDescriptor>, Error> {
        let row = state::get(&**db.store(), &descriptor_key(self.0, self.1)).await?;
        Ok(match row.map(codec::decode).transpose()? {
            Some(Descriptor::Table(table)) if table.table_id == self.2 => Some(table),
            _ => None,
        })
    }

    async fn note_error(self, db: &Database, error: Option<&Error>) -> Result<(), Error> {
        let row = error.map(|error| Bytes::from(error.message.to_string()));
        state::update(&**db.store(), &Space::TopicError.key(self.slot()), |_| Ok(row.clone())).await
    }
}

fn all(db: &Database) -> Vec<(Id, Arc<TableDescriptor>)> {
    let root = db.catalog().current();
    let topics = root.everywhere().flat_map(|catalog| {
        catalog.topics().map(|table| (Id(catalog.database, table.oid, table.table_id), table.clone()))
    });
    topics.filter(|(_, table)| table.topic_source().is_some()).collect()
}

/// Starts the job of a new topic. True when it has its slot, so that later commits are changes and not part of
/// its snapshot.
pub(crate) async fn start(frontend: &Arc<Frontend>, oid: u32) -> bool {
    let (db, (opened, has_opened)) = (frontend.database(), oneshot::channel());
    let Some((id, _)) = all(db).into_iter().find(|(id, _)| id.1 == oid) else { return true };
    db.jobs().start(Box::pin(work(frontend.clone(), id, Some(opened))));
    let has_slot = async {
        if has_opened.await.is_err() {
            // Another node has been quicker.
            while !Slot::get(&**db.store(), &id.slot())
                .await
                .is_ok_and(|slot| slot.is_some_and(|slot| !slot.temporary))
            {
                db.timer().sleep(START_WAIT_MAX / 100).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = has_slot => true,
        () = db.timer().sleep(START_WAIT_MAX) => false,
    }
}

async fn work(frontend: Arc<Frontend>, id: Id, opened: Option<oneshot::Sender<()>>) -> Result<(), Error> {
    let db = frontend.database();
    if let Some(table) = id.stored(db).await? {
        let session = frontend.own_session(id.0).await?;
        let (consumer, progress, terminated) = (session.consumer()?, Notify::new(), session.terminated());
        let feed = async {
            let feed = Feed::open(consumer, &table).await?;
            opened.map(|opened| opened.send(()));
            feed.run(|| progress.notify_one()).await
        };
        let clear_error = async {
            progress.notified().await;
            let _shown_a_while_longer = id.note_error(db, None).await;
            std::future::pending().await
        };
        let fed = tokio::select! {
            biased;
            error = terminated => Err(error),
            fed = Box::pin(feed) => fed,
            never = clear_error => never,
        };
        match fed {
            Err(error) if error.sqlstate == SqlState::OBJECT_IN_USE => return Err(error),
            Err(error) if id.stored(db).await?.is_some() => {
                // The message may quote rows.
                tracing::warn!(
                    topic = table.name,
                    sqlstate = error.sqlstate.code(),
                    "a change topic is held up: see isochrone.jobs"
                );
                return id.note_error(db, Some(&db.storable_error(id.0, table.topic_source(), &error))).await;
            }
            _ => {}
        }
    }
    if id.stored(db).await?.is_none() {
        id.note_error(db, None).await?;
        // Without a session, because the database may be gone too.
        let _claim = Slot::claim(db.jobs(), &id.slot(), 0, false).await?;
        if let Some(slot) = Slot::get(&**db.store(), &id.slot()).await? {
            slot.remove(&**db.store()).await?;
        }
    }
    Ok(())
}

pub(crate) struct ChangeTopics(pub WeakFrontend);

impl JobKind for ChangeTopics {
    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        Box::pin(async move {
            let frontend = self.0.upgrade()?;
            let db = frontend.database();
            if db.topics().is_err() {
                return Ok(Vec::new());
            }
            let mut ids = BTreeSet::from_iter(all(db).into_iter().map(|(id, _)| id));
            for slot in Slot::all(&**db.store()).await? {
                ids.extend(
                    Slot::topic_in(&slot.name).map(|(oid, table_id)| Id(slot.database, oid, table_id)),
                );
            }
            let job = |id: Id| Unfinished {
                ownership: Ownership::Claim(Space::Slot.key(id.slot())),
                resume: Box::pin(work(frontend.clone(), id, None)),
            };
            Ok(ids.into_iter().map(job).collect())
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async {
            let (frontend, mut jobs) = (self.0.upgrade()?, Vec::new());
            for (id, table) in all(frontend.database()) {
                let error =
                    state::get(&**frontend.database().store(), &Space::TopicError.key(id.slot())).await?;
                jobs.push(JobStatus {
                    id: table.oid.into(),
                    kind: "change topic",
                    description: table.name.clone(),
                    database: Some(id.0),
                    is_private: false,
                    role: None,
                    state: "running",
                    fraction: 1.0,
                    started: Timestamp::from_micros(
                        table.topic.as_ref().map_or(0, |topic| topic.created_ms as u64 * 1_000),
                    ),
                    error: String::from_utf8_lossy(&error.unwrap_or_default()).into_owned(),
                });
            }
            Ok(jobs)
        })
    }
}
