//! CREATE, ALTER and DROP PUBLICATION, and REPLICA IDENTITY. Publications mean nothing to writers, so no table is locked for them.

use std::sync::Arc;

use isochrone_catalog::descriptor::{Generated, TableDescriptor};
use isochrone_catalog::names::no_schema;
use isochrone_catalog::publication::{Identity, Listing, OPERATIONS, Publication, flag};
use isochrone_catalog::settings::split_path;
use isochrone_catalog::stored::with_oids;
use isochrone_catalog::{codec, store};
use isochrone_kv::BoxFuture;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_syntax::fold;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};
use sqlparser::ast::ReplicaIdentity;

use crate::DdlContext;
use crate::access::Role;

/// What a publication lists.
#[derive(Clone, Debug)]
pub enum Member {
    /// A table, with its column list and row filter.
    Table(Name, Vec<String>, Option<String>),
    /// TABLES IN SCHEMA; `None`: CURRENT_SCHEMA.
    Schema(Option<String>),
}

/// A statement is some of these, done to one publication.
#[derive(Clone, Debug)]
pub enum PublicationStep {
    /// Makes it; true: FOR ALL TABLES.
    Create(bool),
    /// Lists one more.
    Add(Member),
    /// Lists one less.
    Remove(Member),
    /// Lists nothing.
    Clear,
    /// Sets a parameter.
    Set(String, String),
    /// RENAME TO.
    Rename(String),
    /// OWNER TO.
    Owner(Role),
    /// Drops it; true: IF EXISTS.
    Drop(bool),
}

/// Does each step to the publication that it names.
pub fn run<'a>(
    ctx: &'a mut DdlContext<'_>,
    steps: &'a [(String, PublicationStep)],
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        ctx.begin().await?;
        for (name, step) in steps {
            ctx.settings.interrupt.check()?;
            let catalog = ctx.catalog();
            let free = |name: &String| match catalog.publication(name) {
                Ok(_) => Err(Error::new(
                    SqlState::DUPLICATE_OBJECT,
                    format!("publication \"{name}\" already exists"),
                )),
                Err(_) => Ok(name.clone()),
            };
            let mut p = match (step, catalog.publication(name)) {
                (&PublicationStep::Create(all_tables), _) => {
                    let (name, oid, owner) =
                        (free(name)?, store::new_oid(ctx.store()).await?, ctx.role(&Role::Current)?);
                    Publication {
                        oid,
                        name,
                        owner,
                        all_tables,
                        operations: [true; 4],
                        ..Publication::default()
                    }
                }
                (PublicationStep::Drop(if_exists), Err(missing)) => {
                    ctx.skip_if(*if_exists, missing)?;
                    continue;
                }
                (_, found) => Publication::clone(found?),
            };
            match step {
                PublicationStep::Create(_) => {}
                PublicationStep::Add(member) => list(ctx, &mut p, member, true).await?,
                PublicationStep::Remove(member) => list(ctx, &mut p, member, false).await?,
                PublicationStep::Clear | PublicationStep::Drop(_) => {
                    p.schemas.clear();
                    for table in
                        catalog.tables().filter(|table| table.replication.listings.contains_key(&p.oid))
                    {
                        let mut table = TableDescriptor::clone(table);
                        table.replication.listings.remove(&p.oid);
                        ctx.annotate(table)?;
                    }
                }
                PublicationStep::Set(name, value) => set(&mut p, name, value)?,
                PublicationStep::Rename(to) => p.name = free(to)?,
                PublicationStep::Owner(role) => p.owner = ctx.role(role)?,
            }
            if let PublicationStep::Drop(_) = step {
                ctx.remove_row(p.oid, |c| _ = c.publications.remove(&p.oid))?;
            } else {
                ctx.put_row(ctx.key(p.oid), Some(codec::encode_publication(&p)), false, |c| {
                    _ = c.publications.insert(p.oid, p.into())
                })?;
            }
        }
        Ok(())
    })
}

fn set(p: &mut Publication, name: &str, value: &str) -> Result<(), Error> {
    match name {
        "publish" => {
            let words = split_path(value);
            if let Some(word) = words.iter().find(|word| !OPERATIONS.contains(&word.as_str())) {
                return Err(Error::syntax(format!(
                    "unrecognized value for publication option \"publish\": \"{word}\""
                )));
            }
            p.operations = OPERATIONS.map(|operation| words.iter().any(|word| word == operation));
        }
        "publish_via_partition_root" => p.via_root = flag(name, value)?,
        _ => return Err(Error::syntax(format!("unrecognized publication parameter: \"{name}\""))),
    }
    Ok(())
}

