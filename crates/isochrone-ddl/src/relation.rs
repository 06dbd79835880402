//! What happens to relations as a whole: other names, other schemas, ALTER SEQUENCE.

use std::collections::BTreeMap;

use isochrone_catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use isochrone_catalog::names::no_schema;
use isochrone_catalog::{Object, stored};
use isochrone_kv::BoxFuture;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use crate::alter::{fresh_copy, rename_index};
use crate::rewrite::rewrite_table;
use crate::sequence::{self, SequenceChange};
use crate::{DdlContext, TableChange, expressions};

/// ALTER of a relation, in the forms that the parser does not know.
#[derive(Clone, PartialEq, Debug)]
pub struct AlterRelation {
    /// `TABLE`, `SEQUENCE`, `INDEX`.
    pub kind: &'static str,
    /// IF EXISTS.
    pub if_exists: bool,
    /// Which.
    pub name: Name,
    /// How.
    pub change: RelationChange,
}

/// See [`AlterRelation`].
#[derive(Clone, PartialEq, Debug)]
pub enum RelationChange {
    /// SET SCHEMA.
    Schema(String),
    /// RENAME TO.
    Name(String),
    /// SET LOGGED, and OWNER TO of an index, which follows its table.
    Nothing,
    /// Storage parameters of an index.
    Parameters(crate::Parameters),
    /// PARTITION BY, of a table or an index.
    Partition(crate::PartitionBy),
    /// REINDEX.
    Reindex,
    /// Actions on a table.
    Table(Vec<TableChange>),
    /// The options of a sequence.
    Sequence(SequenceChange),
}

/// Runs it.
pub fn alter<'a>(
    ctx: &'a mut DdlContext<'_>,
    alter: &'a AlterRelation,
) -> BoxFuture<'a, Result<String, Error>> {
    Box::pin(async move {
        let tag = format!("ALTER {}", alter.kind);
        let name = &alter.name;
        if matches!(alter.kind, "TYPE" | "DOMAIN") {
            ctx.begin().await?;
            return crate::types::relocate(
                ctx,
                crate::types::named(ctx, name, alter.kind == "DOMAIN")?,
                &alter.change,
            )
            .map(|()| tag);
        }
        ctx.begin_on(name).await?;
        let Some(object) = ctx.find(name)? else {
            if alter.if_exists {
                ctx.notice("00000", format!("relation \"{}\" does not exist, skipping", name.name));
                return Ok(tag);
            }
            return Err(ctx.names().missing(name));
        };
        let oid = match object {
            Object::Index(table, id) if alter.kind == "INDEX" => {
                return match &alter.change {
                    RelationChange::Name(new) => rename_index(ctx, table, id, new).await.map(|()| tag),
                    RelationChange::Nothing => Ok(tag),
                    RelationChange::Parameters(change) => {
                        let mut next = TableDescriptor::clone(&*ctx.lock_table(table).await?);
                        for index in next.named_indexes_mut().filter(|i| i.id == id) {
                            change.apply(index.method(), &mut index.parameters)?;
                        }
                        ctx.put_table(next).map(|()| tag)
                    }
                    RelationChange::Partition(by) => {
                        crate::partition::set(ctx, table, id, by).await.map(|()| tag)
                    }
                    RelationChange::Reindex => reindex(ctx, table).await,
                    _ => Err(Error::syntax("an index is in the schema of its table")),
                };
            }
            Object::Sequence(oid) if !alter.kind.ends_with("VIEW") => oid,
            Object::Table(oid)
                if alter.kind == "TABLE" || alter.kind.eq_ignore_ascii_case(ctx.table(oid)?.kind()) =>
            {
                oid
            }
            _ => {
                let message = format!("\"{}\" is not a {}", name.name, alter.kind.to_lowercase());
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
        };
        match &alter.change {
            RelationChange::Nothing => {}
            RelationChange::Parameters(_) => {
                return Err(Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not an index", name.name),
                ));
            }
            RelationChange::Reindex => return reindex(ctx, ctx.named(name)?.oid).await,
            RelationChange::Partition(by) => crate::partition::set(ctx, ctx.named(name)?.oid, 0, by).await?,
            RelationChange::Table(changes) => crate::alter::change(ctx, name, changes).await?,
            RelationChange::Schema(schema) => set_schema(ctx, oid, schema).await?,
            RelationChange::Name(new) => rename(ctx, oid, new).await?,
            RelationChange::Sequence(change) => sequence::alter(ctx, oid, change).await?,
        }
        Ok(tag)
    })
}

