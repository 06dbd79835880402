//! Looks up what stored definitions name.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_syntax::name::Name;
use isochrone_types::Type;

use crate::Names;
use crate::bound::Address;
use crate::routines::Routine;

impl Names {
    /// The name of a column, or of an object that a user has made, without its schema.
    pub fn name_at(&self, Address { oid, column }: Address) -> Option<&str> {
        let catalog = &self.snapshot;
        if column != 0 {
            return Some(&catalog.table_or_parts(oid)?.column(column)?.name);
        }
        if oid == isochrone_types::search::text_search::built_in::UNACCENT {
            return catalog.unaccent().map(|extension| &*extension.name);
        }
        let place = catalog.name_of(oid).or_else(|| self.type_place(Type::from_oid(oid)?));
        let routine = || Some(&*catalog.routines.get(oid)?.name);
        let schema = || self.schema_name(oid).filter(|_| oid >= crate::oids::FIRST_USER_OID);
        let object = || Some(&*catalog.objects.get(oid)?.name);
        place.map(|(_, name)| name).or_else(routine).or_else(object).or_else(schema)
    }
}

/// NS2: those of a text's routines that a name in it may stand for.
pub fn routines(oids: &BTreeSet<u32>, name: &Name, names: &Names) -> Vec<Arc<Routine>> {
    let schema = name.schema.as_deref().map(|schema| names.snapshot.schema_oid(schema));
    let named = names.snapshot.routines.named(&name.name);
    named.filter(|r| oids.contains(&r.oid) && schema.is_none_or(|s| s == Some(r.schema))).cloned().collect()
}

/// The type among a text's oids that a bare name in it stands for (NS2).
pub fn listed_type(oids: &BTreeSet<u32>, name: &str, names: &Names) -> Option<Type> {
    let listed =
        oids.iter().filter_map(|oid| Type::from_oid(*oid)).filter(|ty| names.type_place(*ty).is_some());
    listed.flat_map(|ty| [Some(ty), ty.array_of()]).flatten().find(|ty| names.type_name(*ty).1 == name)
}