/// Adds or removes a member.
async fn list(
    ctx: &mut DdlContext<'_>,
    p: &mut Publication,
    member: &Member,
    add: bool,
) -> Result<(), Error> {
    if p.all_tables {
        let message = format!("publication \"{}\" is defined as FOR ALL TABLES", p.name);
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let (what, changed) = match member {
        Member::Schema(name) => {
            let name = name.as_ref().unwrap_or(&ctx.query.session().current_schema);
            let oid = ctx.catalog().schema_oid(name).ok_or_else(|| no_schema(name))?;
            (format!("schema \"{name}\""), if add { p.schemas.insert(oid) } else { p.schemas.remove(&oid) })
        }
        Member::Table(name, columns, filter) => {
            if filter.is_some() {
                // Open writers have not put the old rows into their journals.
                ctx.lock_in(ctx.named(name)?.oid, isochrone_catalog::locks::Mode::Share).await?;
            }
            let table = ctx.named(name)?;
            let mut next = TableDescriptor::clone(&table);
            let was_listed = next.replication.listings.remove(&p.oid).is_some();
            if add {
                let oid = store::new_oid(ctx.store()).await?;
                next.replication
                    .listings
                    .insert(p.oid, Listing { oid, ..listing(ctx, &table, columns, filter)? });
            }
            ctx.annotate(next)?;
            (format!("relation \"{}\"", table.name), was_listed != add)
        }
    };
    let has_columns = |table: &Arc<TableDescriptor>| {
        table.replication.listings.get(&p.oid).is_some_and(|l| !l.columns.is_empty())
    };
    if !p.schemas.is_empty() && ctx.catalog().tables().any(has_columns) {
        return Err(Error::invalid_parameter(
            "a publication cannot have both a column list and TABLES IN SCHEMA",
        ));
    }
    match (changed, add) {
        (true, _) => Ok(()),
        (false, true) => Err(Error::new(
            SqlState::DUPLICATE_OBJECT,
            format!("{what} is already member of publication \"{}\"", p.name),
        )),
        (false, false) => {
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{what} is not part of the publication")))
        }
    }
}

fn listing(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    columns: &[String],
    filter: &Option<String>,
) -> Result<Listing, Error> {
    if !table.is_publishable() {
        return Err(Error::invalid_parameter(format!(
            "cannot add relation \"{}\" to publication",
            table.name
        )));
    }
    let mut listing = Listing::default();
    for name in columns {
        let (state, why) = match table.columns.iter().find(|c| c.name == *name && !c.hidden) {
            None => (SqlState::UNDEFINED_COLUMN, "does not exist"),
            Some(c) if c.generated == Generated::Stored => {
                (SqlState::INVALID_COLUMN_REFERENCE, "is generated")
            }
            Some(c) if listing.columns.contains(&c.id) => (SqlState::DUPLICATE_OBJECT, "is listed twice"),
            Some(c) => {
                listing.columns.push(c.id);
                continue;
            }
        };
        return Err(Error::new(state, format!("column \"{name}\" of relation \"{}\" {why}", table.name)));
    }
    listing.columns.sort_unstable();
    if let Some(text) = filter {
        // Nothing that can be dropped, and no code of a user: the filter runs in the consumer's session.
        let names = isochrone_catalog::Names { snapshot: Arc::default(), ..ctx.names() };
        let built_in = Formula::new(&ctx.query.view(names), ctx.settings, table, text, Yields::Condition);
        if !ctx.formula(table, &with_oids(text, &ctx.names()), Yields::Condition)?.immutable
            || !built_in.is_ok_and(|f| f.reads().iter().all(|at| !table.columns[*at].ty.is_user_defined()))
        {
            return Err(Error::unsupported(
                "a mutable or user-defined function or type in a publication's WHERE",
            ));
        }
        listing.filter = Some(ctx.immutable(table, text, Yields::Condition, "row filter")?.0);
    }
    Ok(listing)
}

/// 2BP01 if a column goes, or changes its type, that a publication names.
pub(crate) fn check_change(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
    let Some(old) = ctx.table(new.oid).ok().filter(|_| !new.replication.listings.is_empty()) else {
        return Ok(());
    };
    for (at, column) in
        old.columns.iter().enumerate().filter(|(_, c)| new.column(c.id).is_none_or(|now| now.ty != c.ty))
    {
        for listing in old.replication.listings.values() {
            if listing.columns.contains(&column.id)
                || listing.filter.as_ref().map_or(Ok(false), |text| ctx.uses(&old, text, at))?
            {
                let message = format!(
                    "cannot drop or alter column {} of table {}: a publication depends on it",
                    column.name, old.name
                );
                return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint("Use ALTER PUBLICATION first."));
            }
        }
    }
    Ok(())
}

/// REPLICA IDENTITY of a locked table.
pub(crate) fn set_identity(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    identity: &ReplicaIdentity,
) -> Result<(), Error> {
    let mut next = table.clone();
    next.replication.identity = match identity {
        ReplicaIdentity::Default => Identity::Default,
        ReplicaIdentity::Nothing => Identity::Nothing,
        ReplicaIdentity::Full => Identity::Full,
        ReplicaIdentity::Index(name) => {
            let name = fold(name);
            let missing = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
            let index = table
                .named_indexes()
                .find(|i| i.name == name)
                .ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, missing))?;
            let nullable = table.key_positions(index).iter().any(|at| !table.columns[*at].not_null);
            if !index.is_always_unique() || !index.is_plain() || nullable {
                return Err(Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("index \"{name}\" cannot be used as replica identity"),
                )
                .with_detail(
                    "It must be unique, not partial, not deferrable, and on columns that are NOT NULL.",
                ));
            }
            Identity::Index(index.id)
        }
    };
    ctx.put_table(next)
}

/// SET UNLOGGED and SET LOGGED. Before cluster version 3 they have no effect.
pub(crate) fn set_unlogged(ctx: &mut DdlContext<'_>, oid: u32, is_unlogged: bool) -> Result<(), Error> {
    let mut table = TableDescriptor::clone(&*ctx.table(oid)?);
    if !table.is_logged() || !ctx.store().has_version(isochrone_base::version::JOURNALS) {
        return Ok(());
    }
    if is_unlogged && !table.replication.listings.is_empty() {
        let message =
            format!("cannot change table \"{}\" to unlogged because it is part of a publication", table.name);
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    table.replication.is_unlogged = is_unlogged;
    ctx.put_table(table)
}
