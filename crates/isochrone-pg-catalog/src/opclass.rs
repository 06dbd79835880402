//! Operator classes in the system catalogs.

use isochrone_catalog::oids::PG_EXTENSION;
use isochrone_catalog::opclass::{TRIGRAMS, default_of};
use isochrone_catalog::{Names, builtin};
use isochrone_types::Type;

use crate::relations::GIN_AM;
use crate::{Rows, Source};

const TRIGRAMS_OID: u32 = 13_590;

fn trigram_schema(names: &Names) -> Option<&str> {
    names.snapshot.extensions().find(|e| e.name == "pg_trgm").map(|e| &*e.schema)
}

/// The name of a class, with its schema if that is not in the path.
pub(crate) fn shown(class: &str, names: &Names) -> String {
    match trigram_schema(names).filter(|schema| class == TRIGRAMS && !names.schemas(true).contains(schema)) {
        Some(schema) => format!("{}.{class}", isochrone_syntax::quote_ident(schema)),
        None => class.to_owned(),
    }
}

/// The classes of extensions.
pub(crate) fn pg_opclass(s: &Source) -> Rows {
    let row = |schema| {
        row!(s; oid: TRIGRAMS_OID, opcname: TRIGRAMS, opcmethod: GIN_AM,
            opcnamespace: s.schema_oid(schema), opcowner: crate::ROLE_OID, opcintype: Type::Text.oid())
    };
    Ok(trigram_schema(s.names).map(row).into_iter().collect())
}

/// They belong to their extensions, and so are not dumped.
pub(crate) fn pg_depend(s: &Source) -> Rows {
    const PG_OPCLASS: u32 = 2616;
    let member = |of| crate::depend::dependency(s, (PG_OPCLASS, TRIGRAMS_OID, 0), (PG_EXTENSION, of, 0), "e");
    Ok(s.names.snapshot.extensions().filter(|e| e.name == "pg_trgm").map(|e| member(e.oid)).collect())
}

/// The oid of a class of an access method: the one that is named, or the default for a type.
pub(crate) fn oid(method: u32, name: Option<&str>, ty: Type) -> u32 {
    use std::{collections::BTreeMap, sync::LazyLock};
    static OIDS: LazyLock<BTreeMap<(u32, &str), u32>> = LazyLock::new(|| {
        builtin::entries("pg_opclass")
            .map(|c| ((c.oid("opcmethod"), c.text("opcname")), c.oid("oid")))
            .chain([((GIN_AM, TRIGRAMS), TRIGRAMS_OID)])
            .collect()
    });
    let default = default_of(if ty == Type::Citext { Type::Text } else { ty }).name;
    OIDS.get(&(method, name.unwrap_or(&default))).copied().unwrap_or(0)
}
