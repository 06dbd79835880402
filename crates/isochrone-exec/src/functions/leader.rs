//! `isochrone.leader_of(table, key..)` names the node that leads a key, for pools that route by tenant.
//!
//! Its answers show where shards begin, and those are keys of rows. So it needs the right to read all keys.

use std::sync::Arc;

use isochrone_base::{Key, KeyRange, keyspace};
use isochrone_catalog::descriptor::{ColumnDescriptor, PartitionStrategy, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_types::store_error::kv_error;
use isochrone_types::{CastContext, Datum, Error, Settings, SqlState, Type, cast};

use crate::Exec;

/// The values come as text.
pub(crate) async fn call(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let no_session = || Error::unsupported("isochrone.leader_of in this place");
    let (names, session) = x.catalog.names().zip(x.catalog.session()).ok_or_else(no_session)?;
    let (&Datum::Oid(oid), false) = (&args[0], args.iter().any(Datum::is_null)) else {
        return Ok(Datum::Null);
    };
    let (names, settings) = (Names { role: session.role(), ..names.clone() }, x.eval.settings);
    let table = names.snapshot.table_by_oid(oid).map(|entry| &entry.table);
    let Some(table) = table.filter(|table| table.plain_view().is_none()) else {
        let name = settings.catalog.name(Type::Regclass, oid);
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a table or a topic")));
    };
    require_all_keys(&names, table)?;
    let prefix = match &table.topic {
        Some(_) => partition_of_topic(table, &args[1..], settings)?,
        None => key_prefix(&names.snapshot, table, &args[1..], settings)?,
    };
    let node = match x.store.placement() {
        Some(placement) => placement.leader_of_keys(KeyRange::prefix(&prefix)).await.map_err(kv_error)?,
        None => x.store.node(),
    };
    Ok(Datum::Int4(node.0 as i32))
}

fn key_columns(table: &TableDescriptor) -> impl Iterator<Item = &ColumnDescriptor> {
    table
        .primary
        .columns
        .iter()
        .filter_map(|(id, _)| table.column(*id))
        .filter(|column| !column.hidden || table.is_by_row())
}

pub(super) fn require_all_keys(names: &Names, table: &TableDescriptor) -> Result<(), Error> {
    let columns = Vec::from_iter(key_columns(table).map(|column| column.id));
    if !names.snapshot.allows_columns(names.role, table.oid, "r", &columns) {
        return Err(names.no_privilege(table.oid, Kind::Table));
    }
    if names.snapshot.policies_apply(names.role, table) {
        return Err(denied(format!("row-level security hides the keys of table \"{}\"", table.name))
            .with_hint("Call it in a SECURITY DEFINER function of a role that the policies do not bind."));
    }
    Ok(())
}

fn parse(text: &Datum, ty: &Type, settings: &Settings) -> Result<Datum, Error> {
    cast(text.clone(), &Type::Text, ty, CastContext::Explicit, settings)
}

fn partition_of_topic(topic: &TableDescriptor, values: &[Datum], settings: &Settings) -> Result<Key, Error> {
    let number = match values {
        [number] => parse(number, &Type::Int4, settings)?.as_i64(),
        _ => None,
    };
    let wrong = || Error::invalid_parameter("the key of a topic is the number of one of its partitions");
    number.and_then(|number| topic.topic_partition_key(number)).ok_or_else(wrong)
}

/// The prefix of the rows whose primary keys begin with these values.
fn key_prefix<'a>(
    catalog: &'a CatalogSnapshot,
    mut table: &'a Arc<TableDescriptor>,
    values: &[Datum],
    settings: &Settings,
) -> Result<Key, Error> {
    let count = key_columns(table).count();
    if values.len() > count {
        let message = match count {
            0 => format!("table \"{}\" has no primary key", table.name),
            _ => format!("more values were given than the primary key of \"{}\" has columns", table.name),
        };
        return Err(Error::invalid_parameter(message));
    }
    // Partitions have the same names for their columns, but other ids.
    let mut given = Vec::new();
    for (column, text) in key_columns(table).zip(values) {
        given.push((column.name.as_str(), parse(text, &column.ty, settings)?));
    }
    while table.is_partitioned() {
        table = partition_of_table(catalog, table, &given, settings)?;
    }
    let mut key = keyspace::index_prefix(table.table_id, 0);
    for (n, column) in key_columns(table).enumerate() {
        let Some((_, value)) = given.iter().find(|(name, _)| *name == column.name) else { break };
        table.primary.encode_key(n, value, &column.ty, &mut key)?;
    }
    Ok(key)
}

fn partition_of_table<'a>(
    catalog: &'a CatalogSnapshot,
    table: &TableDescriptor,
    given: &[(&str, Datum)],
    settings: &Settings,
) -> Result<&'a Arc<TableDescriptor>, Error> {
    let no_partition =
        || Error::invalid_parameter(format!("these values select no single partition of \"{}\"", table.name));
    let map = catalog.partition_map(table.oid).ok_or_else(no_partition)?;
    let value_of = |id: u32| {
        let column = table.column(id)?;
        given.iter().find(|(name, _)| *name == column.name).map(|(_, value)| value.clone())
    };
    let key: Option<Vec<Datum>> = map.key.parts.iter().map(|part| value_of(part.column)).collect();
    let hint = "Give all columns of the partition key, or name a partition.";
    let key = key.ok_or_else(|| no_partition().with_hint(hint))?;
    let oid = match map.key.strategy {
        PartitionStrategy::Hash => map.find_hash(map.hash(&key, settings)?),
        _ => map.find(&key),
    };
    oid.and_then(|oid| catalog.table_by_oid(oid)).map(|entry| &entry.table).ok_or_else(no_partition)
}
