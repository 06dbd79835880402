//! Types that users define (enums), and the names behind the `reg` types.

use std::sync::Arc;

use isochrone_types::catalog::{Catalog, Label};
use isochrone_types::{Error, SqlState, Type};

use super::names::no_schema;
use super::{Name, Names};
use crate::pg_catalog::{ROLE_OID, builtin, quote_ident};

/// An enum.
#[derive(Clone, PartialEq, Debug)]
pub struct EnumDescriptor {
    /// An even one of [`isochrone_types::types::ENUM_OIDS`].
    pub oid: u32,
    /// The oid of its schema.
    pub schema: u32,
    /// Its name there.
    pub name: String,
    /// In order.
    pub labels: Arc<[Label]>,
}

/// 42704.
pub fn no_type(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

impl Names {
    /// The enum that a name stands for.
    pub fn find_enum(&self, name: &Name) -> Option<&Arc<EnumDescriptor>> {
        let schemas = name.schema.as_deref().map_or_else(|| self.schemas(true), |s| vec![s]);
        schemas
            .into_iter()
            .filter_map(|s| self.snapshot.schema_oid(s))
            .find_map(|s| self.snapshot.enums.values().find(|e| e.schema == s && e.name == name.name))
    }

    /// The enum behind a type, or behind its elements.
    pub fn enum_of(&self, ty: Type) -> Option<&Arc<EnumDescriptor>> {
        self.snapshot.enums.get(&ty.element().unwrap_or(ty).oid())
    }

    /// Does its bare name stand for this type?
    pub fn is_type_visible(&self, ty: Type) -> bool {
        self.enum_of(ty).is_none_or(|e| {
            self.find_enum(&Name { name: e.name.clone(), ..Name::default() }).is_some_and(|f| f.oid == e.oid)
        })
    }

    /// The schema of a type and its name in `pg_type`.
    pub fn type_name(&self, ty: Type) -> (&str, String) {
        let Some(e) = self.enum_of(ty) else { return (super::names::SYSTEM, ty.name().to_owned()) };
        (
            self.schema_name(e.schema).unwrap_or_default(),
            format!("{}{}", ty.element().map_or("", |_| "_"), e.name),
        )
    }

    fn schema_name(&self, oid: u32) -> Option<&str> {
        self.snapshot.schemas().find(|s| s.1 == oid).map(|s| s.0)
    }
}

/// A session's names, and the name of its role, which is the only one.
pub struct SessionNames(pub Names, pub String);

impl Catalog for SessionNames {
    fn name(&self, ty: Type, oid: u32) -> Option<String> {
        let SessionNames(names, role) = self;
        match ty {
            Type::Regclass => names.shown(oid),
            Type::Regnamespace => names.schema_name(oid).map(quote_ident),
            Type::Regrole => (oid == ROLE_OID).then(|| quote_ident(role)),
            Type::Regproc => builtin::entry("pg_proc", oid).map(|f| f.text("proname").to_owned()),
            _ if let Some(name) = crate::pg_catalog::types::shown(names, oid) => Some(name),
            _ => {
                let ty = Type::from_oid(oid)?;
                let name = quote_ident(&names.enum_of(ty)?.name) + ty.element().map_or("", |_| "[]");
                Some(if names.is_type_visible(ty) {
                    name
                } else {
                    format!("{}.{name}", quote_ident(names.type_name(ty).0))
                })
            }
        }
    }

    fn oid(&self, ty: Type, text: &str) -> Result<u32, Error> {
        let SessionNames(names, role) = self;
        if ty == Type::Regtype {
            return crate::bind::types::type_from_text(text, names).map(Type::oid);
        }
        let name = Name::parse(text)?;
        let missing = |state, what| Error::new(state, format!("{what} \"{}\" does not exist", name.name));
        match ty {
            Type::Regclass => names.get(&name).map(|found| found.oid()),
            Type::Regnamespace => names.snapshot.schema_oid(&name.name).ok_or_else(|| no_schema(&name.name)),
            Type::Regrole => (name.name == *role)
                .then_some(ROLE_OID)
                .ok_or_else(|| missing(SqlState::UNDEFINED_OBJECT, "role")),
            _ => match builtin::functions_named(&name.name) {
                [] => Err(missing(SqlState::UNDEFINED_FUNCTION, "function")),
                [oid] => Ok(*oid),
                _ => Err(Error::new(
                    SqlState::AMBIGUOUS_FUNCTION,
                    format!("more than one function named \"{text}\""),
                )),
            },
        }
    }

    fn labels(&self, ty: u32) -> Option<Arc<[Label]>> {
        self.0.snapshot.enums.get(&ty).map(|e| e.labels.clone())
    }
}
