//! Privileges on built-in functions.
//!
//! Invariant
//!   AC3  Calls of built-in functions check no privilege. So a grant on one is stored only where it cannot
//!        change who may call it. Any other is 0A000.

use isochrone_base::version::DEFINITION_DETAILS;
use isochrone_catalog::builtin;
use isochrone_catalog::registry::FIRST_VIEW_OID;
use isochrone_catalog::roles::PUBLIC;
use isochrone_plan::bind::signature::{bare_type, mode};
use isochrone_syntax::ast::{Grant, ObjectKind, ObjectRef, PG_CATALOG};
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

/// How the names of the functions begin that need a superuser here, and a grant in PostgreSQL.
const RESTRICTED: [&str; 2] = ["pg_replication_origin_", "pg_show_replication_origin_"];

/// The oid of the built-in function that a statement names, if there is one.
pub(super) fn find(ctx: &DdlContext<'_>, object: &ObjectRef) -> Result<Option<u32>, Error> {
    let ObjectRef::Routine(ObjectKind::Function | ObjectKind::Routine, routine) = object else {
        return Ok(None);
    };
    if routine.name.schema.as_deref().is_some_and(|schema| schema != PG_CATALOG) {
        return Ok(None);
    }
    let mut found = builtin::functions_named(&routine.name.name).to_vec();
    // Only these oids are unique over all system catalogs.
    found.retain(|oid| *oid < FIRST_VIEW_OID);
    if let Some(parameters) = &routine.parameters {
        let inputs = parameters.iter().filter(|p| mode(p.mode).is_input());
        let inputs =
            inputs.map(|p| bare_type(&p.ty, &ctx.names(), ctx.settings)).collect::<Result<Vec<_>, _>>()?;
        let fits = |f: builtin::Entry| f.oids("proargtypes").eq(inputs.iter().map(|ty| ty.oid()));
        found.retain(|oid| builtin::entry("pg_proc", *oid).is_some_and(fits));
    }
    if found.len() > 1 {
        let message = format!("function name \"{}\" is not unique", routine.name.parts);
        return Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, message));
    }
    Ok(found.pop())
}

/// AC3, for the built-in function of this name.
pub(super) fn check_grant(
    ctx: &DdlContext<'_>,
    name: &str,
    grant: &Grant,
    roles: &[u32],
) -> Result<(), Error> {
    if grant.revoke && !grant.option && roles.contains(&PUBLIC) {
        return Err(Error::unsupported(format!("revoking the built-in function {name} from PUBLIC")));
    }
    if !grant.revoke && RESTRICTED.iter().any(|start| name.starts_with(start)) {
        return Err(Error::unsupported(format!("granting {name}, which needs a superuser,")));
    }
    ctx.require_version(DEFINITION_DETAILS, "a privilege on a built-in function")
}
