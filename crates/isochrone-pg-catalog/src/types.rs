//! Rows of `pg_type` for what is not built in: enums, the types of extensions, the row types of tables.

use isochrone_catalog::builtin::{self, Entry};
use isochrone_catalog::type_names::extension_of;
use isochrone_types::{Category, Type};

use crate::{Row, Rows, SYSTEM_OID, Source};

pub(crate) fn row_type_oid(table: u32) -> u32 {
    Type::row_of(table).oid()
}

/// The built-in type that has the length, alignment and storage of this one.
pub(crate) fn layout(ty: Type) -> Entry {
    let is_wide = |part: Type| layout(part).text("typalign") == "d";
    let like = || match ty.category() {
        _ if let Some((range, _, subtype)) = ty.range_family() => {
            let bytes = if is_wide(subtype) { 8 } else { 4 };
            let kind = if range == ty { "range" } else { "multirange" };
            Type::from_sql_name(&format!("int{bytes}{kind}")).expect("these ranges are built in").oid()
        }
        _ if ty.element().is_some_and(|e| e.is_row() || e.range_family().is_some() && is_wide(e)) => {
            Type::Int8.array_oid()
        }
        Category::Array => Type::Int4.array_oid(),
        Category::Enum => Type::Int4.oid(),
        Category::String => Type::Text.oid(),
        _ => Type::Record.oid(),
    };
    builtin::entry("pg_type", ty.oid())
        .or_else(|| builtin::entry("pg_type", like()))
        .expect("these types are listed")
}

pub(crate) fn collation(ty: Type) -> u32 {
    layout(ty.element().unwrap_or(ty)).oid("typcollation")
}

/// The rows of a type and of its array, which has the next oid. But for their names they are those of `like`.
pub(crate) fn type_rows(s: &Source, oid: u32, name: &str, schema: u32, like: Type) -> [Row; 2] {
    let mut patterns = s.patterns.lock().expect("no panic while the lock is held");
    let [mut own, mut array] = [like, like.array_of().unwrap_or(like)].map(|ty| {
        patterns.entry(ty.oid()).or_insert_with(|| crate::builtin_rows::row(layout(ty), s)).clone()
    });
    set!(s, own; oid: oid, typname: name, typnamespace: schema, typarray: oid + 1, typispreferred: false, typelem: 0_u32);
    let array_name = s.names.array_name(s.names.schema_name(schema).unwrap_or_default(), name);
    set!(s, array; oid: oid + 1, typname: isochrone_syntax::truncated(array_name), typnamespace: schema,
        typelem: oid, typtype: "b", typcategory: "A", typmodin: 0_u32, typmodout: 0_u32);
    // A table's row type has the table's owner, and a multirange that of its range.
    let ty = Type::from_oid(oid);
    let table = ty.and_then(|ty| ty.relation()).filter(|table| s.names.composite_at(*table).is_none());
    let range = ty.and_then(|ty| ty.range_family()).map(|(range, ..)| range.oid());
    let owner = s.owner(table.or(range).unwrap_or(oid));
    set!(s, own; typowner: owner, typacl: s.acl(oid, 0));
    set!(s, array; typowner: owner);
    [own, array]
}

/// The oid of a built-in function that has no namesake.
pub(crate) fn function(name: &str) -> u32 {
    builtin::functions_named(name).first().copied().unwrap_or(0)
}

pub(crate) fn pg_type(s: &Source) -> Rows {
    let mut out = Vec::new();
    for ty in
        Type::all_scalar().filter(|ty| s.concerns(ty.oid()) && builtin::entry("pg_type", ty.oid()).is_none())
    {
        let schema = extension_of(s.names, ty).map_or(SYSTEM_OID, |e| s.schema_oid(&e.schema));
        out.extend(type_rows(
            s,
            ty.oid(),
            ty.name(),
            schema,
            if ty.is_string() { Type::Text } else { Type::Bytea },
        ));
    }
    for e in s.enums() {
        let mut rows = type_rows(s, e.oid, &e.name, e.schema, Type::Int4);
        set!(s, rows[0]; typtype: "e", typcategory: "E", typinput: function("enum_in"), typoutput: function("enum_out"),
            typreceive: function("enum_recv"), typsend: function("enum_send"));
        out.extend(rows);
    }
    let system =
        s.system().filter(|table| table.has_row_type()).map(|table| (table.oid, table.schema, table.name));
    for (oid, schema, name) in s.tables().map(|table| (table.oid, &*table.schema, &*table.name)).chain(system)
    {
        let mut rows = type_rows(s, row_type_oid(oid), name, s.schema_oid(schema), Type::Record);
        set!(s, rows[0]; typtype: "c", typcategory: "C", typrelid: oid);
        out.extend(rows);
    }
    Ok(out)
}

pub(crate) fn pg_enum(s: &Source) -> Rows {
    let labels = s.enums().into_iter().flat_map(|e| e.labels.iter().map(|l| (e.oid, l)));
    Ok(labels
        .map(|(ty, l)| row!(s; oid: l.oid, enumtypid: ty, enumsortorder: l.order, enumlabel: &*l.name))
        .collect())
}
