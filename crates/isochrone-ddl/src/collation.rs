//! CREATE COLLATION, REFRESH VERSION, and the columns and indexes that go with a dropped collation.

pub(crate) mod database;
pub(crate) mod indexes;

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::version::POSTGRES_18;
use isochrone_catalog::Names;
use isochrone_catalog::collations::{Collation, CollationDefinition, Locale};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::objects::{Definition, SchemaObject};
use isochrone_syntax::ast::{AttributeChange, Define, DefinedAttribute, ObjectKind, ObjectRef};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use crate::drop::{depended_on, described, drop_relations, remove_index};
use crate::tables::{column, foreign_key};
use crate::{DdlContext, objects, types, view};

const ATTRIBUTES: [&str; 8] =
    ["from", "locale", "lc_collate", "lc_ctype", "provider", "deterministic", "rules", "version"];

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message.into())
}

fn by_name(attributes: &[DefinedAttribute]) -> Result<BTreeMap<&str, &DefinedAttribute>, Error> {
    if let Some(unknown) = attributes.iter().find(|a| !ATTRIBUTES.contains(&&*a.name)) {
        return Err(Error::syntax(format!("collation attribute \"{}\" not recognized", unknown.name)));
    }
    let given = BTreeMap::from_iter(attributes.iter().map(|a| (&*a.name, a)));
    let has = |name: &str| given.contains_key(name);
    if given.len() < attributes.len()
        || has("from") && given.len() > 1
        || has("locale") && (has("lc_collate") || has("lc_ctype"))
    {
        return Err(Error::syntax("conflicting or redundant options"));
    }
    Ok(given)
}

fn definition(names: &Names, attributes: &[DefinedAttribute]) -> Result<CollationDefinition, Error> {
    let given = by_name(attributes)?;
    let text = |name: &str| given.get(name).map(|attribute| attribute.text()).transpose();
    let required = |name: &str| {
        text("locale")?
            .or(text(name)?)
            .ok_or_else(|| invalid(format!("parameter \"{name}\" must be specified")))
    };
    let is_deterministic = given.get("deterministic").map_or(Ok(true), |attribute| attribute.boolean())?;
    let locale = match (given.get("from"), text("provider")?.map(|name| name.to_ascii_lowercase()).as_deref())
    {
        (Some(from), _) => match names.collation(&from.object_name()?.into())? {
            source if source.is_default() => return Err(invalid("collation \"default\" cannot be copied")),
            source => source.locale().clone(),
        },
        (_, Some("icu")) if given.contains_key("rules") => {
            return Err(Error::unsupported("a collation with rules"));
        }
        _ if given.contains_key("rules") => {
            return Err(invalid("ICU rules cannot be specified unless locale provider is ICU"));
        }
        (_, Some("builtin")) => match Locale::builtin(&required("locale")?)? {
            locale if is_deterministic => locale,
            _ => return Err(Error::unsupported("a nondeterministic collation of this provider")),
        },
        (_, Some("icu")) => Locale::icu(&required("locale")?, is_deterministic)?,
        (_, None | Some("libc")) => {
            let (collate, ctype) = (required("lc_collate")?, required("lc_ctype")?);
            if !is_deterministic {
                return Err(Error::unsupported("a nondeterministic collation of this provider"));
            }
            Locale::libc(&collate, &ctype)?
        }
        (_, Some(other)) => return Err(invalid(format!("unrecognized collation provider: {other}"))),
    };
    Ok(CollationDefinition { version: text("version")?.or(locale.version()), locale })
}

/// CREATE COLLATION.
pub(crate) async fn create(ctx: &mut DdlContext<'_>, statement: &Define) -> Result<(), Error> {
    objects::schema_for(ctx, &statement.name).await?;
    let definition = definition(&ctx.names(), &statement.attributes)?;
    if definition.locale.builtin_name().is_some() {
        ctx.require_version(POSTGRES_18, "a collation of the provider builtin")?;
    }
    let definition = Definition::Collation(definition);
    objects::create(ctx, &statement.name, statement.if_not_exists, definition).await.map(drop)
}

