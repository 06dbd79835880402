//! The owners of consumer groups and transactional ids, and the privileges on them.
//!
//! Clients make up such names freely, so the first use writes only a row that names its role. GRANT and
//! OWNER TO *register* a name: it becomes an object of the schema `topics`, whose grants alone then count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::objects::Definition;
use isochrone_catalog::topics::SCHEMA;
use isochrone_kv::KvTxn;
use isochrone_syntax::ast::ObjectKind;
use isochrone_topics::{Authority, Caller, Resource};
use isochrone_types::Error;

use crate::topics::sql_error;

/// What statements call it.
pub fn kind_of(resource: Resource) -> ObjectKind {
    match resource {
        Resource::Group => ObjectKind::ConsumerGroup,
        Resource::TransactionalId => ObjectKind::TransactionalId,
    }
}

/// The inverse.
pub fn resource_of(kind: ObjectKind) -> Option<Resource> {
    Resource::ALL.into_iter().find(|resource| kind_of(*resource) == kind)
}

/// The definition of a registered name.
pub fn definition_of(resource: Resource) -> Definition {
    match resource {
        Resource::Group => Definition::ConsumerGroup,
        Resource::TransactionalId => Definition::TransactionalId,
    }
}

/// The consumer groups and transactional ids of one database.
#[derive(Clone)]
pub struct Resources(Arc<CatalogSnapshot>);

impl Resources {
    /// With the roles and grants of this catalog.
    pub fn of(catalog: &Arc<CatalogSnapshot>) -> Resources {
        Resources(catalog.clone())
    }

    /// A role, as groups and transactional ids know it.
    pub fn caller(&self, role: u32) -> Caller {
        Caller { database: self.0.database, role, authority: Arc::new(self.clone()) }
    }

    /// The oid of a name that is registered.
    pub fn oid(&self, resource: Resource, name: &str) -> Option<u32> {
        self.0.objects.named(kind_of(resource), name).next().map(|object| object.oid)
    }

    /// The owner of a name, given the one in its row. Earlier releases have left rows of dropped roles.
    pub fn owner(&self, resource: Resource, name: &str, stored: Option<u32>) -> Option<u32> {
        let registered = self.oid(resource, name).map(|oid| self.0.owner(oid));
        registered.or(stored.filter(|owner| self.0.roles.0.contains_key(owner)))
    }

    /// Whether one of these roles owns a consumer group or a transactional id.
    pub async fn has_one_of(&self, txn: &mut dyn KvTxn, roles: &BTreeSet<u32>) -> Result<bool, Error> {
        for resource in Resource::ALL {
            if self.owners(txn, resource).await?.values().any(|owner| roles.contains(owner)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// All names that are used or registered, with their owners, which may have been dropped.
    pub async fn owners(
        &self,
        txn: &mut dyn KvTxn,
        resource: Resource,
    ) -> Result<BTreeMap<String, u32>, Error> {
        let stored = resource.stored_owners(txn, self.0.database).await.map_err(sql_error)?;
        let mut owners = BTreeMap::from_iter(stored);
        for object in self.0.objects.all().filter(|object| object.definition == definition_of(resource)) {
            owners.insert(object.name.clone(), self.0.owner(object.oid));
        }
        Ok(owners)
    }

    /// May a role take a name that has no owner? It needs a topic for it, or the right to create one.
    fn may_claim(&self, role: u32, resource: Resource) -> bool {
        let creates = match self.0.schema_oid(SCHEMA) {
            Some(schema) => self.0.allows(role, schema, Kind::Schema, "C"),
            None => self.0.allows(role, self.0.database, Kind::Database, "C"),
        };
        let letter = if resource == Resource::Group { "r" } else { "a" };
        creates || self.0.topics().any(|topic| self.0.allows_topic(role, topic, letter))
    }
}

impl Authority for Resources {
    fn admit(&self, role: u32, resource: Resource, name: &str, stored: Option<u32>) -> Option<u32> {
        if let Some(oid) = self.oid(resource, name) {
            return self.0.allows(role, oid, Kind::Object, "U").then(|| self.0.owner(oid));
        }
        match stored {
            Some(owner) if self.acts_as(role, owner) => Some(owner),
            Some(owner) if self.0.roles.0.contains_key(&owner) => None,
            _ => self.may_claim(role, resource).then_some(role),
        }
    }

    fn acts_as(&self, role: u32, owner: u32) -> bool {
        self.0.roles.is_superuser(role) || self.0.effective_roles(role).contains(&owner)
    }
}
