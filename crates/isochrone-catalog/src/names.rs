//! Names: what a possibly qualified name stands for, as PostgreSQL resolves it. Whatever a statement names (in FROM, as a
//! target, in DDL, COPY, `regclass`), it is looked up here.
//!
//! Invariants
//!   NA1  Without a schema, a name is looked up in `pg_temp` and `pg_catalog`, unless the path says where they stand, and then in the
//!        schemas of the path that exist, in their order. The first relation of that name is meant, of whatever kind it is.
//!   NA2  Without a schema, an object is made in the first schema of the path that exists; without one there it is 3F000.
//!
//! Names in stored expressions are not the session's: see [`crate::stored`].

mod collations;
mod extensions;
mod objects;
mod permissions;
mod routines;
pub mod stored;
mod types;

use std::sync::Arc;

use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::{Error, SqlState, Type};

use crate::dialect::Dialect;
use crate::host::Host;
use crate::links::Link;
use crate::registry::{Registry, SystemTable};
use crate::schemas::{ALIAS, SYSTEM};
use crate::snapshot::{CatalogSnapshot, Object, VIRTUAL_SCHEMAS, index_oid};

/// The extension that gives its schema names for two views of the schema `isochrone`.
const STATEMENTS: &str = "pg_stat_statements";

/// What a name stands for.
#[derive(Clone)]
pub enum Found {
    /// Something that users made.
    Stored(Object),
    /// A table of the system.
    Computed(Arc<SystemTable>),
}

impl Found {
    /// Its oid.
    pub fn oid(&self) -> u32 {
        match self {
            Found::Stored(Object::Table(oid) | Object::Sequence(oid)) => *oid,
            Found::Stored(Object::Index(table, index)) => index_oid(*table, *index),
            Found::Computed(t) => t.oid,
        }
    }
}

/// The names of one catalog under one search path.
#[derive(Clone)]
pub struct Names {
    /// The gateway.
    pub db: Arc<dyn Host>,
    /// The catalog of the session's database.
    pub snapshot: Arc<CatalogSnapshot>,
    /// The name of that database.
    pub database: Arc<str>,
    /// The search path.
    pub path: Arc<[String]>,
    /// The current role. Schemas that it may not use are left out of the path.
    pub role: u32,
    /// The stored definition that names are looked up for; `None` for a session.
    pub origin: Option<crate::origin::Origin>,
    /// The session's name for the first superuser, if it logged in under an unknown name.
    pub alias: Option<Arc<str>>,
    /// Which system catalogs there are.
    pub dialect: Dialect,
}

