//! The access methods of extensions in the system catalogs.

use isochrone_catalog::descriptor::AccessMethod;
use isochrone_catalog::oids::PG_EXTENSION;

use crate::depend::dependency;
use crate::{Rows, Source};

pub(crate) const PG_AM: u32 = 2601;

/// Those that the database has, each with the oid of its extension.
fn created(s: &Source) -> Vec<(AccessMethod, u32)> {
    let provider =
        |method: AccessMethod| s.names.snapshot.extensions().find(|e| method.extension() == Some(&e.name));
    AccessMethod::ALL.into_iter().filter_map(|method| Some((method, provider(method)?.oid))).collect()
}

pub(crate) fn pg_am(s: &Source) -> Rows {
    let row =
        |(method, _): (AccessMethod, u32)| row!(s; oid: method.oid(), amname: method.name(), amtype: "i");
    Ok(created(s).into_iter().map(row).collect())
}

/// They belong to their extensions, and so are not dumped.
pub(crate) fn pg_depend(s: &Source) -> Rows {
    let row = |(method, of): (AccessMethod, u32)| {
        dependency(s, (PG_AM, method.oid(), 0), (PG_EXTENSION, of, 0), "e")
    };
    Ok(created(s).into_iter().map(row).collect())
}
