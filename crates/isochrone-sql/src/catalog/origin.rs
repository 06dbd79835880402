//! Name lookup for a stored definition that did not record the oid of the object it names.
//!
//! Such a name is looked up again at each use, in the session of any role. That role must have no say in the
//! result, or its own code would run with the privileges of the definition's owner.
//!
//! Invariant
//!   OG1  The lookup ignores the session's search path and temporary schema. It finds only objects that are older
//!        than the definition, or whose owner has the privileges of the definition's owner.
//!
//! [`Names::search_for`] has the one exception. Age is read from oids, which are given out in ascending order.

use std::sync::Arc;

use isochrone_types::types::ENUM_OIDS;
use isochrone_types::{Error, Type};

use super::roles::SUPERUSER;
use super::temporary::is_temporary;
use super::{CatalogSnapshot, Names};

/// The age and the owner of a definition.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Objects with a lower serial number are older.
    serial: u32,
    owner: u32,
}

impl CatalogSnapshot {
    /// The origin of a relation, a routine or a type.
    pub fn origin(&self, oid: u32) -> Origin {
        let (serial, owned) = match Type::from_oid(oid).map(|ty| ty.element().unwrap_or(ty)) {
            Some(Type::Enum(oid)) => ((oid - ENUM_OIDS.start) / 2, oid),
            Some(ty) if let Some(defined) = self.types.get(&ty.oid()) => (defined.parts.oid, ty.oid()),
            Some(ty) if let Some(table) = ty.relation() => (table, table),
            _ => (self.index_by_oid(oid).map_or(oid, |(table, _)| table.oid), oid),
        };
        Origin { serial, owner: self.owner(owned) }
    }

    /// May a definition of this origin use the object?
    pub fn admits(&self, definition: Origin, object: u32) -> bool {
        let object = self.origin(object);
        object.serial < definition.serial || self.roles.has_privileges_of(object.owner, definition.owner)
    }
}

impl Origin {
    /// The origin of a definition whose age is not known.
    pub fn of_role(owner: u32) -> Origin {
        Origin { serial: 0, owner }
    }
}

impl Names {
    /// May a lookup find this object of this schema (OG1)?
    pub(crate) fn admits(&self, schema: &str, oid: u32) -> bool {
        self.origin.is_none_or(|origin| {
            self.snapshot.admits(origin, oid)
                && (!is_temporary(schema) || self.path.iter().any(|own| is_temporary(own)))
        })
    }

    /// The names of a permanent definition that has kept its search path. `$user` is its owner.
    pub(crate) fn for_definition(&self, origin: Origin, path: Vec<String>) -> Names {
        let owner = self.snapshot.roles.0.get(&origin.owner).map(|role| role.name.clone());
        let path = path
            .into_iter()
            .filter_map(|schema| if schema == "$user" { owner.clone() } else { Some(schema) });
        let path = path.filter(|schema| !is_temporary(schema)).collect();
        Names { path, role: origin.owner, origin: Some(origin), ..self.clone() }
    }

    /// Looks a name up for a definition in the schema `home` that has not kept its search path.
    ///
    /// A check or a policy can be younger than its table, whose age is the only one known. So a qualified name, or
    /// a name in `home`, may also mean a younger object of another role. Nobody can replace that object while the
    /// definition names it (`ddl::dependents`).
    pub(crate) fn search_for<T>(
        &self,
        origin: Origin,
        home: &str,
        find: impl Fn(&Names) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let attempt = |path: &Arc<[String]>, serial| {
            let origin = Some(Origin { serial, ..origin });
            find(&Names { path: path.clone(), role: SUPERUSER, origin, ..self.clone() })
        };
        let at_home = Arc::from([home.to_owned()]);
        attempt(&at_home, origin.serial).or_else(|_| {
            let mut others = Vec::from_iter(self.snapshot.schemas().filter(|s| !is_temporary(s.0)));
            others.sort_by_key(|(_, oid)| *oid);
            let others = others.into_iter().map(|s| s.0).filter(|s| *s != super::names::SYSTEM);
            let everywhere = [home].into_iter().chain(others).map(str::to_owned).collect();
            attempt(&everywhere, 0)
                .or_else(|_| attempt(&at_home, u32::MAX))
                .or_else(|_| attempt(&everywhere, origin.serial))
        })
    }
}
