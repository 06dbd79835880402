//! CREATE, ALTER and DROP PUBLICATION, and REPLICA IDENTITY. Publications mean nothing to writers, so no table is locked for them.

use std::sync::Arc;

use isochrone_base::version::POSTGRES_18;
use isochrone_catalog::codec;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::publication::{Identity, Listing, OPERATIONS, Publication, flag};
use isochrone_catalog::settings::split_path;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{
    ObjectChange, PublicationAction, PublicationMember, Relation, ReplicaIdentity, Role,
};
use isochrone_syntax::builder;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

/// The oid of the system catalog that lists publications.
pub(crate) const PG_PUBLICATION: u32 = 6104;

fn named(ctx: &DdlContext<'_>, name: &str) -> Result<Publication, Error> {
    Ok(Publication::clone(ctx.catalog().publication(name)?))
}

fn free_name(ctx: &DdlContext<'_>, name: &str) -> Result<String, Error> {
    match ctx.catalog().publication(name) {
        Ok(_) => {
            Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("publication \"{name}\" already exists")))
        }
        Err(_) => Ok(name.to_owned()),
    }
}

fn put(ctx: &mut DdlContext<'_>, p: Publication) -> Result<(), Error> {
    ctx.put_row(ctx.key(p.oid), Some(codec::encode_publication(&p)), false, |c| {
        _ = c.publications.insert(p.oid, p.into())
    })
}

/// CREATE PUBLICATION, and the forms of ALTER that change what is published.
pub(crate) async fn run(
    ctx: &mut DdlContext<'_>,
    name: &str,
    action: &PublicationAction,
) -> Result<(), Error> {
    use PublicationAction::{Add, Create, Drop, Parameters, Set};
    ctx.begin().await?;
    let mut p = match action {
        &Create { all_tables, .. } => Publication {
            name: free_name(ctx, name)?,
            oid: ctx.db.new_oid().await?,
            owner: ctx.role(&Role::Current)?,
            all_tables,
            operations: [true; 4],
            ..Publication::default()
        },
        _ => named(ctx, name)?,
    };
    if let Set(_) = action {
        clear(ctx, &mut p)?;
    }
    if let Create { members, .. } | Add(members) | Set(members) | Drop(members) = action {
        for member in &each_once(ctx, members)? {
            ctx.settings.interrupt.check()?;
            list(ctx, &mut p, member, !matches!(action, Drop(_))).await?;
        }
    }
    if let Create { parameters, .. } | Parameters(parameters) = action {
        for (name, value) in crate::tables::parameters::read(parameters, false)? {
            set(&mut p, &name, &value.unwrap_or_default())?;
        }
    }
    if p.sends_generated {
        ctx.require_version(POSTGRES_18, "publish_generated_columns")?;
    }
    let is_narrowed = |table: &&Arc<TableDescriptor>| {
        let listing = table.replication.listings.get(&p.oid).filter(|_| table.is_partitioned());
        listing.is_some_and(|listing| listing.filter.is_some() || !listing.columns.is_empty())
    };
    if let Some(table) = ctx.catalog().tables().find(is_narrowed).filter(|_| !p.via_root) {
        return Err(Error::invalid_parameter(format!(
            "a filter or a column list for partitioned table \"{}\" needs publish_via_partition_root",
            table.name
        )));
    }
    put(ctx, p)
}

/// The members without repetitions, and with the children that tables have now by INHERITS.
fn each_once(ctx: &DdlContext<'_>, members: &[PublicationMember]) -> Result<Vec<PublicationMember>, Error> {
    let mut all = Vec::new();
    for member in members {
        ctx.settings.interrupt.check()?;
        let PublicationMember::Table(relation, columns, filter) = member else {
            all.extend((!all.contains(member)).then(|| member.clone()));
            continue;
        };
        let named = ctx.named(&relation.name)?;
        for table in
            if relation.only || named.is_partitioned() { vec![named] } else { ctx.subtree(named.oid) }
        {
            let relation = Relation { name: builder::qualified(&table.schema, &table.name), only: true };
            let one = PublicationMember::Table(relation, columns.clone(), filter.clone());
            all.extend((!all.contains(&one)).then_some(one));
        }
    }
    Ok(all)
}

