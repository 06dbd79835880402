//! CREATE, ALTER and DROP POLICY.
//!
//! Invariant
//!   AC2  What a policy uses is there, with the type that it had. To drop it is 2BP01; with CASCADE the policy goes too.
//!
//! Missing (0A000): another name for a column of its own table that a policy uses, or for the table where the policy names it.

use std::sync::Arc;

use isochrone_catalog::descriptor::{Policy, RowSecurity, TableDescriptor, ViewSource};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::PUBLIC;
use isochrone_catalog::{codec, store};
use isochrone_plan::bind::view::define_policy;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use super::Role;
use crate::{DdlContext, drop, routine};

/// A statement on a policy.
#[derive(Clone, Debug)]
pub struct PolicyStatement {
    /// The policy's table.
    pub table: Name,
    /// The policy's name.
    pub name: String,
    /// What to do with it.
    pub action: PolicyAction,
    /// The roles after TO, if given.
    pub roles: Option<Vec<Role>>,
    /// USING and WITH CHECK.
    pub conditions: [Option<String>; 2],
}

/// What a statement does with a policy.
#[derive(Clone, Debug)]
pub enum PolicyAction {
    /// CREATE POLICY.
    Create {
        /// AS RESTRICTIVE.
        restrictive: bool,
        /// The command after FOR, as `polcmd` writes it.
        command: char,
    },
    /// ALTER POLICY.
    Alter,
    /// ALTER POLICY .. RENAME TO.
    Rename(String),
    /// DROP POLICY.
    Drop {
        /// IF EXISTS.
        if_exists: bool,
    },
}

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

pub(super) async fn run(ctx: &mut DdlContext<'_>, statement: &PolicyStatement) -> Result<(), Error> {
    let PolicyStatement { table, name, action, roles, conditions } = statement;
    let if_exists = matches!(action, PolicyAction::Drop { if_exists: true });
    if ctx.require_on(table, super::Need::Owner)?.is_none() {
        return ctx.skip_if(if_exists, ctx.names().missing(table));
    }
    let table = ctx.named(table)?;
    let mut policy = match (action, table.row_security.policies.iter().find(|p| p.name == *name)) {
        (&PolicyAction::Create { restrictive, command }, _) => {
            let oid = store::new_oid(ctx.store()).await?;
            Policy {
                oid,
                name: name.clone(),
                command,
                restrictive,
                roles: vec![PUBLIC],
                conditions: [None, None],
            }
        }
        (PolicyAction::Rename(name), Some(old)) => Policy { name: name.clone(), ..old.clone() },
        (_, Some(old)) => old.clone(),
        (_, None) => {
            let message = format!("policy \"{name}\" for table \"{}\" does not exist", table.name);
            return ctx.skip_if(if_exists, Error::new(SqlState::UNDEFINED_OBJECT, message));
        }
    };
    match (policy.command, conditions) {
        ('a', [Some(_), _]) => return Err(Error::syntax("only WITH CHECK expression allowed for INSERT")),
        ('r' | 'd', [_, Some(_)]) => {
            return Err(Error::syntax("WITH CHECK cannot be applied to SELECT or DELETE"));
        }
        _ => {}
    }
    if let Some(roles) = roles {
        let roles = ctx.grantees(roles)?;
        policy.roles = if roles.contains(&PUBLIC) { vec![PUBLIC] } else { roles };
    }
    for (stored, text) in policy.conditions.iter_mut().zip(conditions) {
        let Some(text) = text else { continue };
        let defined = define_policy(&ctx.query.view(ctx.names()), ctx.settings, &table, text);
        // A position would be one in the condition, not in the statement.
        *stored = Some(Arc::new(defined.map_err(|mut e| {
            e.position = None;
            e
        })?));
    }
    if !ctx.is_temporary(table.oid) && sources(&policy).any(|s| ctx.is_temporary(s.oid)) {
        return Err(Error::unsupported("a policy that uses a temporary object"));
    }
    change(ctx, table.oid, |security| {
        security.policies.retain(|p| p.oid != policy.oid);
        security.policies.extend((!matches!(action, PolicyAction::Drop { .. })).then_some(policy));
    })
    .await
}

fn sources(policy: &Policy) -> impl Iterator<Item = &ViewSource> {
    policy.conditions.iter().flatten().flat_map(|condition| &condition.sources)
}

/// AC2, after every DDL statement.
pub async fn drop_dependent(ctx: &mut DdlContext<'_>, cascade: bool) -> Result<(), Error> {
    let names = ctx.names();
    for table in names.snapshot.tables() {
        for policy in &table.row_security.policies {
            let Some(lost) = sources(policy).find(|s| !names.has_source(s)) else { continue };
            let what = if ctx.table(lost.oid).is_ok() {
                format!("a column of {}", lost.name)
            } else {
                lost.name.clone()
            };
            // What a temporary table's policy uses, another session may have dropped.
            drop::depended_on(
                ctx,
                &what,
                &format!("policy {} on table {}", policy.name, table.name),
                cascade || ctx.is_temporary(table.oid),
            )?;
            change(ctx, table.oid, |security| security.policies.retain(|p| p.oid != policy.oid)).await?;
        }
    }
    Ok(())
}

/// AC2: may this descriptor take the place of the present one?
pub(crate) fn check_change(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
    let (Ok(old), catalog) = (ctx.table(new.oid), ctx.catalog()) else { return Ok(()) };
    let uses = |table: &TableDescriptor, id| {
        table.row_security.policies.iter().flat_map(sources).any(|s| s.oid == new.oid && s.uses(id))
    };
    for (was, is) in old.columns.iter().filter_map(|c| Some((c, new.column(c.id)?))) {
        if was.ty != is.ty && catalog.tables().any(|t| uses(t, was.id))
            || was.name != is.name && uses(new, was.id)
        {
            return Err(Error::unsupported(format!(
                "another type or name for column \"{}\", which a policy uses,",
                was.name
            )));
        }
    }
    let mut texts = new.row_security.policies.iter().flat_map(|p| p.conditions.iter().flatten());
    if old.name != new.name
        && texts.any(|c| c.query.to_lowercase().replace('"', "").contains(&(old.name.to_lowercase() + ".")))
    {
        return Err(Error::unsupported("another name for a table that its policy names"));
    }
    Ok(())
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
