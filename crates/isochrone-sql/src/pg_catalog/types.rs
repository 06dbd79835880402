//! What the catalog says of enums, and of the functions that read and write types: drivers choose their codecs by those.

use std::sync::LazyLock;

use isochrone_types::{Category, Datum, Type};

use super::{ROLE_OID, Rows, Source};
use crate::descriptor::ColumnDescriptor;

/// A name in `pg_proc`; it cannot be called.
pub(crate) struct IoFunction {
    pub oid: u32,
    pub name: String,
    result: u32,
    argument: u32,
}

/// What the names of a type's functions begin with.
fn prefix(ty: Type) -> String {
    let parted = matches!(
        ty.category(),
        Category::DateTime | Category::Timespan | Category::Network | Category::Pseudo | Category::Enum
    ) || matches!(ty, Type::Numeric(_) | Type::Uuid | Type::Json | Type::Jsonb);
    match ty {
        Type::Array(_) | Type::EnumArray(_) => "array_".to_owned(),
        _ => format!("{}{}", ty.name(), if parted { "_" } else { "" }),
    }
}

/// Input, output, receive and send of every type.
pub(crate) fn io_functions() -> &'static [IoFunction] {
    const FIRST_OID: u32 = 14_000;
    // PostgreSQL's pseudo types.
    const CSTRING: u32 = 2275;
    const ANYARRAY: u32 = 2277;
    const INTERNAL: u32 = 2281;
    const ANYENUM: u32 = 3500;
    static ALL: LazyLock<Vec<IoFunction>> = LazyLock::new(|| {
        let types = [(Type::EnumArray(0), ANYARRAY), (Type::Enum(0), ANYENUM)]
            .into_iter()
            .chain(Type::all_scalar().map(|t| (t, t.oid())));
        let all = types.flat_map(|(ty, own)| {
            [
                ("in", own, CSTRING),
                ("out", CSTRING, own),
                ("recv", own, INTERNAL),
                ("send", Type::Bytea.oid(), own),
            ]
            .map(|f| (ty, f))
        });
        all.zip(FIRST_OID..)
            .map(|((ty, (suffix, result, argument)), oid)| IoFunction {
                oid,
                name: prefix(ty) + suffix,
                result,
                argument,
            })
            .collect()
    });
    &ALL
}

/// Positions in `pg_type`.
const TYPTYPE: usize = 6;
const TYPELEM: usize = 13;
const TYPINPUT: usize = 15;

/// The built-in types, and the enums.
pub(super) fn pg_type(s: &Source) -> Rows {
    let mut rows = super::rows::pg_type(s)?;
    for e in s.names.snapshot.enums.values() {
        // In length and alignment they are like integers.
        for (ty, like, kind) in
            [(Type::Enum(e.oid), Type::Int4, "e"), (Type::EnumArray(e.oid), Type::Array(&Type::Int4), "b")]
        {
            let mut row =
                rows.iter().find(|r| r[0] == Datum::Oid(like.oid())).expect("integers are listed").clone();
            row[..3].clone_from_slice(&[
                Datum::Oid(ty.oid()),
                s.names.type_name(ty).1.into(),
                Datum::Oid(e.schema),
            ]);
            row[TYPTYPE..][..2].clone_from_slice(&[kind.into(), ty.category().letter().to_string().into()]);
            row[TYPELEM + 1] = Datum::Oid(ty.array_oid());
            rows.push(row);
        }
    }
    for row in &mut rows {
        let Some(ty) = row[0].as_i64().and_then(|oid| Type::from_oid(oid as u32)) else { continue };
        if let Some(element) = ty.element() {
            row[TYPELEM] = Datum::Oid(element.oid());
        }
        let input = prefix(ty) + "in";
        for (cell, f) in
            row[TYPINPUT..][..4].iter_mut().zip(io_functions().iter().skip_while(|f| f.name != input))
        {
            *cell = Datum::Oid(f.oid);
        }
    }
    Ok(rows)
}

pub(super) fn pg_enum(s: &Source) -> Rows {
    let labels = s.names.snapshot.enums.values().flat_map(|e| e.labels.iter().map(|l| (e.oid, l)));
    Ok(labels
        .map(|(ty, l)| vec![Datum::Oid(l.oid), Datum::Oid(ty), Datum::Float4(l.order), Datum::text(&l.name)])
        .collect())
}

pub(super) fn pg_proc(s: &Source) -> Rows {
    use Datum::{Bool, Float4, Int2, Null, Oid};
    const LANGUAGE_INTERNAL: u32 = 12;
    let schema = s.names.snapshot.schema_oid(crate::catalog::names::SYSTEM).unwrap_or(0);
    let row = |f: &IoFunction| {
        let mut row =
            vec![Oid(f.oid), Datum::text(&f.name), Oid(schema), Oid(ROLE_OID), Oid(LANGUAGE_INTERNAL)];
        row.extend([Float4(1.0), Float4(0.0), Oid(0), Oid(0), "f".into()]);
        row.extend([false, false, true, false].map(Bool));
        row.extend(["s".into(), "s".into(), Int2(1), Int2(0), Oid(f.result)]);
        row.push(Datum::array(Type::Oid, vec![Oid(f.argument)]));
        row.extend([Null, Null, Null, Null, Null, Datum::text(&f.name), Null, Null, Null, Null]);
        row
    };
    Ok(io_functions().iter().map(row).collect())
}

/// Makes the arrays in columns of `int2vector` and `oidvector` count from 0.
pub(super) fn with_vectors(mut rows: Vec<Vec<Datum>>, columns: &[ColumnDescriptor]) -> Rows {
    for at in (0..columns.len()).filter(|at| matches!(columns[*at].ty, Type::Int2Vector | Type::OidVector)) {
        for row in &mut rows {
            if let Datum::Array(a) = &row[at] {
                row[at] = a.to_vector()?;
            }
        }
    }
    Ok(rows)
}
