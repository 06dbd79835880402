//! Name lookup for a stored definition that did not record the oid of the object it names.
//!
//! Such a name is looked up again at each use, in the session of any role. That role must have no say in the
//! result, or its own code would run with the privileges of the definition's owner.
//!
//! Invariant
//!   OG1  The lookup ignores the session's search path and temporary schema. It prefers objects that are older
//!        than the definition, or whose owner has the privileges of the definition's owner.
//!
//! Age is read from oids, which are given out in ascending order. A definition may be younger than its oid, so
//! where there is no such object, a younger one of another role is meant. `ddl::dependents` keeps other roles from
//! creating one that would change the result.

use isochrone_types::types::ENUM_OIDS;
use isochrone_types::{Error, SqlState, Type};

use crate::roles::SUPERUSER;
use crate::schemas::is_temporary;
use crate::{CatalogSnapshot, Names};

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

    /// Is the object older than a definition of this origin, or does a role own it that the definition trusts?
    pub fn admits(&self, definition: Origin, object: u32) -> bool {
        let object = self.origin(object);
        object.serial < definition.serial || self.roles.has_privileges_of(object.owner, definition.owner)
    }
}

impl Origin {
    /// The same owner, without regard to age.
    pub fn ageless(self) -> Origin {
        Origin::of_role(self.owner)
    }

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

    /// Looks a name up for a permanent definition that has kept its search path. `$user` is its owner.
    pub fn search_on<T>(
        &self,
        origin: Origin,
        path: Vec<String>,
        find: impl Fn(&Names) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let owner = self.snapshot.roles.name(origin.owner, None).map(str::to_owned);
        let path = path
            .into_iter()
            .filter_map(|schema| if schema == "$user" { owner.clone() } else { Some(schema) });
        let path = path.filter(|schema| !is_temporary(schema)).collect();
        let names = Names { path, role: origin.owner, origin: Some(origin), ..self.clone() };
        find(&names)
            .or_else(|_| find(&Names { origin: Some(Origin { serial: u32::MAX, ..origin }), ..names }))
    }

    /// Looks a name up for a definition in the schema `home` that has not kept its search path: in `home`,
    /// in `public`, and then in the one other schema that has the name. 42P17 if there are several.
    pub fn search_for<T>(
        &self,
        origin: Origin,
        home: &str,
        find: impl Fn(&Names) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let attempt = |other: &str, serial| {
            let (path, origin) = ([home, other].map(str::to_owned).into(), Some(Origin { serial, ..origin }));
            find(&Names { path, role: SUPERUSER, origin, ..self.clone() })
        };
        attempt(home, origin.serial).or_else(|_| attempt("public", 0)).or_else(|_| {
            let others = self.snapshot.schemas().map(|(name, _)| name).filter(|name| !is_temporary(name));
            match Vec::from_iter(others.filter(|other| attempt(other, origin.serial).is_ok()))[..] {
                [] => attempt(home, u32::MAX),
                [only] => attempt(only, 0)
                    .or_else(|_| attempt(home, u32::MAX))
                    .or_else(|_| attempt(only, origin.serial)),
                [first, second, ..] => attempt(home, u32::MAX).map_err(|_| {
                    let message =
                        format!("a name in a stored definition exists in both \"{first}\" and \"{second}\"");
                    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                        .with_hint("Write the definition with the schema before that name.")
                }),
            }
        })
    }
}