/// REINDEX: the table is written anew, with all its indexes.
async fn reindex(ctx: &mut DdlContext<'_>, oid: u32) -> Result<String, Error> {
    let table = ctx.lock_table(oid).await?;
    if table.plain_view().is_some() {
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", table.name)));
    }
    let mut next = fresh_copy(ctx, &table).await?;
    // By this an older snapshot tells it from TRUNCATE (OS2).
    next.next_index_id += 1;
    rewrite_table(ctx, &table, &next.clone().into(), None, &Ok).await?;
    ctx.write_table(next).map(|()| "REINDEX".to_owned())
}

/// Gives a table or sequence another name in its schema.
pub(crate) async fn rename(ctx: &mut DdlContext<'_>, oid: u32, new: &str) -> Result<(), Error> {
    let Some(schema) = ctx.catalog().name_of(oid).map(|(schema, _)| schema.to_string()) else {
        return Err(Error::internal("a relation is missing in the catalog"));
    };
    ctx.names().require_on_schema(&schema, "C")?;
    ctx.catalog().check_free(&schema, new)?;
    relocate(ctx, BTreeMap::from([(oid, (schema, new.to_string()))])).await
}

/// A table goes with its indexes and the sequences that it owns.
async fn set_schema(ctx: &mut DdlContext<'_>, oid: u32, schema: &str) -> Result<(), Error> {
    let catalog = ctx.catalog();
    if !ctx.names().has_schema(schema) {
        return Err(no_schema(schema));
    }
    ctx.names().schema_for(&Name { schema: Some(schema.to_string()), ..Name::default() })?;
    let table = catalog.table_by_oid(oid).map(|e| e.table.clone());
    if let Some(sequence) = catalog.sequence_by_oid(oid).filter(|s| s.owned_by.is_some()) {
        let message = format!("cannot move owned sequence \"{}\" into another schema", sequence.name);
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let owned = catalog.sequences().filter(|s| s.owned_by.is_some_and(|(t, _)| t == oid)).map(|s| s.oid);
    let mut moved = BTreeMap::new();
    for oid in owned.chain([oid]) {
        let Some((from, name)) = catalog.name_of(oid) else { continue };
        if from == schema {
            return Ok(());
        }
        catalog.check_free(schema, name)?;
        moved.insert(oid, (schema.to_string(), name.to_string()));
    }
    if let Some(table) = table {
        let primary = (!table.has_row_id()).then_some(&table.primary);
        for index in primary.into_iter().chain(&table.indexes) {
            catalog.check_free(schema, &index.name)?;
        }
    }
    relocate(ctx, moved).await
}

/// Gives relations (oids) their new schemas and names, there and in the expressions that name them.
pub(crate) async fn relocate(
    ctx: &mut DdlContext<'_>,
    moved: BTreeMap<u32, (String, String)>,
) -> Result<(), Error> {
    let names = ctx.names();
    let mut changed = Vec::new();
    let concerned = stored::may_name(moved.keys().copied(), &names);
    for table in names.snapshot.tables() {
        let defaults = table.columns.iter().flat_map(|c| &c.default);
        let mut texts = defaults
            .chain(table.checks.iter().map(|c| &c.expr))
            .chain(table.indexes.iter().flat_map(|i| i.texts()));
        if !moved.contains_key(&table.oid) && !texts.any(|text| concerned(text)) {
            continue;
        }
        let mut next = TableDescriptor::clone(table);
        if let Some((schema, name)) = moved.get(&table.oid) {
            next.schema.clone_from(schema);
            next.name.clone_from(name);
            expressions::follow_names(ctx, table, &mut next)?;
        }
        let schema = next.schema.clone();
        for text in next.texts_mut() {
            *text = stored::relocated(text, (&table.schema, &schema), &names, &moved)?;
        }
        if next != **table {
            changed.push(next);
        }
    }
    drop(concerned);
    for table in changed {
        ctx.lock_table(table.oid).await?;
        ctx.put_table(table)?;
    }
    for (oid, (schema, name)) in moved {
        if let Some(sequence) = names.snapshot.sequence_by_oid(oid) {
            ctx.put_sequence(SequenceDescriptor { schema, name, ..SequenceDescriptor::clone(sequence) })?;
        }
    }
    Ok(())
}

/// The integer type of a sequence.
pub(crate) fn limits(ty: Type) -> Result<(i64, i64), Error> {
    match ty {
        Type::Int2 => Ok((i64::from(i16::MIN), i64::from(i16::MAX))),
        Type::Int4 => Ok((i64::from(i32::MIN), i64::from(i32::MAX))),
        Type::Int8 => Ok((i64::MIN, i64::MAX)),
        _ => Err(Error::invalid_parameter("sequence type must be smallint, integer, or bigint")),
    }
}
