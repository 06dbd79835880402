//! Checks the access method of a new index, and the operator classes of its keys.

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::descriptor::{AccessMethod, IndexDescriptor, TableDescriptor};
use isochrone_catalog::opclass::{self, Class, TRIGRAMS, default_of};
use isochrone_syntax::ast::{CreateIndex, IndexKey, Parameter};
use isochrone_types::search::inverted::KeyKind;
use isochrone_types::{Error, Packed, SqlState, Type};

use crate::DdlContext;
use crate::drop::{depended_on, remove_index};
use crate::tables::create_table::check_ordered;
use crate::tables::parameters;

/// The classes of inverted indexes that every cluster version has. They need no extension.
const ORIGINAL_CLASSES: [&str; 4] = ["array_ops", "jsonb_ops", "jsonb_path_ops", TRIGRAMS];

fn has_extension(ctx: &DdlContext<'_>, name: Option<&str>) -> bool {
    name.is_none_or(|name| ctx.catalog().extensions().any(|extension| extension.name == name))
}

/// The method that the statement names, if it can do what the statement asks.
pub(crate) fn method(ctx: &DdlContext<'_>, create: &CreateIndex) -> Result<AccessMethod, Error> {
    let name = match create.method.as_deref() {
        None => "btree",
        Some("rtree") => "gist",
        Some(name) => name,
    };
    let method = AccessMethod::named(name).filter(|method| has_extension(ctx, method.extension()));
    let method = method.ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("access method \"{name}\" does not exist"))
    })?;
    let misuses = |has: fn(&IndexKey) -> bool| !method.is_ordered() && create.keys.iter().any(has);
    let lacks = [
        (create.unique && method != AccessMethod::Btree, "unique indexes"),
        (!create.include.is_empty() && !method.can_include(), "included columns"),
        (create.keys.len() > 1 && !method.is_multicolumn(), "multicolumn indexes"),
        (misuses(|key| key.descending.is_some()), "ASC/DESC options"),
        (misuses(|key| key.nulls_first.is_some()), "NULLS FIRST/LAST options"),
    ];
    match lacks.into_iter().find(|(is_asked, _)| *is_asked) {
        Some((_, what)) => Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("access method \"{name}\" does not support {what}"),
        )),
        None => Ok(method),
    }
}

/// Checks that a key can have this class and type. Gives its class, and whether that is the default.
pub(crate) fn check(
    ctx: &DdlContext<'_>,
    method: AccessMethod,
    name: Option<&str>,
    ty: Type,
) -> Result<(String, bool), Error> {
    if method.is_ordered() {
        check_ordered(ty)?;
        let default = default_of(ty).name;
        match name {
            Some(name @ ("bpchar_ops" | "bpchar_pattern_ops")) if ty.is_string() => {
                return Ok((name.to_owned(), name == default));
            }
            // The default of `cidr` is that of `inet`.
            Some(name) if name != default || ty == Type::Cidr => {}
            _ => return Ok((default, true)),
        }
    }
    let is_original = |class: &Class| method.is_ordered() || ORIGINAL_CLASSES.contains(&class.name);
    let class = opclass::resolve(method, name, ty, |c| is_original(c) || has_extension(ctx, c.extension))?;
    if !is_original(class) {
        ctx.require_version(SCHEMA_FEATURES, &format!("operator class {} of {}", class.name, method.name()))?;
    }
    Ok((class.name.to_owned(), opclass::find(method, None, ty).is_some_and(|usual| usual.oid == class.oid)))
}

/// The parameters of a key's class. They size PostgreSQL's summaries, and are only kept and shown.
pub(crate) fn parameters(
    method: AccessMethod,
    class: &str,
    key: &IndexKey,
) -> Result<Vec<(String, String)>, Error> {
    const SIGNED: [&str; 6] = [
        "tsvector_ops",
        "gist__intbig_ops",
        "gist_trgm_ops",
        "gist_hstore_ops",
        "gist_ltree_ops",
        "gist__ltree_ops",
    ];
    let kind = match method {
        _ if key.parameters.is_empty() => return Ok(Vec::new()),
        AccessMethod::Gist if SIGNED.contains(&class) => "signature",
        AccessMethod::Gist if class == "gist__int_ops" => "ranges",
        AccessMethod::Brin if class.ends_with("_bloom_ops") => "bloom",
        AccessMethod::Brin if class.ends_with("_minmax_multi_ops") => "minmax_multi",
        _ => return Err(Error::invalid_parameter(format!("operator class {class} has no options"))),
    };
    let written = key.parameters.iter().cloned().map(|(name, value)| Parameter {
        namespace: None,
        name: name.value,
        value,
    });
    parameters::new(kind, &Vec::from_iter(written))
}

