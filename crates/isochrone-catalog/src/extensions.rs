//! What an extension has in a database, and the trigger functions that the executor runs by itself.

use std::sync::Arc;

use isochrone_types::{Packed, ResolvedFunction, Type};

use crate::CatalogSnapshot;
use crate::descriptor::ExtensionDescriptor;
use crate::routines::{Declared, Routine};

/// The functions of extensions that have oids, so that aggregates and operators can name them. Each combines
/// two values of its type.
pub(crate) const COMBINERS: [(u32, &str, Packed); 3] = [
    (13_650, "hs_concat", Packed::Hstore),
    (13_651, "cube_union", Packed::Cube),
    (13_652, "cube_inter", Packed::Cube),
];

/// A built-in trigger function. Its number is its oid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BuiltInTrigger {
    /// Skips an update that changes nothing.
    SuppressRedundant = 1291,
    /// Computes a `tsvector` column.
    Tsvector = 3752,
    /// The same, with a configuration from another column.
    TsvectorByColumn = 3753,
    /// Sets a column to the time of the transaction.
    ModificationTime = 13_640,
}

impl BuiltInTrigger {
    /// All of them.
    pub const ALL: [Self; 4] =
        [Self::SuppressRedundant, Self::Tsvector, Self::TsvectorByColumn, Self::ModificationTime];

    /// The one with this oid.
    pub fn from_oid(oid: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|function| *function as u32 == oid)
    }

    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Self::SuppressRedundant => "suppress_redundant_updates_trigger",
            Self::Tsvector => "tsvector_update_trigger",
            Self::TsvectorByColumn => "tsvector_update_trigger_column",
            Self::ModificationTime => "moddatetime",
        }
    }

    /// The extension that it needs.
    pub fn extension(self) -> Option<&'static str> {
        (self == Self::ModificationTime).then_some("moddatetime")
    }
}

/// How [`ExtensionDescriptor::immutable`] names a function.
pub fn function_key(function: &ResolvedFunction) -> String {
    function.arg_types.iter().fold(function.name.to_owned(), |key, ty| format!("{key} {}", ty.oid()))
}

impl CatalogSnapshot {
    /// The extension of this name, if it was created.
    pub fn extension_named(&self, name: &str) -> Option<&ExtensionDescriptor> {
        self.extensions().find(|extension| extension.name == name)
    }

    /// Has ALTER FUNCTION declared this function of an extension IMMUTABLE?
    pub fn is_declared_immutable(&self, function: &ResolvedFunction) -> bool {
        self.extensions().flat_map(|extension| &extension.immutable).any(|key| *key == function_key(function))
    }

    /// A routine, or the signature of a function of a created extension.
    pub(crate) fn routine_or_member(&self, oid: u32) -> Option<Arc<Routine>> {
        let Some(&(_, name, kind)) = COMBINERS.iter().find(|function| function.0 == oid) else {
            return self.trigger_function(oid).filter(|function| function.oid == oid);
        };
        let ty = Type::Packed(kind);
        let schema = self.schema_oid(&self.extension_named(ty.extension()?)?.schema)?;
        let signature = Routine::taking(oid, name, [ty.oid(); 2].into_iter())?;
        Some(Routine { schema, result: Declared::Type(ty), strict: true, ..signature }.into())
    }

    /// The function of a trigger. A built-in one has no body, and only that of an extension has an oid.
    pub fn trigger_function(&self, oid: u32) -> Option<Arc<Routine>> {
        let Some(function) = BuiltInTrigger::from_oid(oid) else { return self.routines.get(oid).cloned() };
        let (name, block) = (function.name().to_owned(), Routine::block(String::new()));
        let mut routine = Routine { name, procedure: false, result: Declared::Trigger, ..block };
        if let Some(extension) = function.extension().and_then(|name| self.extension_named(name)) {
            (routine.oid, routine.schema) = (oid, self.schema_oid(&extension.schema)?);
        }
        Some(routine.into())
    }
}
