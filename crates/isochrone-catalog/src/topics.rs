//! Topics in the catalog: they are relations of one schema, found by name and read as tables.

use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_base::version;
use isochrone_kv::BoxFuture;
pub use isochrone_syntax::ast::TOPICS as SCHEMA;
use isochrone_topics::{Code, Topic, Topics};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState, Type, upgrade};

use crate::database::Database;
use crate::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::grants::Kind;
use crate::relation::{VirtualContext, VirtualTable};
use crate::{CatalogSnapshot, Names};

/// The columns of every topic.
pub const COLUMNS: &[(&str, Type)] = &[
    ("partition", Type::Int4),
    ("offset", Type::Int8),
    ("timestamp", Type::Timestamptz(None)),
    ("key", Type::Bytea),
    ("value", Type::Bytea),
    ("headers", Type::Jsonb),
    ("key_text", Type::Text),
    ("value_text", Type::Text),
];

/// A topic in FROM. The executor reads it a page at a time.
pub struct TopicTable(pub Arc<TableDescriptor>);

impl VirtualTable for TopicTable {
    fn oid(&self) -> Option<u32> {
        Some(self.0.oid)
    }

    fn schema(&self) -> &str {
        &self.0.schema
    }

    fn name(&self) -> &str {
        &self.0.name
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &self.0.columns
    }

    fn rows<'a>(&'a self, _: VirtualContext<'a>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>, Error>> {
        Box::pin(async { Err(Error::internal("a topic is not read at once")) })
    }
}

/// What SQL says of an error of a topic.
pub fn sql_error(error: isochrone_topics::Error) -> Error {
    let (code, why) = match error {
        isochrone_topics::Error::Store(error) => return kv_error(error),
        isochrone_topics::Error::Refused(code, why) => (code, why),
    };
    let sqlstate = match code {
        Code::OFFSET_OUT_OF_RANGE => isochrone_log::retention::TOO_OLD,
        Code::MESSAGE_TOO_LARGE => SqlState::PROGRAM_LIMIT_EXCEEDED,
        Code::GROUP_AUTHORIZATION_FAILED | Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
            SqlState::INSUFFICIENT_PRIVILEGE
        }
        Code::NON_EMPTY_GROUP | Code::PRODUCER_FENCED => SqlState::OBJECT_IN_USE,
        Code::STORAGE_ERROR => SqlState::DISK_FULL,
        _ => return Error::invalid_parameter(why),
    };
    Error::new(sqlstate, why)
}

impl Database {
    /// This node's side of the topics. 0A000 before the upgrade is finished, and on a store without a log.
    pub fn topics(&self) -> Result<&Arc<Topics>, Error> {
        let topics = self.topics.as_ref().filter(|_| self.store().has_version(version::TOPICS));
        topics.ok_or_else(|| upgrade::unsupported("a topic"))
    }
}

impl CatalogSnapshot {
    /// The topics of this database.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TableDescriptor>> {
        self.schema_oid(SCHEMA).into_iter().flat_map(|_| self.tables()).filter(|table| table.topic.is_some())
    }

    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<&Arc<TableDescriptor>> {
        self.table(SCHEMA, name).map(|entry| &entry.table).filter(|table| table.topic.is_some())
    }

    /// Has a role one of these privileges on a topic, and USAGE of its schema?
    pub fn allows_topic(&self, role: u32, topic: &TableDescriptor, letters: &str) -> bool {
        self.schema_oid(SCHEMA).is_some_and(|schema| self.allows(role, schema, Kind::Schema, "U"))
            && self.allows(role, topic.oid, Kind::Table, letters)
    }
}

impl Names {
    /// The topic of this name, on which `role` has this privilege.
    pub fn topic(&self, name: &str, role: u32, letter: &str) -> Result<Topic, Error> {
        let missing = || Error::new(SqlState::UNDEFINED_TABLE, format!("topic \"{name}\" does not exist"));
        let table = self.snapshot.topic(name).ok_or_else(missing)?;
        let topic = table.as_topic().filter(|_| self.snapshot.allows_topic(role, table, letter));
        topic.ok_or_else(|| self.no_privilege(table.oid, Kind::Table))
    }
}

/// The upkeep of the partitions that this node leads. It ends with the database.
pub fn background_tasks(db: &Arc<Database>) -> Option<BoxFuture<'static, ()>> {
    let (weak, listed) = (Arc::downgrade(db), Arc::new(Mutex::new((0, Arc::<[Arc<Topic>]>::default()))));
    Some(db.topics.as_ref()?.background_tasks(Box::new(move || {
        let (db, listed) = (weak.upgrade(), listed.clone());
        Box::pin(async move {
            let db = db?;
            db.settle().await.ok()?;
            let (root, (stamp, known)) = (db.catalog().current(), &mut *lock(&listed));
            if std::mem::replace(stamp, root.stamp) != root.stamp {
                let tables = root.everywhere().flat_map(CatalogSnapshot::topics);
                let all: Arc<[_]> = tables.filter_map(|table| table.as_topic()).map(Arc::new).collect();
                if all != *known {
                    *known = all;
                }
            }
            Some(known.clone())
        })
    })))
}
