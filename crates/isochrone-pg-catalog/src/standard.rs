//! The functions that the views of `information_schema` are written with. PostgreSQL has those on type modifiers too, and
//! tools call them. What does not apply to a type is NULL.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use isochrone_catalog::dialect::Dialect;
use isochrone_catalog::registry::Found;
use isochrone_catalog::type_names::format_type;
use isochrone_catalog::{Names, builtin};
use isochrone_plan::definition::{Site, bound};
use isochrone_syntax::name::Name;
use isochrone_types::{Datum, EvalContext, Type};

use crate::functions::{found, oid};
use crate::source::Cell;

/// A stable, strict function that cannot fail.
pub(crate) fn simple<T: Cell>(
    args: &[Type],
    result: Type,
    call: impl Fn(&[Datum], &EvalContext) -> T + Send + Sync + 'static,
) -> Option<Found> {
    found(args.to_vec(), result, true, false, Arc::new(move |a, cx| Ok(call(a, cx).datum())))
}

fn modified(a: &[Datum]) -> Option<Type> {
    Type::from_oid_typmod(oid(&a[0]), a[1].as_i64()? as i32)
}

fn length(ty: Type) -> Option<i32> {
    match ty {
        Type::Varchar(n) | Type::Char(n) => Some(n? as i32),
        _ => (matches!(ty.name(), "bit" | "varbit") && ty.typmod() >= 0).then(|| ty.typmod()),
    }
}

fn octets(ty: Type) -> Option<i32> {
    matches!(ty, Type::Text | Type::Varchar(_) | Type::Char(_))
        .then(|| length(ty).map_or(1 << 30, |n| n.saturating_mul(4)))
}

/// Precision, radix and scale.
fn numeric(ty: Type) -> [Option<i32>; 3] {
    match ty {
        Type::Int2 | Type::Int4 | Type::Int8 => [Some(8 * i32::from(ty.typlen())), Some(2), Some(0)],
        Type::Float4 => [Some(24), Some(2), None],
        Type::Float8 => [Some(53), Some(2), None],
        Type::Numeric(m) => [m.map(|m| m.0.into()), Some(10), m.map(|m| m.1.into())],
        _ => [None; 3],
    }
}

fn second_digits(ty: Type) -> Option<i32> {
    let digits = match ty {
        Type::Date => Some(0),
        Type::Time(p) | Type::Timetz(p) | Type::Timestamp(p) | Type::Timestamptz(p) => p,
        Type::Interval(m) => m.and_then(|m| m.digits()),
        _ => return None,
    };
    Some(digits.unwrap_or(6).into())
}

