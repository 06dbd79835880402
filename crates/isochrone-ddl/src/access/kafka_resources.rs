//! Statements on consumer groups and transactional ids ([`isochrone_gateway::kafka_resources`]).

use isochrone_base::version;
use isochrone_catalog::grants::{Grants, Kind};
use isochrone_catalog::names::no_schema;
use isochrone_catalog::objects::SchemaObject;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::topics::SCHEMA;
use isochrone_gateway::kafka_resources::{Resources, definition_of, resource_of};
use isochrone_gateway::topics::{AsTopic, sql_error};
use isochrone_syntax::ast::{Grant, ObjectKind, ObjectRef, Role};
use isochrone_topics::{Authority, Resource};
use isochrone_types::{Error, SqlState};

use super::grants;
use crate::streams::topic;
use crate::{DdlContext, objects};

/// Is this module the one for such objects?
pub(crate) fn covers(kind: ObjectKind) -> bool {
    resource_of(kind).is_some()
}

/// What a statement names, with its row locked.
struct Named<'a> {
    resource: Resource,
    name: &'a str,
    /// The owner in its row, if a client has used it.
    stored: Option<u32>,
    /// Its oid, if it is registered.
    oid: Option<u32>,
}

impl<'a> Named<'a> {
    async fn lock(ctx: &mut DdlContext<'_>, resource: Resource, name: &'a str) -> Result<Named<'a>, Error> {
        ctx.settings.interrupt.check()?;
        let stored = resource.lock(ctx.txn, ctx.database.oid, name).await.map_err(sql_error)?;
        Ok(Named { resource, name, stored, oid: Resources::of(&ctx.catalog()).oid(resource, name) })
    }

    async fn of(ctx: &mut DdlContext<'_>, object: &'a ObjectRef) -> Result<Named<'a>, Error> {
        let resource =
            resource_of(object.kind()).ok_or_else(|| Error::internal("not a resource of Kafka"))?;
        ctx.require_version(version::GROUP_GRANTS, &format!("a statement on a {}", resource.noun()))?;
        Named::lock(ctx, resource, &object.name().name).await
    }

    fn check_exists(&self) -> Result<(), Error> {
        let message = || format!("{} \"{}\" does not exist", self.resource.noun(), self.name);
        self.oid.or(self.stored).map(drop).ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))
    }

    /// Its owner, as whom the current role must be able to act. One that has none goes to that role.
    fn require_owner(&self, ctx: &DdlContext<'_>) -> Result<u32, Error> {
        let (resources, role) = (Resources::of(&ctx.catalog()), ctx.role(&Role::Current)?);
        match resources.owner(self.resource, self.name, self.stored) {
            Some(owner) if resources.acts_as(role, owner) => Ok(owner),
            Some(_) => Err(denied(format!("must be owner of {} {}", self.resource.noun(), self.name))),
            None => resources.caller(role).admit(self.resource, self.name, None).map_err(sql_error),
        }
    }

    /// Registers it unless that was done, and gives its grants.
    async fn register(&self, ctx: &mut DdlContext<'_>) -> Result<Grants, Error> {
        if let Some(oid) = self.oid {
            return Ok(ctx.catalog().grants_on(oid, Kind::Object));
        }
        let owner = self.require_owner(ctx)?;
        if !ctx.names().has_schema(SCHEMA) {
            topic::create_schema(ctx).await?;
        }
        // Otherwise the object would go to the current role when the statement ends.
        grants::settle(ctx)?;
        let schema = ctx.catalog().schema_oid(SCHEMA).ok_or_else(|| no_schema(SCHEMA))?;
        let (oid, definition) = (ctx.db.new_oid().await?, definition_of(self.resource));
        objects::put(ctx, SchemaObject { oid, schema, name: self.name.to_owned(), definition })?;
        let initial = Grants::initial(oid, Kind::Object, owner);
        grants::put(ctx, oid, Some(initial.clone()))?;
        ctx.state.settled = Some(ctx.catalog());
        Ok(initial)
    }

    async fn set_stored_owner(&self, ctx: &mut DdlContext<'_>, owner: u32) -> Result<(), Error> {
        self.resource.set_owner(ctx.txn, ctx.database.oid, self.name, owner).await.map_err(sql_error)
    }

    /// As in `DeleteGroups`, offsets stay in topics that the role cannot read. True if any were deleted.
    async fn remove_rows(&self, ctx: &mut DdlContext<'_>) -> Result<bool, Error> {
        let (catalog, role) = (ctx.catalog(), ctx.role(&Role::Current)?);
        let readable = catalog.topics().filter(|table| catalog.allows_topic(role, table, "r"));
        let topics = Vec::from_iter(readable.filter_map(|table| table.as_topic()));
        ctx.db
            .topics()?
            .remove(ctx.txn, ctx.database.oid, self.resource, self.name, &topics)
            .await
            .map_err(sql_error)
    }
}

