//! Whether the tables and types of an earlier catalog can be read under today's (ADR 71).

use std::collections::BTreeSet;

use isochrone_base::Timestamp;
use isochrone_types::{Error, SqlState, Type};

use crate::descriptor::ColumnDescriptor;
use crate::{Names, TableEntry};

/// 42P01 for a table that was created after the moment of its catalog.
pub fn check_existed(entry: &TableEntry) -> Result<(), Error> {
    if entry.valid_from != Timestamp::MAX {
        return Ok(());
    }
    let message = format!("relation \"{}\" did not exist at that time", entry.table.name);
    Err(Error::new(SqlState::UNDEFINED_TABLE, message))
}

/// Do the stored values of a type mean the same in both catalogs, given that those of its parts do?
fn is_same_type(ty: Type, then: &Names, now: &Names) -> bool {
    if let Some(old) = then.snapshot.enums.get(&ty.oid()) {
        let new = now.snapshot.enums.get(&ty.oid());
        return new.is_some_and(|new| old.labels.iter().all(|label| new.labels.contains(label)));
    }
    let stored = |c: &ColumnDescriptor| ColumnDescriptor { default: None, comment: None, ..c.clone() };
    let [old, new] = [then, now].map(|names| {
        (
            names.type_place(ty),
            names.parts_of(ty).map(|p| (Vec::from_iter(p.columns.iter().map(stored)), &p.checks)),
        )
    });
    old == new
}

/// 42804 unless these types and their parts mean the same in both catalogs.
pub fn check_types(mut types: Vec<Type>, then: &Names, now: &Names) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    while let Some(ty) = types.pop().map(|ty| ty.element().unwrap_or(ty)) {
        if !ty.is_user_defined() || !seen.insert(ty.oid()) {
            continue;
        }
        if !is_same_type(ty, then, now) {
            let message = format!("type \"{}\" is not what it was at that time", then.type_name(ty).1);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        types.extend(then.parts_of(ty).into_iter().flat_map(|parts| &parts.columns).map(|c| c.declared()));
    }
    Ok(())
}
