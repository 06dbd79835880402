//! CREATE and ALTER of text search dictionaries and configurations. [`crate::objects`] does the rest.
//!
//! The index entries of a row are computed again when it is deleted. So a change of a configuration rebuilds
//! the indexes that use it.

use std::collections::BTreeSet;

use isochrone_catalog::Names;
use isochrone_catalog::bound::objects_in;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::objects::{Definition, SchemaObject};
use isochrone_catalog::schemas::SYSTEM;
use isochrone_catalog::text_search::{CONFIGURATION, DICTIONARY};
use isochrone_plan::bind::session_names::SessionNames;
use isochrone_syntax::ast::{AlterMapping, Define, DefinedAttribute, MappingChange, ObjectRef};
use isochrone_syntax::name::Name;
use isochrone_types::search::text_search::built_in::Mapping;
use isochrone_types::search::text_search::dictionary::{Dictionary, DictionaryDefinition, Template};
use isochrone_types::search::text_search::parser::TokenType;
use isochrone_types::strings::unicode;
use isochrone_types::{Error, SqlState, Type};

use crate::{DdlContext, objects, relation};

/// CREATE of either kind.
pub(crate) async fn create(ctx: &mut DdlContext<'_>, define: &Define) -> Result<(), Error> {
    objects::schema_for(ctx, &define.name).await?;
    let definition = match define.kind {
        DICTIONARY => Definition::Dictionary(new_dictionary(&ctx.names(), &define.attributes)?),
        _ => Definition::Configuration(new_configuration(&ctx.names(), &define.attributes)?),
    };
    let created = objects::create(ctx, &define.name, false, definition).await;
    // Migrations catch this code, which PostgreSQL gives for these two kinds.
    created.map(drop).map_err(|error| match error.sqlstate == SqlState::DUPLICATE_OBJECT {
        true => Error::new(SqlState::UNIQUE_VIOLATION, error.message.clone()),
        false => error,
    })
}

fn may_be_in(name: &Name, schema: &str) -> bool {
    name.schema.as_deref().is_none_or(|own| own == schema)
}

fn undefined(what: &str, name: &Name) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("text search {what} \"{name}\" does not exist"))
}

fn required(what: &str) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, format!("text search {what} is required"))
}

fn find_template(names: &Names, name: &Name) -> Result<Template, Error> {
    if matches!(&*name.name, "ispell" | "synonym" | "thesaurus") && may_be_in(name, SYSTEM) {
        return Err(Error::unsupported(format!("text search template {}", name.name))
            .with_detail("Its dictionaries are files on the server."));
    }
    let is_there = |template: &Template| match template {
        Template::Unaccent => names.snapshot.unaccent().is_some_and(|e| may_be_in(name, &e.schema)),
        _ => may_be_in(name, SYSTEM),
    };
    let found = Template::ALL.into_iter().find(|template| template.name() == name.name);
    found.filter(is_there).ok_or_else(|| undefined("template", name))
}

fn new_dictionary(names: &Names, attributes: &[DefinedAttribute]) -> Result<DictionaryDefinition, Error> {
    let (mut template, mut options) = (None, Vec::new());
    for attribute in attributes {
        match &*attribute.name {
            "template" => template = Some(find_template(names, &attribute.object_name()?)?),
            name => options.push((name.to_owned(), attribute.text()?)),
        }
    }
    let definition =
        DictionaryDefinition { template: template.ok_or_else(|| required("template"))?, options };
    Dictionary::new(&definition).map(|_| definition)
}

fn new_configuration(names: &Names, attributes: &[DefinedAttribute]) -> Result<Mapping, Error> {
    let mut mapping = None;
    for attribute in attributes {
        mapping = match (&*attribute.name, attribute.object_name()?) {
            ("parser" | "copy", _) if attribute.name != attributes[0].name => {
                return Err(Error::syntax("cannot specify both PARSER and COPY options"));
            }
            ("parser", name) if name.name == "default" && may_be_in(&name, SYSTEM) => Some(Mapping::new()),
            ("parser", name) => return Err(undefined("parser", &name)),
            ("copy", name) => {
                names.snapshot.configuration(names.text_search_oid(CONFIGURATION, &name)?).cloned()
            }
            (other, _) => {
                return Err(Error::syntax(format!(
                    "a text search configuration has no parameter \"{other}\""
                )));
            }
        };
    }
    mapping.ok_or_else(|| required("parser"))
}

/// Sets options of a dictionary, and removes those that are given without a value.
pub(crate) async fn alter_dictionary(
    ctx: &mut DdlContext<'_>,
    dictionary: &ObjectRef,
    attributes: &[DefinedAttribute],
) -> Result<(), Error> {
    ctx.begin().await?;
    let mut object = objects::owned(ctx, dictionary)?;
    if let Definition::Dictionary(definition) = &mut object.definition {
        for attribute in attributes {
            definition.options.retain(|(name, _)| *name != attribute.name);
            if attribute.value.is_some() {
                definition.options.push((attribute.name.clone(), attribute.text()?));
            }
        }
        Dictionary::new(definition)?;
    }
    replace(ctx, object).await
}