impl Names {
    /// The system tables and functions.
    pub fn registry(&self) -> &'static Registry {
        self.db.registry(self.dialect)
    }

    /// All databases that one can connect to: name and oid.
    pub fn databases(&self) -> Vec<(Arc<str>, u32)> {
        let root = self.db.committed();
        let others = root.databases().filter(|(name, _)| ***name != *self.db.name());
        std::iter::once((self.db.name().into(), root.database))
            .chain(others.map(|(name, oid)| (name.clone(), oid)))
            .collect()
    }

    /// The catalog of a database: the session's own, or the committed one of another.
    pub fn catalog_of(&self, database: u32) -> Arc<CatalogSnapshot> {
        if database == self.snapshot.database {
            self.snapshot.clone()
        } else {
            self.db.committed().of(database)
        }
    }

    /// The oid of a database.
    pub fn database_oid(&self, name: &str) -> Option<u32> {
        self.databases().into_iter().find(|(n, _)| **n == *name).map(|(_, oid)| oid)
    }

    /// Is there such a schema?
    pub fn has_schema(&self, schema: &str) -> bool {
        self.snapshot.schema_oid(schema).is_some()
    }

    /// The schemas that a bare name is looked up in (NA1). `implicit`: with `pg_catalog` where the path does not name it.
    pub fn schemas(&self, implicit: bool) -> Vec<&str> {
        let mut found = Vec::with_capacity(self.path.len() + 1);
        let path = || self.path.iter().map(|s| self.snapshot.resolve(s));
        if implicit {
            let first = self.snapshot.temporary.as_deref().into_iter().chain([SYSTEM]);
            found.extend(first.filter(|schema| !path().any(|s| s == *schema)));
        }
        for schema in path().filter(|s| self.has_schema(s) && self.require_on_schema(s, "U").is_ok()) {
            if !found.contains(&schema) {
                found.push(schema);
            }
        }
        found
    }

    fn find_in(&self, schema: &str, name: &str) -> Option<Found> {
        match self.snapshot.object(schema, name) {
            Some(object) => Some(Found::Stored(object)).filter(|found| self.admits(schema, found.oid())),
            None if name.starts_with(STATEMENTS) && self.extension_schema(STATEMENTS) == Some(schema) => {
                self.registry().table("isochrone", name).map(Found::Computed)
            }
            None => self.registry().table(schema, name).map(Found::Computed),
        }
    }

    /// A composite type hides the relations after it (NA1), but not from the definitions of earlier releases.
    fn find_on_path(&self, name: &str) -> Option<Found> {
        let is_open = |schema: &&str| self.origin.is_some() || self.composite_in(schema, name).is_none();
        self.schemas(true).into_iter().take_while(is_open).find_map(|schema| self.find_in(schema, name))
    }

    fn composite_in(&self, schema: &str, name: &str) -> Option<u32> {
        let mut named = self
            .snapshot
            .types
            .with(&[Link::name(name)])
            .filter(|t| matches!(t.ty, Type::Composite(_)) && t.name == name);
        let found = named.find(|t| self.snapshot.schema_oid(schema) == Some(t.schema))?;
        self.admits(schema, found.ty.oid()).then_some(found.parts.oid)
    }

    /// The oid in `pg_class` of the composite type of this name, unless another relation hides it.
    pub fn composite_named(&self, name: &Name) -> Option<u32> {
        let schemas = name.schema.as_deref().map_or_else(|| self.schemas(true), |s| vec![s]);
        let mut open = schemas.into_iter().take_while(|schema| self.find_in(schema, &name.name).is_none());
        open.find_map(|schema| self.composite_in(schema, &name.name))
    }

    /// What the name stands for, if anything. 0A000 when it names another database.
    pub fn find(&self, name: &Name) -> Result<Option<Found>, Error> {
        if name.database.as_ref().is_some_and(|d| **d != *self.database) {
            let message = format!("cross-database references are not implemented: \"{name}\"");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(match &name.schema {
            Some(schema) => self.find_in(schema, &name.name),
            None => self.find_on_path(&name.name),
        })
    }

    /// What the name stands for; 42P01 or 3F000 when there is no such thing.
    pub fn get(&self, name: &Name) -> Result<Found, Error> {
        self.find(name)?.ok_or_else(|| self.missing(name))
    }

    /// The value of a `regclass`, which may also name a composite type.
    pub fn class_oid(&self, name: &Name) -> Result<u32, Error> {
        let found = self.find(name)?.map(|found| found.oid());
        found.or_else(|| self.composite_named(name)).ok_or_else(|| self.missing(name))
    }

    /// The error for a relation that is not there.
    pub fn missing(&self, name: &Name) -> Error {
        match &name.schema {
            Some(schema) if !self.has_schema(schema) => no_schema(schema),
            _ => no_relation(Some(self), name),
        }
    }

    /// Is an object of that name made in the temporary schema, which need not be there yet?
    pub fn creates_temporary(&self, name: &Name) -> bool {
        let schema =
            name.schema.as_ref().or_else(|| self.path.iter().find(|s| *s == ALIAS || self.has_schema(s)));
        schema.is_some_and(|s| s == ALIAS || self.snapshot.temporary.as_ref() == Some(s))
    }

    /// The schema that a permanent object of that name is made in (NA2).
    pub fn schema_for(&self, name: &Name) -> Result<String, Error> {
        if self.creates_temporary(name) {
            return Err(Error::unsupported("putting this object into the temporary schema"));
        }
        let schema = match &name.schema {
            Some(schema) if !self.has_schema(schema) => return Err(no_schema(schema)),
            Some(schema) => schema.as_str(),
            None => self.schemas(false).first().copied().ok_or_else(|| {
                Error::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected to create in")
            })?,
        };
        if VIRTUAL_SCHEMAS.contains(&schema) {
            let message = format!("permission denied to create \"{schema}.{}\"", name.name);
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                .with_detail("System catalog modifications are currently disallowed."));
        }
        self.require_on_schema(schema, "C")?;
        Ok(schema.to_string())
    }

    /// Does the bare name stand for this object?
    pub fn is_visible(&self, name: &str, oid: u32) -> bool {
        self.find_on_path(name).is_some_and(|f| f.oid() == oid)
    }

    /// Schema and name of a relation.
    pub fn name_of(&self, oid: u32) -> Option<(String, String)> {
        let (schema, name) = match self.snapshot.name_of(oid) {
            Some(found) => found,
            None => self.registry().tables().find(|t| t.oid == oid).map(|t| (t.schema, t.name))?,
        };
        Some((schema.to_string(), name.to_string()))
    }

    /// A relation as `regclass` shows it: quoted where need be, and qualified when the bare name does not stand for it.
    pub fn shown(&self, oid: u32) -> Option<String> {
        let (schema, name) = self.name_of(oid)?;
        let bare = quote_ident(&name);
        Some(if self.is_visible(&name, oid) { bare } else { format!("{}.{bare}", quote_ident(&schema)) })
    }
}

/// 42P01, or 42809 if a composite type has the name.
pub fn no_relation(names: Option<&Names>, name: &Name) -> Error {
    match names.and_then(|names| names.composite_named(name)) {
        Some(_) => Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is a composite type", name.name)),
        None => Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")),
    }
}

/// 3F000.
pub fn no_schema(schema: &str) -> Error {
    Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_texts() {
        let parts = |text: &str| {
            let n = Name::parse(text).unwrap();
            [n.database, n.schema, Some(n.name)].into_iter().flatten().collect::<Vec<_>>()
        };
        assert_eq!(parts(" Orders "), ["orders"]);
        assert_eq!(parts("App . \"Order \"\"x\"\".y\""), ["app", "Order \"x\".y"]);
        assert_eq!(parts("db.app.t"), ["db", "app", "t"]);
        for (text, code) in
            [("", "42602"), ("a..b", "42602"), ("\"a", "42602"), ("a b", "42602"), ("a.b.c.d", "42601")]
        {
            assert_eq!(Name::parse(text).unwrap_err().sqlstate.code(), code, "{text}");
        }
    }
}
