//! CREATE and ALTER TYPE of enums.
//!
//! A value holds its label's place in the order, which never changes: adding or renaming a label rewrites no
//! row. Nor does it lock a table, since running statements learn of new labels (NL1).
//!
//! Failure: 54000 when no place is left between two labels.

use std::sync::Arc;

use isochrone_base::version::{CATALOG, CONCURRENCY};
use isochrone_catalog::codec;
use isochrone_catalog::snapshot::delta::{Delta, Item};
use isochrone_catalog::types::EnumDescriptor;
use isochrone_gateway::gateways;
use isochrone_gateway::new_labels::{NEW_LABELS_MAX, Place};
use isochrone_syntax::IDENTIFIER_BYTES_MAX;
use isochrone_syntax::ast::{LabelChange, LabelPosition};
use isochrone_syntax::name::Name;
use isochrone_types::catalog::Label;
use isochrone_types::store_error::kv_error;
use isochrone_types::types::ENUM_OIDS;
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;
use crate::streams::topic_source;
use crate::types::{check_free, schema_for};

/// Most labels of an enum; more are 54000.
const LABELS_MAX: usize = 10_000;

pub(crate) fn put(ctx: &mut DdlContext<'_>, e: EnumDescriptor) -> Result<(), Error> {
    check_free(ctx, Type::Enum(e.oid), e.schema, &e.name)?;
    ctx.put_row(ctx.key(e.oid), Some(codec::encode_enum(&e)), ctx.is_temporary(e.schema), |c| {
        c.enums.insert(e.oid, Arc::new(e))
    })
}

fn named(ctx: &DdlContext<'_>, name: &Name) -> Result<EnumDescriptor, Error> {
    let found = ctx
        .catalog()
        .enums
        .get(&crate::types::named(ctx, name, false)?.oid())
        .map(|e| EnumDescriptor::clone(e));
    found.ok_or_else(|| Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{name} is not an enum")))
}

fn new_name(labels: &[Label], name: &str) -> Result<String, Error> {
    if name.len() > IDENTIFIER_BYTES_MAX {
        return Err(Error::new(SqlState::INVALID_NAME, format!("invalid enum label \"{name}\"")));
    }
    if labels.iter().any(|l| l.name == *name) {
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("enum label \"{name}\" already exists")));
    }
    Ok(name.to_owned())
}

fn position(labels: &[Label], label: &str) -> Result<usize, Error> {
    labels
        .iter()
        .position(|l| l.name == label)
        .ok_or_else(|| Error::invalid_parameter(format!("\"{label}\" is not an existing enum label")))
}

async fn add(ctx: &mut DdlContext<'_>, labels: &mut Vec<Label>, at: usize, label: &str) -> Result<(), Error> {
    ctx.settings.interrupt.check()?;
    let name = new_name(labels, label)?;
    let order = match (labels[..at].last(), labels.get(at)) {
        (Some(before), Some(after)) => before.order.midpoint(after.order),
        (None, Some(after)) => after.order - 1.0,
        (before, None) => before.map_or(1.0, |l| l.order + 1.0),
    };
    if labels.len() == LABELS_MAX || labels.iter().any(|l| l.order == order) {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("the enum has no place left for label \"{name}\""),
        ));
    }
    labels.insert(at, Label { oid: ctx.db.new_oid().await?, order, name });
    Ok(())
}

/// CREATE TYPE.
pub(crate) async fn create(ctx: &mut DdlContext<'_>, name: &Name, given: &[String]) -> Result<(), Error> {
    ctx.require_version(CATALOG, "CREATE TYPE")?;
    let (schema, mut labels) = (schema_for(ctx, name)?, Vec::new());
    let oid = ENUM_OIDS.step_by(2).nth(ctx.db.new_oid().await? as usize);
    let oid = oid.ok_or_else(|| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "no oid is left for a type"))?;
    for (at, label) in given.iter().enumerate() {
        add(ctx, &mut labels, at, label).await?;
    }
    put(ctx, EnumDescriptor { oid, schema, name: name.name.clone(), labels: labels.into() })
}

/// ALTER TYPE .. ADD VALUE and RENAME VALUE.
pub(crate) async fn alter(ctx: &mut DdlContext<'_>, name: &Name, change: &LabelChange) -> Result<(), Error> {
    let e = named(ctx, name)?;
    let mut labels = e.labels.to_vec();
    match change {
        LabelChange::Add { if_not_exists: true, label, .. } if position(&labels, label).is_ok() => {
            ctx.notice("42710", format!("enum label \"{label}\" already exists, skipping"));
            return Ok(());
        }
        LabelChange::Add { label, position: place, .. } => {
            let at = match place {
                None => labels.len(),
                Some(LabelPosition::Before(l)) => position(&labels, l)?,
                Some(LabelPosition::After(l)) => position(&labels, l)? + 1,
            };
            add(ctx, &mut labels, at, label).await?;
        }
        LabelChange::Rename(old, new) => {
            let at = position(&labels, old)?;
            crate::tables::locality::check_label_change(ctx, Type::Enum(e.oid), old)?;
            labels[at].name = new_name(&labels, new)?;
            topic_source::check_type_change(ctx, Type::Enum(e.oid), false)?;
        }
    }
    ctx.lock_enum_for_older_gateways(e.oid).await?;
    put(ctx, EnumDescriptor { labels: labels.into(), ..e })
}

/// Before COMMIT: tells all gateways of the labels that the transaction has added to existing enums (NL1).
pub(crate) async fn announce_labels(ctx: &mut DdlContext<'_>) -> Result<(), Error> {
    let (root, mut labels) = (ctx.root(), Vec::new());
    for change in ctx.state.base.iter().flat_map(|base| Delta::written(base, &root).0) {
        if let (Some(Item::Enum(old)), Some(Item::Enum(new))) = (&change.before, &change.after) {
            let place =
                |l: &Label| Place { database: change.database, ty: new.oid, order: l.order.to_bits() };
            let is_new =
                |l: &&Label| old.labels.binary_search_by(|had| had.order.total_cmp(&l.order)).is_err();
            labels.extend(new.labels.iter().filter(is_new).map(|l| (place(l), l.name.clone())));
        }
    }
    if labels.is_empty() || !ctx.store().has_version(CONCURRENCY) {
        return Ok(());
    }
    if labels.len() > NEW_LABELS_MAX {
        let message = format!("a transaction can add at most {NEW_LABELS_MAX} labels to existing enums");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    gateways::announce_labels(ctx.db, root.version, labels).await.map_err(kv_error)
}
