//! SHOW REGIONS, SHOW SURVIVAL GOAL and SHOW LOCALITIES.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::descriptor::TableLocality;
use isochrone_catalog::regions::Replicas;
use isochrone_catalog::schemas::is_temporary;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_kv::KvStore;
use isochrone_syntax::ast::{Ident, PlacementStatement};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

type Rows = Vec<Vec<Datum>>;

/// Does it only show a part of the catalog? Every role may read that.
pub(crate) fn shows_catalog(statement: &PlacementStatement) -> bool {
    use PlacementStatement::{ShowDatabaseRegions, ShowLocalities, ShowSurvivalGoal};
    matches!(statement, ShowDatabaseRegions(_) | ShowSurvivalGoal(_) | ShowLocalities)
}

/// The catalog of a database, or else of the session's.
pub(super) fn catalog(names: &Names, database: Option<&Ident>) -> Result<Arc<CatalogSnapshot>, Error> {
    let Some(Ident { value: name, .. }) = database else { return Ok(names.snapshot.clone()) };
    let missing =
        || Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
    Ok(names.catalog_of(names.database_oid(name).ok_or_else(missing)?))
}

fn name_of(names: &Names, database: Option<&Ident>) -> Datum {
    Datum::text(database.map_or(&*names.database, |name| name.value.as_str()))
}

pub(super) async fn of_cluster(store: &dyn KvStore) -> Result<Rows, Error> {
    let Some(placement) = store.placement() else { return Ok(Vec::new()) };
    let nodes = placement.survey().await.map_err(kv_error)?.nodes;
    let mut regions = BTreeMap::<&str, (BTreeSet<&str>, i32)>::new();
    for locality in nodes.values().filter(|node| node.intent.is_none()).map(|node| &node.locality) {
        let Some(region) = locality.region() else { continue };
        let (zones, count) = regions.entry(region).or_default();
        zones.extend(locality.domain("zone").and_then(|tiers| tiers.last()?.strip_prefix("zone=")));
        *count += 1;
    }
    let row = |(region, (zones, count)): (&str, (BTreeSet<&str>, i32))| {
        vec![
            Datum::text(region),
            format!("{{{}}}", Vec::from_iter(zones).join(",")).into(),
            Datum::Int4(count),
        ]
    };
    Ok(regions.into_iter().map(row).collect())
}

pub(super) fn of_database(names: &Names, database: Option<&Ident>) -> Result<Rows, Error> {
    let catalog = catalog(names, database)?;
    let regions = catalog.regions().into_iter().flat_map(|regions| regions.names()).enumerate();
    Ok(regions
        .map(|(n, region)| vec![name_of(names, database), Datum::text(region), Datum::Bool(n == 0)])
        .collect())
}

/// Both are NULL for a database without regions.
pub(super) fn survival_goal(names: &Names, database: Option<&Ident>) -> Result<Rows, Error> {
    let [goal, placement] = match catalog(names, database)?.regions().map(|regions| regions.replicas()) {
        None => [Datum::Null, Datum::Null],
        Some(Replicas::Pinned) => ["zone", "restricted"].map(Datum::text),
        Some(Replicas::ReadEverywhere) => ["zone", "default"].map(Datum::text),
        Some(Replicas::Spread(_)) => ["region", "default"].map(Datum::text),
    };
    Ok(vec![vec![name_of(names, database), goal, placement]])
}

/// Of all tables, if the session's database has regions.
pub(super) fn localities(names: &Names) -> Rows {
    let catalog = &names.snapshot;
    let tables = catalog
        .tables()
        .filter(|t| t.plain_view().is_none() && t.topic.is_none() && !is_temporary(&t.schema));
    let mut tables = Vec::from_iter(tables.filter(|_| catalog.regions().is_some()));
    tables.sort_by_key(|table| (&table.schema, &table.name));
    let mut rows = Vec::new();
    for table in tables {
        let mut lineage = std::iter::once(table).chain(catalog.partition_ancestors(table));
        let deciding = lineage.find(|table| table.locality != TableLocality::Inherited).unwrap_or(table);
        rows.push(
            [&table.schema, &table.name, &deciding.written_locality().to_string()].map(Datum::text).to_vec(),
        );
    }
    rows
}