pub(crate) async fn alter_mapping(ctx: &mut DdlContext<'_>, alter: &AlterMapping) -> Result<(), Error> {
    ctx.begin().await?;
    let mut object = objects::owned(ctx, &ObjectRef::Named(CONFIGURATION, alter.configuration.clone()))?;
    let token_type = |alias: &String| {
        let unknown = || Error::invalid_parameter(format!("token type \"{alias}\" does not exist"));
        TokenType::ALL.iter().copied().find(|kind| kind.alias() == alias).ok_or_else(unknown)
    };
    let mut kinds = alter.token_types.iter().map(token_type).collect::<Result<BTreeSet<_>, _>>()?;
    if kinds.is_empty() {
        kinds.extend(TokenType::ALL);
    }
    if let Definition::Configuration(mapping) = &mut object.definition {
        kinds.into_iter().try_for_each(|kind| change_mapping(ctx, mapping, kind, &alter.change))?;
    }
    replace(ctx, object).await
}

fn change_mapping(
    ctx: &mut DdlContext<'_>,
    mapping: &mut Mapping,
    kind: TokenType,
    change: &MappingChange,
) -> Result<(), Error> {
    let names = ctx.names();
    let find = |name: &Name| names.text_search_oid(DICTIONARY, name);
    let error =
        |code, fault: &str| Error::new(code, format!("mapping for token type \"{}\" {fault}", kind.alias()));
    match change {
        MappingChange::Add(all) | MappingChange::Set(all) => {
            let old = mapping.insert(kind, all.iter().map(find).collect::<Result<_, _>>()?);
            if old.is_some() && matches!(change, MappingChange::Add(_)) {
                return Err(error(SqlState::UNIQUE_VIOLATION, "already exists"));
            }
        }
        MappingChange::Replace { old, new } => {
            let (old, new) = (find(old)?, find(new)?);
            mapping
                .get_mut(&kind)
                .into_iter()
                .flatten()
                .filter(|oid| **oid == old)
                .for_each(|oid| *oid = new);
        }
        MappingChange::Drop { if_exists } => {
            if mapping.remove(&kind).is_none() {
                return ctx.skip_if(*if_exists, error(SqlState::UNDEFINED_OBJECT, "does not exist"));
            }
        }
    }
    Ok(())
}

/// Stores a changed object, and rebuilds the indexes that use it.
async fn replace(ctx: &mut DdlContext<'_>, object: SchemaObject) -> Result<(), Error> {
    let (catalog, oid) = (ctx.catalog(), object.oid);
    if catalog.objects.get(oid).is_some_and(|old| **old == object) {
        return Ok(());
    }
    objects::put(ctx, object)?;
    // The new index keys are computed with the new definition.
    ctx.settings.catalog.set((ctx.catalog().stamp, 0), || SessionNames(ctx.names()));
    let users =
        catalog.objects.all().filter(|other| other.definition.uses().iter().any(|used| used.oid == oid));
    let mut changed = BTreeSet::from_iter(users.map(|user| user.oid).chain([oid]));
    add_routines_using(&catalog, &mut changed);
    let tables = catalog.tables().filter(|table| !table.is_partitioned() && has_index_using(table, &changed));
    for table in Vec::from_iter(tables.map(|table| table.oid)) {
        relation::reindex_table(ctx, table).await?;
    }
    Ok(())
}

/// Adds the routines that may use one of the objects, also through other routines. A quoted body records
/// nothing, so it counts if the name occurs in it.
fn add_routines_using(catalog: &isochrone_catalog::CatalogSnapshot, objects: &mut BTreeSet<u32>) {
    let mut pending =
        Vec::from_iter(objects.iter().filter_map(|oid| Some((*oid, &catalog.objects.get(*oid)?.name))));
    while let Some((oid, name)) = pending.pop() {
        let name = unicode::lowercase(name);
        for routine in catalog.routines.all() {
            let uses =
                objects_in(&routine.body).contains(&oid) || unicode::lowercase(&routine.body).contains(&name);
            if uses && objects.insert(routine.oid) {
                pending.push((routine.oid, &routine.name));
            }
        }
    }
}

/// A column of type `regconfig` may name any configuration.
fn has_index_using(table: &TableDescriptor, objects: &BTreeSet<u32>) -> bool {
    let may_use_any = table.columns.iter().any(|column| column.ty == Type::Regconfig);
    table.indexes.iter().any(|index| {
        let keys = (0..index.columns.len()).filter_map(|n| Some(&*index.expression(n)?.0));
        keys.chain(index.predicate.as_deref())
            .any(|text| may_use_any || !objects_in(text).is_disjoint(objects))
    })
}