/// The function of that name with so many arguments, if it is one of these.
pub(crate) fn find(name: &str, n: usize, names: &Names) -> Option<Found> {
    use Type::{Bool, Int2, Int4, Oid, Text};
    let (name, names) = (name.strip_prefix("_pg_")?, names.clone());
    let facet = |of: fn(Type) -> Option<i32>| simple(&[Oid, Int4], Int4, move |a, _| of(modified(a)?));
    match (name, n) {
        ("char_max_length", 2) => facet(length),
        ("char_octet_length", 2) => facet(octets),
        ("numeric_precision", 2) => facet(|ty| numeric(ty)[0]),
        ("numeric_precision_radix", 2) => facet(|ty| numeric(ty)[1]),
        ("numeric_scale", 2) => facet(|ty| numeric(ty)[2]),
        ("datetime_precision", 2) => facet(second_digits),
        // PostgreSQL 15 has no such names.
        ("not_null_name", 2) => simple(&[Oid, Int4], Type::Name, move |a, _| {
            let table = &names
                .snapshot
                .table_by_oid(oid(&a[0]))
                .filter(|_| names.dialect != Dialect::Postgres15)?
                .table;
            table.not_null_name(table.position(a[1].as_i64()? as u32)?)
        }),
        ("interval_type", 2) => simple(&[Oid, Int4], Text, |a, _| {
            Some(
                modified(a)
                    .filter(|ty| matches!(ty, Type::Interval(_)))?
                    .sql_name()
                    .strip_prefix("interval ")?
                    .to_ascii_uppercase(),
            )
        }),
        // Of rows of `pg_attribute` and `pg_type`: the column's type or modifier, or that of its domain's base.
        ("truetypid" | "truetypmod", 2) => {
            let (result, own, base) = if name == "truetypid" {
                (Oid, "atttypid", "typbasetype")
            } else {
                (Int4, "atttypmod", "typtypmod")
            };
            simple(&[Type::Record; 2], result, move |a, cx| {
                let field = |row: &Datum, name: &str, ty| {
                    let Datum::Record(row) = row else { return None };
                    Some(
                        row.get(
                            row.fields(cx.settings).ok()?.iter().position(|f| *f.0 == *name && f.1 == ty)?,
                        )
                        .clone(),
                    )
                };
                if field(&a[1], "typtype", Type::InternalChar)?.as_str()? == "d" {
                    field(&a[1], base, result)
                } else {
                    field(&a[0], own, result)
                }
            })
        }
        ("index_position", 2) => simple(&[Oid, Int2], Int4, move |a, _| {
            let (_, index) = names.snapshot.index_by_oid(oid(&a[0]))?;
            Some(index.declared().column_ids().position(|id| id == oid(&a[1]))? as i32 + 1)
        }),
        ("identity_sequence", 2) => simple(&[Oid, Int2], Oid, move |a, _| {
            let table = &names.snapshot.table_by_oid(oid(&a[0]))?.table;
            let column = table.column(oid(&a[1])).filter(|c| c.is_identity())?;
            let text = bound(&names, Site::Default(table, column.ty), column.default.as_ref()?).ok()?;
            text.uses(table.oid)
                .iter()
                .map(|used| used.oid)
                .find(|oid| names.snapshot.sequence_by_oid(*oid).is_some())
        }),
        ("data_type", 1) => simple(&[Oid], Text, move |a, cx| match oid(&a[0]) {
            ty if Type::from_oid(ty).is_some_and(|ty| ty.element().is_some()) => "ARRAY".to_owned(),
            ty if builtin::entry("pg_type", ty).is_some() => format_type(&names, cx.settings, ty, None),
            _ => "USER-DEFINED".to_owned(),
        }),
        ("schema", 1) => {
            let by_oid = OnceLock::<BTreeMap<u32, Datum>>::new();
            simple(&[Oid], Type::Name, move |a, _| {
                by_oid
                    .get_or_init(|| names.snapshot.schemas().map(|(name, oid)| (oid, name.into())).collect())
                    .get(&oid(&a[0]))
                    .cloned()
            })
        }
        ("role", 1) => simple(&[Oid], Type::Name, |a, cx| match oid(&a[0]) {
            0 => Some("PUBLIC".to_owned()),
            role => Some(Name::parse(&cx.settings.catalog.name(Type::Regrole, role)).ok()?.name),
        }),
        ("enabled", 1) => {
            let (is_superuser, roles) =
                (names.snapshot.roles.is_superuser(names.role), names.snapshot.effective_roles(names.role));
            simple(&[Oid], Bool, move |a, _| is_superuser || roles.contains(&oid(&a[0])))
        }
        ("owned", 1) => simple(&[Oid], Bool, move |a, _| names.snapshot.owns(names.role, oid(&a[0]))),
        // A relation and one of its columns, or 0 for any. For "changeable", SELECT is not enough.
        ("accessible" | "changeable", 2) => {
            let [of_column, of_table] =
                if name == "accessible" { ["arwx", "arwdDxt"] } else { ["awx", "awdDxt"] };
            simple(&[Oid, Type::Int4], Bool, move |a, _| {
                let (relation, column) = (oid(&a[0]), Some(oid(&a[1])).filter(|id| *id != 0));
                let letters = if column.is_some() { of_column } else { of_table };
                names.snapshot.owns(names.role, relation)
                    || names.snapshot.allows_columns(names.role, relation, letters, column.as_slice())
            })
        }
        ("yes", 1) => simple(&[Bool], Text, |a, _| if a[0].is_true() { "YES" } else { "NO" }),
        _ => None,
    }
}
