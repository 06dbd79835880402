//! The operator classes of extensions in the system catalogs. Each has a family with its name and oid.

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::{AccessMethod, ExtensionDescriptor};
use isochrone_catalog::oids::PG_EXTENSION;
use isochrone_catalog::opclass::{self, Class};
use isochrone_types::Type;

use crate::depend::dependency;
use crate::{ROLE_OID, Rows, Source};

const PG_OPCLASS: u32 = 2616;
const PG_OPFAMILY: u32 = 2753;

/// The classes of the extensions that the database has.
fn created(names: &Names) -> Vec<(&'static Class, &ExtensionDescriptor)> {
    let mut all = Vec::<(_, &ExtensionDescriptor)>::new();
    for extension in names.snapshot.extensions() {
        for class in opclass::all().iter().filter(|class| class.extension == Some(&extension.name)) {
            all.push((class, extension));
        }
    }
    all
}

/// Whether the class or family with this oid is in the path, if it is an extension's.
pub(crate) fn is_visible(oid: u32, names: &Names) -> Option<bool> {
    let (_, extension) = created(names).into_iter().find(|(class, _)| class.oid == oid)?;
    Some(names.schemas(true).contains(&&*extension.schema))
}

/// The name of a class, with its schema if that is not in the path.
pub(crate) fn shown(method: AccessMethod, name: &str, names: &Names) -> String {
    let found = created(names).into_iter().find(|(class, _)| class.method == method && class.name == name);
    match found.map(|(_, of)| &*of.schema).filter(|schema| !names.schemas(true).contains(schema)) {
        Some(schema) => format!("{}.{name}", isochrone_syntax::quote_ident(schema)),
        None => name.to_owned(),
    }
}

pub(crate) fn pg_opclass(s: &Source) -> Rows {
    let rows = created(s.names).into_iter().map(|(class, of)| {
        row!(s; oid: class.oid, opcname: class.name, opcmethod: class.method.oid(), opcfamily: class.oid,
            opcnamespace: s.schema_oid(&of.schema), opcowner: ROLE_OID, opcintype: class.input,
            opcdefault: class.is_default)
    });
    Ok(rows.collect())
}

pub(crate) fn pg_opfamily(s: &Source) -> Rows {
    let rows = created(s.names).into_iter().map(|(class, of)| {
        row!(s; oid: class.oid, opfname: class.name, opfmethod: class.method.oid(),
            opfnamespace: s.schema_oid(&of.schema), opfowner: ROLE_OID)
    });
    Ok(rows.collect())
}

/// They belong to their extensions, and so are not dumped.
pub(crate) fn pg_depend(s: &Source) -> Rows {
    let rows = created(s.names).into_iter().flat_map(|(class, of)| {
        [PG_OPCLASS, PG_OPFAMILY]
            .map(|kind| dependency(s, (kind, class.oid, 0), (PG_EXTENSION, of.oid, 0), "e"))
    });
    Ok(rows.collect())
}

/// The oid of a class of an access method: the one that is named, or the default for a type.
pub(crate) fn oid(method: AccessMethod, name: Option<&str>, ty: Type) -> u32 {
    opclass::find(method, name, ty).map_or(0, |class| class.oid)
}
