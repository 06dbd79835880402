//! Clauses that tune PostgreSQL's heap and statistics. They tune nothing here, and are kept so that dumps
//! and schema tools find them.

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_gateway::locks::Mode;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;

/// A higher statistics target is lowered to this, as in PostgreSQL.
const STATISTICS_MAX: i32 = 10_000;

fn only(given: Option<&str>, kind: &str, known: &str) -> Result<(), Error> {
    match given.filter(|name| *name != known) {
        Some(name) => {
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist")))
        }
        None => Ok(()),
    }
}

/// There is one tablespace.
pub fn check_tablespace(name: Option<&str>) -> Result<(), Error> {
    only(name, "tablespace", "pg_default")
}

/// There is one access method for tables.
pub(crate) fn check_method(name: Option<&str>) -> Result<(), Error> {
    only(name, "access method", "heap")
}

/// A statistics target, unless it is the default.
pub(crate) fn statistics(target: i32) -> Result<Option<u32>, Error> {
    if target < -1 {
        return Err(Error::invalid_parameter(format!("statistics target {target} is too low")));
    }
    Ok(target.min(STATISTICS_MAX).try_into().ok())
}

/// The letter of a way to store long values. The default has none, and neither has a type of fixed length.
fn letter(known: &[(&str, u8)], what: &str, name: &str, ty: Type) -> Result<Option<u8>, Error> {
    match known.iter().find(|(word, _)| word.eq_ignore_ascii_case(name)) {
        None if name != "default" => Err(Error::invalid_parameter(format!("invalid {what} \"{name}\""))),
        found => Ok(found.filter(|_| ty.typlen() == -1).map(|(_, letter)| *letter)),
    }
}

/// SET STORAGE, as `attstorage` writes it.
pub(crate) fn storage(name: &str, ty: Type) -> Result<Option<u8>, Error> {
    letter(
        &[("plain", b'p'), ("external", b'e'), ("extended", b'x'), ("main", b'm')],
        "storage type",
        name,
        ty,
    )
}

/// COMPRESSION, as `attcompression` writes it.
pub(crate) fn compression(name: &str, ty: Type) -> Result<Option<u8>, Error> {
    letter(&[("pglz", b'p'), ("lz4", b'l')], "compression method", name, ty)
}

/// CLUSTER. Rows are always stored in the order of the primary key, so it only marks the index.
pub(crate) async fn cluster_table(
    ctx: &mut DdlContext<'_>,
    name: &Name,
    index: Option<&str>,
) -> Result<(), Error> {
    ctx.begin_with(name, crate::access::Need::Maintain).await?;
    let table = ctx.lock_named(name, Mode::AccessExclusive).await?;
    let marked = table.named_indexes().find(|index| index.clustered).map(|index| index.name.as_str());
    let Some(index) = index.or(marked) else {
        let message = format!("there is no previously clustered index for table \"{}\"", table.name);
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
    };
    if table.is_partitioned() {
        return Err(Error::unsupported("CLUSTER of a partitioned table"));
    }
    cluster(ctx, &table, Some(index))?;
    if index != table.primary.name {
        ctx.notice("00000", format!("the rows of \"{}\" stay in the order of its primary key", table.name));
    }
    Ok(())
}

/// CLUSTER ON, or SET WITHOUT CLUSTER.
pub(crate) fn cluster(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    name: Option<&str>,
) -> Result<(), Error> {
    if let Some(name) = name {
        let Some(index) = table.named_indexes().find(|index| index.name == name) else {
            let state = match ctx.catalog().check_free(&table.schema, name) {
                Ok(()) => SqlState::UNDEFINED_OBJECT,
                Err(_) => SqlState::WRONG_OBJECT_TYPE,
            };
            return Err(Error::new(state, format!("table \"{}\" has no index \"{name}\"", table.name)));
        };
        if index.predicate.is_some() || !matches!(index.method.name(), "btree" | "gist") {
            return Err(Error::unsupported("CLUSTER ON an index that is partial or no B-tree"));
        }
    }
    let mut next = table.clone();
    next.named_indexes_mut().for_each(|index| index.clustered = name == Some(&index.name));
    ctx.put_table(next)
}

/// ALTER INDEX .. SET STATISTICS. Columns count from 1.
pub(crate) async fn key_statistics(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    id: u32,
    column: u16,
    target: i32,
) -> Result<(), Error> {
    let mut table = TableDescriptor::clone(&*ctx.lock_table_in(oid, Mode::ShareUpdateExclusive).await?);
    let (at, target) = (usize::from(column) - 1, statistics(target)?);
    for index in table.named_indexes_mut().filter(|index| index.id == id) {
        if at >= index.column_ids().count() {
            let message = format!("column number {column} of relation \"{}\" does not exist", index.name);
            return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
        }
        if index.expression(at).is_none() {
            return Err(Error::unsupported("a statistics target for an index column that is no expression"));
        }
        index.statistics.remove(&at);
        index.statistics.extend(target.map(|target| (at, target)));
    }
    ctx.put_table(table)
}
