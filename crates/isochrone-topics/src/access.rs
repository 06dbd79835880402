//! Who may use a consumer group or a transactional id.
//!
//! The row of each names the role that has used it first. Roles and grants lie in the catalog, which is above
//! this crate and decides as an [`Authority`].

use std::sync::Arc;

use isochrone_base::{Bytes, Key};
use isochrone_kv::{KvTxn, Lock};

use crate::error::{Code, Result};
use crate::groups::Group;
use crate::rows::{self, GROUP, NAME_BYTES_MAX, TRANSACTION};
use crate::service::Topics;
use crate::stored::Stored;
use crate::topic::Topic;
use crate::transactions::Transaction;

/// What clients name beside topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    /// A consumer group.
    Group,
    /// A transactional id.
    TransactionalId,
}

/// The roles and grants of a database. `stored` is the owner that a row names, if there is a row.
pub trait Authority: Send + Sync {
    /// If the role may use this name, the owner that its row is to have.
    fn admit(&self, role: u32, resource: Resource, name: &str, stored: Option<u32>) -> Option<u32>;
    /// Has the role the privileges of this owner?
    fn acts_as(&self, role: u32, owner: u32) -> bool;
}

/// Who asks for a group or a transactional id.
#[derive(Clone)]
pub struct Caller {
    /// The oid of the database that these belong to.
    pub database: u32,
    /// Its role.
    pub role: u32,
    /// It decides what the role may do.
    pub authority: Arc<dyn Authority>,
}

impl Caller {
    /// [`Authority::admit`], or the refusal.
    pub fn admit(&self, resource: Resource, name: &str, stored: Option<u32>) -> Result<u32> {
        self.authority.admit(self.role, resource, name, stored).ok_or_else(|| {
            let code = match resource {
                Resource::Group => Code::GROUP_AUTHORIZATION_FAILED,
                Resource::TransactionalId => Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            };
            code.because(format!("permission denied for {} {name:?}", resource.noun()))
        })
    }
}

impl Resource {
    /// Both kinds.
    pub const ALL: [Resource; 2] = [Resource::Group, Resource::TransactionalId];

    /// What messages call it.
    pub fn noun(self) -> &'static str {
        if self == Resource::Group { "consumer group" } else { "transactional id" }
    }

    /// Refuses a name that none can have.
    pub(crate) fn check_name(self, name: &str) -> Result<()> {
        match self {
            Resource::Group => crate::groups::check_name(name).map(drop),
            Resource::TransactionalId if (1..=NAME_BYTES_MAX).contains(&name.len()) => Ok(()),
            Resource::TransactionalId => {
                Err(Code::INVALID_REQUEST
                    .because(format!("a transactional id has 1 to {NAME_BYTES_MAX} bytes")))
            }
        }
    }

    fn key(self, database: u32, name: &str) -> Key {
        rows::key(database, if self == Resource::Group { GROUP } else { TRANSACTION }, name.as_bytes())
    }

    fn owner_in(self, row: Bytes) -> Result<u32> {
        Ok(if self == Resource::Group { Group::decode(row)?.owner } else { Transaction::decode(row)?.owner })
    }

    /// The names that have rows, each with the owner that its row names.
    pub async fn stored_owners(self, txn: &mut dyn KvTxn, database: u32) -> Result<Vec<(String, u32)>> {
        let rows = rows::scan_with(txn, &self.key(database, ""), |row| self.owner_in(row)).await?;
        Ok(rows
            .into_iter()
            .map(|(name, owner)| (String::from_utf8_lossy(&name).into_owned(), owner))
            .collect())
    }

    /// Locks the row of a name, and gives the owner that it names.
    pub async fn lock(self, txn: &mut dyn KvTxn, database: u32, name: &str) -> Result<Option<u32>> {
        self.check_name(name)?;
        txn.get_newest(&self.key(database, name), Lock::Exclusive)
            .await?
            .map(|row| self.owner_in(row))
            .transpose()
    }

    /// Changes the owner that a row names, if there is a row. Members, offsets and open transactions stay.
    pub async fn set_owner(self, txn: &mut dyn KvTxn, database: u32, name: &str, owner: u32) -> Result<()> {
        let key = self.key(database, name);
        let Some(row) = txn.get_newest(&key, Lock::Exclusive).await? else { return Ok(()) };
        let row = match self {
            Resource::Group => Group { owner, ..Group::decode(row)? }.encode(),
            Resource::TransactionalId => {
                let mut transaction = Transaction::decode(row)?;
                transaction.owner = owner;
                transaction.encode()
            }
        };
        Ok(txn.put(key, Some(row))?)
    }
}

impl Topics {
    /// Removes a group with its offsets in these topics, or a transactional id, whose open transaction
    /// aborts. The transaction must have locked it. Returns whether there were offsets.
    pub async fn remove(
        &self,
        txn: &mut dyn KvTxn,
        database: u32,
        resource: Resource,
        name: &str,
        topics: &[Topic],
    ) -> Result<bool> {
        let mut had_offsets = false;
        match resource {
            Resource::TransactionalId => self.abort_in(txn, database, name).await?,
            Resource::Group => {
                for topic in topics {
                    for partition in crate::offsets::of_group(txn, topic, name).await?.into_keys() {
                        crate::offsets::put(txn, name, (topic.id, partition), None)?;
                        had_offsets = true;
                    }
                }
            }
        }
        txn.put(resource.key(database, name), None)?;
        Ok(had_offsets)
    }
}
