//! CREATE and ALTER STATISTICS. These objects are kept for applications and dumps; estimates do not use them.

use std::sync::Arc;

use isochrone_catalog::Object;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::objects::{Definition, ExtendedStatistics};
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{CreateStatistics, ObjectKind, ObjectRef};
use isochrone_syntax::name::{Name, made_name, numbered};
use isochrone_types::output::Notice;
use isochrone_types::{Error, SqlState, Type, resolve_operator};

use crate::DdlContext;
use crate::tables::column::column_at;
use crate::tables::generated::uses_virtual;

/// As in PostgreSQL. More keys are 54011, and a higher target is lowered.
const KEYS_MAX: usize = 8;
const TARGET_MAX: u32 = 10_000;

pub(crate) async fn create(ctx: &mut DdlContext<'_>, statement: &CreateStatistics) -> Result<(), Error> {
    ctx.begin().await?;
    let table = match ctx.find(&statement.table)?.ok_or_else(|| ctx.names().missing(&statement.table))? {
        Object::Table(oid) if ctx.table(oid)?.holds_rows() => ctx.table(oid)?,
        _ => return Err(crate::wrong_kind(&statement.table, ObjectKind::Table)),
    };
    ctx.names().require_owner(table.oid, Kind::Table)?;
    let statistics = define(ctx, &table, statement)?;
    let mut has_virtual =
        statistics.columns.iter().any(|id| table.column(*id).is_some_and(|c| c.is_virtual()));
    for text in &statistics.expressions {
        has_virtual |= uses_virtual(&table, text)?;
    }
    if has_virtual {
        return Err(Error::unsupported("statistics on a virtual generated column"));
    }
    let keys = statement.keys.iter().map(|key| key.as_ident().map_or("expr", |name| &*name.value));
    let name = statement.name.clone().unwrap_or_else(|| free_name(ctx, &table, &Vec::from_iter(keys)));
    super::create(ctx, &name, statement.if_not_exists, Definition::Statistics(statistics)).await.map(drop)
}

fn define(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    statement: &CreateStatistics,
) -> Result<ExtendedStatistics, Error> {
    let CreateStatistics { keys, kinds, .. } = statement;
    if keys.len() > KEYS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("statistics can have at most {KEYS_MAX} columns"),
        ));
    }
    let (mut columns, mut expressions) = (Vec::new(), Vec::new());
    for (n, key) in keys.iter().enumerate() {
        let ty = if let Some(name) = key.as_ident() {
            let column = &table.columns[column_at(table, name)?];
            columns.push(column.id);
            column.ty
        } else {
            let text = ctx.define(Site::Row(table, Type::Text), ctx.source(key.span))?;
            let ty = ctx.formula(table, &text, Yields::Any(Type::Text))?.expr.ty;
            expressions.push(text);
            ty
        };
        if keys[..n].contains(key) {
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, "a column or an expression is listed twice"));
        } else if keys.len() > 1 && resolve_operator("<", Some(&ty), &ty).is_err() {
            return Err(Error::unsupported(format!("type {ty}, which has no order, in statistics")));
        }
    }
    if let Some(unknown) =
        kinds.iter().find(|kind| ExtendedStatistics::KINDS.iter().all(|known| known.0 != *kind))
    {
        return Err(Error::syntax(format!("unrecognized statistics kind \"{unknown}\"")));
    } else if keys.len() == 1 && expressions.is_empty() {
        return Err(Error::new(
            SqlState::INVALID_OBJECT_DEFINITION,
            "extended statistics require at least 2 columns",
        ));
    } else if keys.len() == 1 && !kinds.is_empty() {
        return Err(Error::unsupported("a kind of statistics for a single expression"));
    }
    let is_wanted =
        |name: &str| keys.len() > 1 && (kinds.is_empty() || kinds.iter().any(|kind| kind == name));
    let letters = ExtendedStatistics::KINDS.iter().filter(|kind| is_wanted(kind.0)).map(|kind| kind.1);
    let kinds = letters.chain(expressions.first().map(|_| 'e')).collect();
    columns.sort_unstable();
    Ok(ExtendedStatistics { table: table.oid, columns, expressions, kinds, target: None })
}

/// ALTER STATISTICS .. SET STATISTICS.
pub(crate) async fn set_target(
    ctx: &mut DdlContext<'_>,
    name: &Name,
    if_exists: bool,
    target: i32,
) -> Result<(), Error> {
    if target < -1 {
        return Err(Error::invalid_parameter(format!("statistics target {target} is too low")));
    }
    let target = u32::try_from(target).ok();
    if target > Some(TARGET_MAX) {
        ctx.notices.push(Notice::new(
            "WARNING",
            "22023",
            format!("lowering statistics target to {TARGET_MAX}"),
        ));
    }
    ctx.begin().await?;
    let mut object = match super::owned(ctx, &ObjectRef::Named(ObjectKind::Statistics, name.clone())) {
        Ok(object) => object,
        Err(error) => return ctx.skip_if(if_exists, error),
    };
    if let Definition::Statistics(statistics) = &mut object.definition {
        statistics.target = target.min(Some(TARGET_MAX));
    }
    super::put(ctx, object)
}

/// LIKE: creates a copy under a name of its own, and gives its oid.
pub(crate) async fn add_copy(ctx: &mut DdlContext<'_>, copy: ExtendedStatistics) -> Result<u32, Error> {
    let table = ctx.table(copy.table)?;
    let mut keys = Vec::from_iter(copy.columns.iter().filter_map(|id| Some(&*table.column(*id)?.name)));
    keys.extend(copy.expressions.iter().map(|_| "expr"));
    let name = free_name(ctx, &table, &keys);
    super::create(ctx, &name, false, Definition::Statistics(copy)).await.map(Option::unwrap_or_default)
}

/// The name of statistics on these keys, if none is given.
fn free_name(ctx: &DdlContext<'_>, table: &TableDescriptor, keys: &[&str]) -> Name {
    let (base, names) = (made_name(&table.name, &keys.join("_"), "stat"), ctx.names());
    let (mut name, mut number) = (Name::qualified(&table.schema, &base), 0);
    while names.find_object(ObjectKind::Statistics, &name, false).is_some() {
        number += 1;
        name.name = numbered(&base, number);
    }
    name
}
