//! CREATE, ALTER and DROP POLICY.
//!
//! [`crate::dependents`] keeps what a policy uses from being dropped.

use std::sync::Arc;

use isochrone_catalog::codec;
use isochrone_catalog::descriptor::{Policy, RowSecurity, TableDescriptor, ViewDescriptor, ViewSource};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::PUBLIC;
use isochrone_plan::definition::{self, Site};
use isochrone_syntax::ast::{PolicyCommand, PolicyDefinition};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use crate::{DdlContext, routine};

/// Changes the row-level security of a table.
pub(crate) async fn change(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    edit: impl FnOnce(&mut RowSecurity),
) -> Result<(), Error> {
    let mut table = TableDescriptor::clone(&*ctx.lock_table(oid).await?);
    if table.view.is_some() {
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", table.name)));
    }
    edit(&mut table.row_security);
    table.row_security.policies.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(two) = table.row_security.policies.windows(2).find(|two| two[0].name == two[1].name) {
        let message = format!("policy \"{}\" for table \"{}\" already exists", two[0].name, table.name);
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
    }
    routine::check_size(codec::encode_table(&table).len())?;
    ctx.put_table(table)
}

fn owned_table(ctx: &DdlContext<'_>, name: &Name) -> Result<Arc<TableDescriptor>, Error> {
    ctx.require_on(name, super::Need::Owner)?;
    ctx.named(name)
}

fn named(table: &TableDescriptor, name: &str) -> Result<Policy, Error> {
    table.row_security.policies.iter().find(|p| p.name == name).cloned().ok_or_else(|| {
        let message = format!("policy \"{name}\" for table \"{}\" does not exist", table.name);
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

/// ALTER POLICY .. RENAME TO.
pub(crate) async fn rename(
    ctx: &mut DdlContext<'_>,
    table: &Name,
    old: &str,
    new: &str,
) -> Result<(), Error> {
    let table = owned_table(ctx, table)?;
    let renamed = Policy { name: new.to_owned(), ..named(&table, old)? };
    change(ctx, table.oid, |security| {
        // Its own name counts as taken.
        security.policies.retain(|p| p.name != old || old == new);
        security.policies.push(renamed);
    })
    .await
}

/// DROP POLICY.
pub(crate) async fn remove(
    ctx: &mut DdlContext<'_>,
    table: &Name,
    name: &str,
    if_exists: bool,
) -> Result<(), Error> {
    match owned_table(ctx, table).and_then(|table| named(&table, name).map(|_| table.oid)) {
        Ok(oid) => change(ctx, oid, |security| security.policies.retain(|p| p.name != name)).await,
        Err(e) => ctx.skip_if(if_exists && e.sqlstate != SqlState::WRONG_OBJECT_TYPE, e),
    }
}

/// CREATE POLICY and ALTER POLICY.
pub(crate) async fn define(ctx: &mut DdlContext<'_>, statement: &PolicyDefinition) -> Result<(), Error> {
    ctx.begin().await?;
    let (table, conditions) = (owned_table(ctx, &statement.table)?, [&statement.using, &statement.check]);
    let mut policy = match statement.is_new {
        true => Policy {
            oid: ctx.db.new_oid().await?,
            name: statement.name.clone(),
            command: match statement.command {
                PolicyCommand::All => '*',
                PolicyCommand::Select => 'r',
                PolicyCommand::Insert => 'a',
                PolicyCommand::Update => 'w',
                PolicyCommand::Delete => 'd',
            },
            restrictive: statement.restrictive,
            roles: vec![PUBLIC],
            conditions: [None, None],
        },
        false => named(&table, &statement.name)?,
    };
    match (policy.command, conditions) {
        ('a', [Some(_), _]) => return Err(Error::syntax("only WITH CHECK expression allowed for INSERT")),
        ('r' | 'd', [_, Some(_)]) => {
            return Err(Error::syntax("WITH CHECK cannot be applied to SELECT or DELETE"));
        }
        _ => {}
    }
    if !statement.roles.is_empty() {
        let roles = ctx.grantees(&statement.roles)?;
        policy.roles = if roles.contains(&PUBLIC) { vec![PUBLIC] } else { roles };
    }
    for (stored, condition) in policy.conditions.iter_mut().zip(conditions) {
        let Some(condition) = condition else { continue };
        let site = Site::Policy(&table, None);
        let (query, sources) =
            definition::stored_form(ctx.bind(site, ctx.source(condition.span))?, site, &ctx.names())?;
        *stored = Some(Arc::new(ViewDescriptor { query, sources, ..ViewDescriptor::default() }));
    }
    if !ctx.is_temporary(table.oid) && sources(&policy).any(|s| ctx.is_temporary(s.oid)) {
        return Err(Error::unsupported("a policy that uses a temporary object"));
    }
    change(ctx, table.oid, |security| {
        security.policies.retain(|p| p.oid != policy.oid);
        security.policies.push(policy);
    })
    .await
}

fn sources(policy: &Policy) -> impl Iterator<Item = &ViewSource> {
    policy.conditions.iter().flatten().flat_map(|condition| &condition.sources)
}

pub(super) fn mentions(table: &TableDescriptor, role: u32) -> bool {
    table.row_security.policies.iter().any(|policy| policy.roles.contains(&role))
}

/// DROP OWNED. A policy goes with its last role. Only a table's owner can do that: a policy may be what restricts the role.
pub(super) async fn forget_role(ctx: &mut DdlContext<'_>, role: u32) -> Result<(), Error> {
    let names = ctx.names();
    let tables: Vec<u32> = names.snapshot.tables().filter(|t| mentions(t, role)).map(|t| t.oid).collect();
    for oid in tables {
        names.require_owner(oid, Kind::Table)?;
        change(ctx, oid, |security| {
            security.policies.retain_mut(|policy| {
                policy.roles.retain(|r| *r != role);
                !policy.roles.is_empty()
            })
        })
        .await?;
    }
    Ok(())
}