/// ALTER COLLATION .. REFRESH VERSION.
pub(crate) async fn refresh(ctx: &mut DdlContext<'_>, name: &Name) -> Result<(), Error> {
    ctx.begin().await?;
    let object = match ctx.names().collation(&name.clone().into())?.built_in_name() {
        None => Some(objects::owned(ctx, &ObjectRef::Named(ObjectKind::Collation, name.clone()))?),
        Some(_) if ctx.names().is_superuser() => None,
        Some(_) => {
            return Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("must be owner of collation {name}"),
            ));
        }
    };
    record_version(ctx, object)
}

/// Gives a collation the present version. One that is built in always has that.
fn record_version(ctx: &mut DdlContext<'_>, object: Option<SchemaObject>) -> Result<(), Error> {
    if let Some(mut object) = object
        && let Definition::Collation(CollationDefinition { locale, version }) = &mut object.definition
        && *version != locale.version()
    {
        let [old, new] = [version.take(), locale.version()].map(Option::unwrap_or_default);
        ctx.notice("00000", format!("changing version from {old} to {new}"));
        *version = locale.version();
        return objects::put(ctx, object);
    }
    ctx.notice("00000", "version has not changed".to_owned());
    Ok(())
}

/// Drops what has lost its collation since `before`, or refuses (2BP01). Says whether there was any.
pub(crate) async fn drop_dependents(
    ctx: &mut DdlContext<'_>,
    before: &Names,
    cascade: bool,
) -> Result<bool, Error> {
    let (now, mut has_dropped) = (ctx.catalog(), false);
    let gone = before
        .snapshot
        .objects
        .all()
        .filter(|o| ctx.state.overlay.is_some() && now.objects.get(o.oid).is_none());
    let lost = Vec::from_iter(gone.filter_map(|o| Some((Collation::of(o)?, before.describe_object(o)))));
    for (collation, what) in lost {
        loop {
            ctx.check_hold()?;
            let user =
                ctx.catalog().tables_and_parts().find(|t| t.collations().any(|c| *c == collation)).cloned();
            let Some(user) = user else { break };
            drop_one_use(ctx, &user, &Some(collation.clone()), &what, cascade).await?;
            has_dropped = true;
        }
    }
    Ok(has_dropped)
}

/// Drops a column or an index that has the collation, or else the whole relation or domain.
async fn drop_one_use(
    ctx: &mut DdlContext<'_>,
    user: &Arc<TableDescriptor>,
    collation: &Option<Collation>,
    what: &str,
    cascade: bool,
) -> Result<(), Error> {
    let (oid, column) = (user.oid, user.columns.iter().find(|c| c.collation == *collation));
    let index = user.indexes.iter().find(|i| i.keys.values().any(|key| key.collation == *collation));
    let is_in_key = user.inheritance.key.iter().flat_map(|key| &key.parts).any(|p| p.collation == *collation)
        || column.map_or(Ok(false), |c| crate::hierarchy::rules::is_in_key(user, &c.name))?;
    let ty = ctx.catalog().types.values().find(|t| t.parts.oid == oid).map(|t| (t.ty, t.name.clone()));
    match (ty, column, index) {
        (Some((ty @ Type::Composite(_), name)), Some(column), _) => {
            depended_on(ctx, what, &format!("column {} of composite type {name}", column.name), cascade)?;
            let change = AttributeChange::Drop { name: column.name.clone(), if_exists: false };
            let descriptor = types::descriptor(ctx, ty)?;
            types::change_attributes(ctx, descriptor, &[change])
        }
        (Some((ty, name)), ..) => {
            depended_on(ctx, what, &format!("type {name}"), cascade)?;
            types::remove(ctx, [ty].into(), true).await
        }
        (_, Some(column), _) if user.view.is_none() && !is_in_key => {
            depended_on(ctx, what, &format!("column {} of {}", column.name, described(ctx, oid)), cascade)?;
            view::drop_readers(ctx, oid, column.id).await?;
            let table = ctx.lock_table(oid).await?;
            column::remove(ctx, &table, &column.name, false, true).await
        }
        (_, _, Some(index)) => {
            let (id, dependent) = (index.id, format!("index {}", index.name));
            depended_on(ctx, what, &dependent, cascade)?;
            foreign_key::drop_referring(ctx, oid, &dependent, true, move |_, key| key.parent_index == id)
                .await?;
            let table = ctx.lock_table(oid).await?;
            remove_index(ctx, &table, id)
        }
        _ => {
            depended_on(ctx, what, &described(ctx, oid), cascade)?;
            drop_relations(ctx, &[oid], true).await
        }
    }
}
