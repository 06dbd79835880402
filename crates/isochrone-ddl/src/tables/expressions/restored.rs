//! Carries the expressions of one table from the catalog of a backup into the present one.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::bound::{Address, Binding, OWN_TABLE};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::{Names, SessionView};
use isochrone_plan::bind::formula::fixed_settings;
use isochrone_plan::definition::{Site, bound, qualifying, stored_form};
use isochrone_types::{Datum, Error, SqlState, Type, text};

/// Gives `table`, a copy of `old`, the present objects of the same schemas, names and signatures. `copies` has
/// the oids of its own sequences, by those that they had. Fails if an object is gone.
pub fn rebind(
    (old, then): (&Arc<TableDescriptor>, &Names),
    (table, now): (&mut TableDescriptor, &Names),
    copies: &BTreeMap<u32, u32>,
) -> Result<(), Error> {
    let new = Arc::new(table.clone());
    let [written, read] = [then, now].map(|names| fixed_settings(&SessionView::detached(&qualifying(names))));
    let mut all = Vec::from_iter(table.columns.iter_mut().filter_map(|c| Some((c.default.as_mut()?, c.ty))));
    all.extend(table.checks.iter_mut().map(|check| (&mut check.expr, Type::Bool)));
    for index in &mut table.indexes {
        all.extend(index.predicate.iter_mut().map(|text| (text, Type::Bool)));
        all.extend(index.keys.values_mut().flat_map(|key| &mut key.expression).map(|(text, ty)| (text, *ty)));
    }
    for (stored, ty) in all {
        let mut definition = bound(then, Site::Row(old, ty), stored)?;
        for binding in definition.bindings.values_mut() {
            match binding {
                Binding::Object(oid) => *oid = present_object(*oid, then, now)?,
                Binding::Constant(Type::Regclass, Datum::Oid(oid)) if copies.contains_key(oid) => {
                    *oid = copies[oid]
                }
                Binding::Constant(ty, value) => {
                    let literal = text::try_to_text(value, ty, &written)?;
                    *ty = present_type(*ty, then, now)?;
                    *value = text::parse_text(ty, &literal, &read)?;
                }
                Binding::Column(field) if field.oid != OWN_TABLE => {
                    *field = present_field(*field, then, now)?
                }
                Binding::Row(oid, ids) if now.snapshot.table_or_parts(*oid).is_none() => {
                    let relation = *oid;
                    for id in ids {
                        Address { oid: *oid, column: *id } =
                            present_field(Address { oid: relation, column: *id }, then, now)?;
                    }
                }
                _ => {}
            }
        }
        *stored = stored_form(definition, Site::Row(&new, ty), now)?.0;
    }
    Ok(())
}

fn gone(state: SqlState, kind: &str, name: &str) -> Error {
    Error::new(state, format!("{kind} {name} does not exist"))
}

fn present_type(ty: Type, then: &Names, now: &Names) -> Result<Type, Error> {
    let Some((schema, name)) = then.type_place(ty) else { return Ok(ty) };
    let found = now
        .type_in(schema, name)
        .and_then(|found| if ty.element().is_some() { found.array_of() } else { Some(found) });
    found.ok_or_else(|| gone(SqlState::UNDEFINED_OBJECT, "type", name))
}

fn present_field(field: Address, then: &Names, now: &Names) -> Result<Address, Error> {
    let parts = now.parts_of(present_type(Type::row_of(field.oid), then, now)?);
    let name = then.name_at(field).unwrap_or_default();
    let found = parts.and_then(|parts| {
        Some(Address { oid: parts.oid, column: parts.columns[parts.position_of(name)?].id })
    });
    found.ok_or_else(|| gone(SqlState::UNDEFINED_COLUMN, "attribute", name))
}

fn present_object(oid: u32, then: &Names, now: &Names) -> Result<u32, Error> {
    if let Some(old) = then.snapshot.objects.get(oid) {
        let (described, now) = (qualifying(then).describe_object(old), qualifying(now));
        let same = now.snapshot.objects.all().find(|new| now.describe_object(new) == described);
        let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("{described} does not exist"));
        return same.map(|new| new.oid).ok_or_else(missing);
    }
    let Some(old) = then.snapshot.routines.get(oid) else {
        return Type::from_oid(oid).map_or(Ok(oid), |ty| present_type(ty, then, now).map(Type::oid));
    };
    let same = now.snapshot.routines.named(&old.name).find(|new| {
        now.routine_schema(new) == then.routine_schema(old)
            && new.inputs().eq(old.inputs())
            && new.result == old.result
    });
    same.map(|new| new.oid)
        .ok_or_else(|| gone(SqlState::UNDEFINED_FUNCTION, "function", &then.signature(old)))
}