/// GRANT, which may come before a name's first use, and REVOKE.
pub(super) async fn grant(
    ctx: &mut DdlContext<'_>,
    grant: &Grant,
    roles: &[u32],
    objects: &[ObjectRef],
) -> Result<(), Error> {
    for object in objects {
        let named = Named::of(ctx, object).await?;
        if grant.revoke {
            named.check_exists()?;
        }
        let before = named.register(ctx).await?;
        if let Some(after) = grants::changed(ctx, grant, roles, before)? {
            grants::put(ctx, after.oid, Some(after))?;
        }
    }
    Ok(())
}

/// OWNER TO, which may also come before the first use.
pub(crate) async fn owner_to(ctx: &mut DdlContext<'_>, object: &ObjectRef, role: &Role) -> Result<(), Error> {
    let named = Named::of(ctx, object).await?;
    named.require_owner(ctx)?;
    let owner = ctx.require_member(ctx.role(role)?)?;
    let before = named.register(ctx).await?;
    grants::put(ctx, before.oid, Some(grants::with_owner(before, owner)))?;
    named.set_stored_owner(ctx, owner).await
}

/// DROP. 55006 for a group that has members.
pub(crate) async fn remove(
    ctx: &mut DdlContext<'_>,
    object: &ObjectRef,
    if_exists: bool,
) -> Result<(), Error> {
    let named = Named::of(ctx, object).await?;
    // A restore leaves offsets without a row.
    if let Err(missing) = named.check_exists() {
        let had_offsets = named.remove_rows(ctx).await?;
        return if had_offsets { Ok(()) } else { ctx.skip_if(if_exists, missing) };
    }
    named.require_owner(ctx)?;
    if named.resource == Resource::Group {
        let caller = Resources::of(&ctx.catalog()).caller(SUPERUSER);
        ctx.db.topics()?.take_group(ctx.txn, &caller, named.name).await.map_err(sql_error)?;
    }
    named.remove_rows(ctx).await?;
    named.oid.map_or(Ok(()), |oid| objects::remove(ctx, oid))
}

/// The names that a role owns in a database.
async fn owned_by(
    ctx: &mut DdlContext<'_>,
    database: u32,
    role: u32,
) -> Result<Vec<(Resource, String)>, Error> {
    let (catalog, mut owned) = (ctx.root().of(database), Vec::new());
    if ctx.db.topics().is_ok() {
        for resource in Resource::ALL {
            let all = Resources::of(&catalog).owners(ctx.txn, resource).await?;
            owned.extend(
                all.into_iter().filter(|(_, owner)| *owner == role).map(|(name, _)| (resource, name)),
            );
        }
    }
    Ok(owned)
}

/// The rows' part of REASSIGN OWNED, or without an heir of DROP OWNED. It comes before the catalog's part.
pub(super) async fn disown(ctx: &mut DdlContext<'_>, role: u32, heir: Option<u32>) -> Result<(), Error> {
    for (resource, name) in owned_by(ctx, ctx.database.oid, role).await? {
        let named = Named::lock(ctx, resource, &name).await?;
        match heir {
            _ if Resources::of(&ctx.catalog()).owner(resource, &name, named.stored) != Some(role) => {}
            Some(heir) => named.set_stored_owner(ctx, heir).await?,
            None => _ = named.remove_rows(ctx).await?,
        }
    }
    Ok(())
}

/// For DROP ROLE: 2BP01 if the role owns one in any database.
pub(super) async fn check_unused(ctx: &mut DdlContext<'_>, role: u32) -> Result<(), Error> {
    for (database, oid) in ctx.names().databases() {
        if let Some((resource, name)) = owned_by(ctx, oid, role).await?.first() {
            let noun = resource.noun();
            let message =
                format!("the role cannot be dropped because it owns {noun} {name:?} in database {database}");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("Use REASSIGN OWNED and DROP OWNED in each database."));
        }
    }
    Ok(())
}