/// Gives an index that is about to be filled the newest terms that all nodes know.
pub(crate) fn use_newest_terms(ctx: &DdlContext<'_>, index: &mut IndexDescriptor) {
    if ctx.store().has_version(SCHEMA_FEATURES) {
        index.use_word_trigrams();
    }
}

/// What PostgreSQL's index would speed up for such a key, and ours does not.
fn unserved(method: AccessMethod, kind: KeyKind, ty: Type) -> Option<&'static str> {
    Some(match (kind, ty) {
        (KeyKind::Opaque, _) => "any operator",
        (KeyKind::TextTrigrams, _) => "the operators %, %> and %>>",
        (KeyKind::WordTrigrams, _) if method == AccessMethod::Gist => "ordering by <->, <->> and <->>>",
        (KeyKind::Paths, _) if ty.element().is_some() => "the operator @",
        (KeyKind::Paths, _) => "the operators @, <, <=, > and >=",
        (KeyKind::Interval, Type::Packed(Packed::Cube)) => "ordering by <->, <#>, <=> and ~>",
        (KeyKind::Interval, Type::Packed(_)) => "operators other than && and ~=",
        (KeyKind::Interval, _) if ty.subtype().is_some() == (method == AccessMethod::Brin) => {
            "the operators <>, <, <=, > and >="
        }
        _ => return None,
    })
}

/// Tells the client what a new index does not speed up.
pub(crate) fn notify(ctx: &mut DdlContext<'_>, table: &TableDescriptor, index: &IndexDescriptor, name: &str) {
    for (n, ty) in table.key_types(index).enumerate().filter(|_| index.method.is_inverted()) {
        let (column, kind) = (table.column(index.columns[n].0), index.key_kind(n, ty));
        // Terms are in the order of code points.
        let what = match (kind, ctx.catalog().collator(column.and_then(|c| c.collation.as_ref()), ty)) {
            (KeyKind::Scalar, Some(language)) if language.is_deterministic() => {
                "the operators <, <=, > and >="
            }
            (KeyKind::Scalar, Some(_)) => "comparisons",
            _ if let Some(what) = unserved(index.method, kind, ty) => what,
            _ => continue,
        };
        let key = column.map_or_else(|| format!("key {}", n + 1), |c| format!("column \"{}\"", c.name));
        ctx.notice("00000", format!("index \"{name}\" does not speed up {what} on {key}"));
    }
}

/// Drops the indexes that use a class of an extension, or fails with 2BP01 without `cascade`.
pub(crate) async fn drop_users(
    ctx: &mut DdlContext<'_>,
    extension: &str,
    cascade: bool,
) -> Result<(), Error> {
    let user = |table: &TableDescriptor| {
        let uses = |index: &&IndexDescriptor| {
            !index.method.is_ordered()
                && opclass::of(table, index).any(|class| class.extension == Some(extension))
        };
        table.indexes.iter().find(uses).cloned()
    };
    let tables =
        Vec::from_iter(ctx.catalog().tables().filter(|table| user(table).is_some()).map(|table| table.oid));
    for oid in tables {
        let mut table = ctx.lock_table(oid).await?;
        while let Some(index) = user(&table) {
            let dependent = match index.constraint {
                true => format!("constraint {} on table {}", index.name, table.name),
                false => format!("index {}", index.name),
            };
            depended_on(ctx, &format!("extension {extension}"), &dependent, cascade)?;
            remove_index(ctx, &table, index.id)?;
            table = ctx.table(oid)?;
        }
    }
    Ok(())
}