/// RENAME TO and OWNER TO.
pub(crate) fn alter(ctx: &mut DdlContext<'_>, name: &str, change: &ObjectChange) -> Result<(), Error> {
    let mut p = named(ctx, name)?;
    match change {
        ObjectChange::Rename(new) => p.name = free_name(ctx, new)?,
        ObjectChange::Owner(role) => p.owner = ctx.role(role)?,
        other => return Err(Error::unsupported(format!("ALTER PUBLICATION .. {other}"))),
    }
    put(ctx, p)
}

/// DROP PUBLICATION.
pub(crate) fn remove(ctx: &mut DdlContext<'_>, name: &str, if_exists: bool) -> Result<(), Error> {
    let mut p = match named(ctx, name) {
        Ok(p) => p,
        Err(missing) => return ctx.skip_if(if_exists, missing),
    };
    clear(ctx, &mut p)?;
    ctx.remove_row(p.oid, |c| _ = c.publications.remove(&p.oid))
}

/// Removes all members.
fn clear(ctx: &mut DdlContext<'_>, p: &mut Publication) -> Result<(), Error> {
    p.schemas.clear();
    for table in ctx.catalog().tables().filter(|table| table.replication.listings.contains_key(&p.oid)) {
        let mut table = TableDescriptor::clone(table);
        table.replication.listings.remove(&p.oid);
        ctx.annotate(table)?;
    }
    Ok(())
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
        "publish_generated_columns" => match &*value.to_ascii_lowercase() {
            word @ ("none" | "stored") => p.sends_generated = word == "stored",
            _ => {
                return Err(Error::syntax(format!(
                    "invalid value for publication parameter \"{name}\": \"{value}\""
                )));
            }
        },
        _ => return Err(Error::syntax(format!("unrecognized publication parameter: \"{name}\""))),
    }
    Ok(())
}

/// Adds or removes a member.
async fn list(
    ctx: &mut DdlContext<'_>,
    p: &mut Publication,
    member: &PublicationMember,
    add: bool,
) -> Result<(), Error> {
    if p.all_tables {
        let message = format!("publication \"{}\" is defined as FOR ALL TABLES", p.name);
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let (what, changed) = match member {
        PublicationMember::Schema(name) => {
            let current = ctx.names().schemas(false).first().map(|schema| schema.to_string());
            let name = name.as_ref().or(current.as_ref()).ok_or_else(|| {
                Error::new(SqlState::INVALID_SCHEMA_NAME, "the search path has no schema for CURRENT_SCHEMA")
            })?;
            let oid = ctx.catalog().schema_oid(name).ok_or_else(|| no_schema(name))?;
            (format!("schema \"{name}\""), if add { p.schemas.insert(oid) } else { p.schemas.remove(&oid) })
        }
        PublicationMember::Table(relation, columns, filter) => {
            let (name, filter) = (&relation.name, &filter.as_ref().map(|f| ctx.source(f.span).to_owned()));
            if filter.is_some() {
                // Open writers have not put the old rows into their journals.
                ctx.lock_in(ctx.named(name)?.oid, isochrone_gateway::locks::Mode::Share).await?;
            }
            let table = ctx.named(name)?;
            let mut next = TableDescriptor::clone(&table);
            let was_listed = next.replication.listings.remove(&p.oid).is_some();
            if add {
                let oid = ctx.db.new_oid().await?;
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
            Some(c) if c.is_virtual() || c.is_generated() && !ctx.store().has_version(POSTGRES_18) => {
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
        if !ctx
            .formula(
                table,
                &ctx.bind(Site::Row(table, isochrone_types::Type::Bool), text)?.encode(),
                Yields::Condition,
            )?
            .immutable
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
                || listing
                    .filter
                    .as_ref()
                    .map_or(Ok(false), |text| crate::tables::expressions::uses(&old, text, at))?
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
            let missing = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
            let index = table
                .named_indexes()
                .find(|i| i.name == *name)
                .ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, missing))?;
            let nullable = table.key_positions(index).iter().any(|at| !table.columns[*at].not_null);
            let is_unique = index.is_always_unique() && index.is_plain();
            if !(is_unique || index.without_overlaps && !index.deferrable) || nullable {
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
    if table.replication.is_unlogged != is_unlogged {
        // Its sequences follow it, even those that had another persistence.
        for oid in crate::drop::owned_sequences(ctx, &table, None) {
            if let Some(old) = ctx.catalog().sequence_by_oid(oid).filter(|s| s.logged.is_some()) {
                let mut sequence = old.as_ref().clone();
                sequence.logged = None;
                ctx.put_sequence(sequence)?;
            }
        }
    }
    table.replication.is_unlogged = is_unlogged;
    ctx.put_table(table)
}
