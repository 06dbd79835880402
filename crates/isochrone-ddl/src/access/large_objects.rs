//! The owners of large objects, the privileges on them and their comments. None of these is in the catalog.

use isochrone_catalog::large_objects::{Header, LargeObjects, Part};
use isochrone_kv::Lock;
use isochrone_syntax::ast::{Grant, ObjectRef, Role};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use super::grants::{changed, new_owner, with_owner, without_role};
use crate::DdlContext;

fn here(ctx: &DdlContext<'_>) -> LargeObjects {
    LargeObjects(ctx.database.oid)
}

/// The header of the object that a statement names, locked (LOB1).
async fn named(ctx: &mut DdlContext<'_>, object: &ObjectRef) -> Result<Header, Error> {
    let oid = &object.name().name;
    here(ctx)
        .header(ctx.txn, oid.parse().map_err(|_| Error::invalid_input("oid", oid))?, Lock::Exclusive)
        .await
}

/// GRANT and REVOKE.
pub(super) async fn grant(
    ctx: &mut DdlContext<'_>,
    grant: &Grant,
    roles: &[u32],
    objects: &[ObjectRef],
) -> Result<(), Error> {
    for object in objects {
        let Header { size, grants } = named(ctx, object).await?;
        if let Some(grants) = changed(ctx, grant, roles, grants)? {
            here(ctx).put_header(ctx.txn, &Header { size, grants })?;
        }
    }
    Ok(())
}

/// ALTER LARGE OBJECT .. OWNER TO.
pub(crate) async fn owner_to(ctx: &mut DdlContext<'_>, object: &ObjectRef, role: &Role) -> Result<(), Error> {
    let header = named(ctx, object).await?;
    header.require_owner(&ctx.names())?;
    let grants = with_owner(header.grants, new_owner(ctx, role)?);
    here(ctx).put_header(ctx.txn, &Header { grants, ..header })
}

/// COMMENT ON LARGE OBJECT.
pub(crate) async fn comment(
    ctx: &mut DdlContext<'_>,
    object: &ObjectRef,
    text: Option<String>,
) -> Result<(), Error> {
    let header = named(ctx, object).await?;
    header.require_owner(&ctx.names())?;
    let key = here(ctx).key(Part::Comment, &[header.grants.oid]);
    ctx.txn.put_entry(key, text.map(Into::into)).map_err(kv_error)?;
    here(ctx).put_header(ctx.txn, &header)
}

/// REASSIGN OWNED, or without an heir DROP OWNED.
pub(super) async fn disown(ctx: &mut DdlContext<'_>, role: u32, heir: Option<u32>) -> Result<(), Error> {
    let objects = here(ctx);
    for oid in objects.find(ctx.txn, usize::MAX, |grants| grants.mentions(role)).await? {
        ctx.settings.interrupt.check()?;
        let header = objects.header(ctx.txn, oid, Lock::Exclusive).await?;
        let grants = match (header.grants.owner == role, heir) {
            (true, Some(heir)) => with_owner(header.grants, heir),
            (false, None) => without_role(ctx, header.grants, role),
            (false, Some(_)) => continue,
            (true, None) => {
                objects.unlink(ctx.txn, header).await?;
                continue;
            }
        };
        objects.put_header(ctx.txn, &Header { grants, ..header })?;
    }
    Ok(())
}

/// For DROP ROLE: 2BP01 if a large object of any database names the role.
pub(super) async fn check_unused(ctx: &mut DdlContext<'_>, role: u32) -> Result<(), Error> {
    for (name, database) in ctx.names().databases() {
        if let Some(oid) =
            LargeObjects(database).find(ctx.txn, 1, |grants| grants.mentions(role)).await?.first()
        {
            let message = format!(
                "the role cannot be dropped because large object {oid} in database {name} depends on it"
            );
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("Use REASSIGN OWNED and DROP OWNED in each database."));
        }
    }
    Ok(())
}
