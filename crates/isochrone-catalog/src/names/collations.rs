//! Looks up collations.

use isochrone_base::version::POSTGRES_18;
use isochrone_syntax::ast::{Meaning, ObjectKind, ObjectName};
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::{Error, Type, upgrade};

use crate::Names;
use crate::collations::{Collation, check_applies, is_plain, missing};

impl Names {
    /// The collation that a name stands for.
    pub fn collation(&self, name: &ObjectName) -> Result<Collation, Error> {
        let object = match name.meaning {
            Meaning::Object(oid) => Some(self.snapshot.objects.get(oid).ok_or_else(|| missing(&name.name))?),
            Meaning::BuiltIn => None,
            _ => {
                let found = self.find_object(ObjectKind::Collation, &name.parts, is_plain(&name.name));
                found.map(|found| self.require_usage(&name.parts).map(|()| found)).transpose()?
            }
        };
        object.and_then(|object| Collation::of(object)).map_or_else(|| Collation::built_in(&name.name), Ok)
    }

    /// What is kept of a COLLATE clause on something of this type; `None` for the default.
    pub fn declared_collation(&self, name: &ObjectName, ty: Type) -> Result<Option<Collation>, Error> {
        let collation = check_applies(ty).and_then(|()| self.collation(name))?;
        if self
            .schema_name(self.snapshot.objects.get(collation.oid()).map_or(0, |object| object.schema))
            .is_some_and(crate::schemas::is_temporary)
        {
            return Err(Error::unsupported("a temporary collation in a declaration"));
        }
        if collation.is_recent() {
            upgrade::require(&**self.db.store(), POSTGRES_18, &format!("collation \"{}\"", name.name))?;
        }
        Ok(Some(collation).filter(|collation| !collation.is_default()))
    }

    /// The present name of a collation, without its schema.
    pub fn collation_name<'a>(&'a self, collation: &'a Collation) -> &'a str {
        let defined = || Some(&*self.snapshot.objects.get(collation.oid())?.name);
        collation.built_in_name().or_else(defined).unwrap_or_default()
    }

    /// The same as SQL, with its schema where it needs that.
    pub fn shown_collation(&self, collation: &Collation) -> String {
        let Some(name) = collation.built_in_name() else {
            return self
                .snapshot
                .objects
                .get(collation.oid())
                .map(|o| self.object_shown(o))
                .unwrap_or_default();
        };
        match self.find_object(ObjectKind::Collation, &Name::bare(name), is_plain(name)) {
            Some(_) => format!("pg_catalog.{}", quote_ident(name)),
            None => quote_ident(name),
        }
    }
}
