//! What DDL does alike to all small named objects ([`isochrone_catalog::objects`]): it stores, finds,
//! renames, moves and drops them. The module of each kind builds its definition.

pub(crate) mod attributes;
pub(crate) mod cast;
pub(crate) mod operator;
pub(crate) mod statistics;

use std::sync::Arc;

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::bound::Address;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::objects::{Definition, SchemaObject, is_built_in, noun};
use isochrone_catalog::schemas::SYSTEM;
use isochrone_catalog::type_names::extension_of;
use isochrone_catalog::{Names, codec};
use isochrone_plan::bind::signature::bare_type;
use isochrone_syntax::ast::{DeclaredType, DropObjects, ObjectChange, ObjectKind, ObjectRef, TypeName};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use crate::drop::depended_on;
use crate::{DdlContext, access, dependents, routine};

/// The oid of the schema that an object of this name is created in.
pub(crate) async fn schema_for(ctx: &mut DdlContext<'_>, name: &Name) -> Result<u32, Error> {
    let schema = ctx.begin_create(name, false).await?;
    ctx.catalog().schema_oid(&schema).ok_or_else(|| no_schema(&schema))
}

/// Creates an object, which the current role will own. Gives its oid, or `None` if IF NOT EXISTS skipped it.
pub(crate) async fn create(
    ctx: &mut DdlContext<'_>,
    name: &Name,
    if_not_exists: bool,
    definition: Definition,
) -> Result<Option<u32>, Error> {
    let (schema, oid) = (schema_for(ctx, name).await?, ctx.db.new_oid().await?);
    match put(ctx, SchemaObject { oid, schema, name: name.name.clone(), definition }) {
        Err(e) if if_not_exists && e.sqlstate == SqlState::DUPLICATE_OBJECT => {
            ctx.notice("42710", format!("{}, skipping", e.message));
            Ok(None)
        }
        stored => stored.map(|()| Some(oid)),
    }
}

/// Another object with the same kind, schema, name and operands.
pub(crate) fn twin(ctx: &DdlContext<'_>, object: &SchemaObject) -> Option<Arc<SchemaObject>> {
    let identity = |o: &SchemaObject| (o.schema, o.definition.operands());
    let catalog = ctx.catalog();
    let mut named = catalog.objects.named(object.definition.kind(), &object.name);
    named.find(|other| other.oid != object.oid && identity(other) == identity(object)).cloned()
}

/// Whether an object is temporary, or is the row type of a temporary table.
pub(crate) fn is_temporary(ctx: &DdlContext<'_>, oid: u32) -> bool {
    let table = Type::from_oid(oid).and_then(|ty| ty.relation());
    ctx.is_temporary(oid) || table.is_some_and(|table| ctx.is_temporary(table))
}

/// Writes a new or a changed object (DDL2).
pub(crate) fn put(ctx: &mut DdlContext<'_>, object: SchemaObject) -> Result<(), Error> {
    let kind = object.definition.kind();
    ctx.require_version(SCHEMA_FEATURES, &format!("CREATE {kind}"))?;
    if twin(ctx, &object).is_some() {
        let (code, what) = match kind {
            ObjectKind::Operator => (SqlState::DUPLICATE_FUNCTION, format!("operator {}", object.name)),
            ObjectKind::Cast => (SqlState::DUPLICATE_OBJECT, ctx.names().describe_object(&object)),
            _ => (SqlState::DUPLICATE_OBJECT, format!("{} \"{}\"", noun(kind), object.name)),
        };
        return Err(Error::new(code, format!("{what} already exists")));
    }
    let uses_temporary = object.definition.uses().iter().any(|used| is_temporary(ctx, used.oid));
    // No query names these two kinds, so they can end with the session like what they use.
    let temporary = ctx.is_temporary(object.schema)
        || uses_temporary && matches!(kind, ObjectKind::Cast | ObjectKind::Statistics);
    if uses_temporary && !temporary {
        return Err(Error::unsupported(format!("a permanent {} that uses a temporary object", noun(kind))));
    }
    let row = codec::encode_object(&object);
    routine::check_size(row.len())?;
    ctx.put_row(ctx.key(object.oid), Some(row), temporary, |c| c.objects.put(object.oid, Some(object.into())))
}

/// The oid of a type or a pseudo-type; 0 for none.
pub(crate) fn type_oid(ctx: &DdlContext<'_>, ty: Option<&TypeName>) -> Result<u32, Error> {
    ty.map_or(Ok(0), |ty| Ok(bare_type(&DeclaredType::Named(ty.clone()), &ctx.names(), ctx.settings)?.oid()))
}

/// The object that a statement names. One that is built in cannot be changed.
pub(crate) fn find(ctx: &DdlContext<'_>, object: &ObjectRef) -> Result<Arc<SchemaObject>, Error> {
    let (names, kind, name) = (ctx.names(), object.kind(), object.name());
    let operands = match object {
        ObjectRef::Typed(.., types) if types[1].is_none() => {
            return Err(Error::syntax("postfix operators are not supported"));
        }
        ObjectRef::Typed(.., types) => [type_oid(ctx, types[0].as_ref())?, type_oid(ctx, types[1].as_ref())?],
        _ => [0; 2],
    };
    if let Some(schema) = name.schema.as_ref().filter(|schema| !names.has_schema(schema)) {
        return Err(no_schema(schema));
    }
    names.require_usage(name)?;
    let candidates = match kind {
        ObjectKind::Cast => names.snapshot.objects.named(kind, "").map(|cast| (cast, false)).collect(),
        _ => names.objects(kind, name),
    };
    let built_in =
        name.schema.as_deref().is_none_or(|s| s == SYSTEM) && is_built_in(kind, &name.name, operands);
    let [first, second] = operands.map(|oid| names.operand_name(oid));
    let (code, message) = match candidates.into_iter().find(|(o, _)| o.definition.operands() == operands) {
        Some((found, after_built_ins)) if !(built_in && after_built_ins) => return Ok(found.clone()),
        _ if built_in => return Err(Error::unsupported(format!("changing a built-in {}", noun(kind)))),
        _ if kind == ObjectKind::Operator => {
            let left = if operands[0] == 0 { String::new() } else { first + " " };
            (SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {left}{name} {second}"))
        }
        _ if kind == ObjectKind::Cast => {
            (SqlState::UNDEFINED_OBJECT, format!("cast from type {first} to type {second} does not exist"))
        }
        _ => (SqlState::UNDEFINED_OBJECT, format!("{} \"{name}\" does not exist", noun(kind))),
    };
    Err(Error::new(code, message))
}

/// The current role may act as the owner of an object. A cast belongs to the owners of its two types.
pub(crate) fn require_owner(ctx: &DdlContext<'_>, object: &SchemaObject) -> Result<(), Error> {
    match &object.definition {
        Definition::Cast(cast) => {
            ctx.require_type_owner(cast.source).or_else(|_| ctx.require_type_owner(cast.target)).map(drop)
        }
        _ => ctx.names().require_owner(object.oid, Kind::Object),
    }
}

/// A copy of the object that a statement names and needs to own.
pub(crate) fn owned(ctx: &DdlContext<'_>, object: &ObjectRef) -> Result<SchemaObject, Error> {
    let found = find(ctx, object)?;
    require_owner(ctx, &found).map(|()| Arc::unwrap_or_clone(found))
}

/// RENAME TO, SET SCHEMA and OWNER TO.
pub(crate) fn alter(
    ctx: &mut DdlContext<'_>,
    object: &ObjectRef,
    change: &ObjectChange,
) -> Result<(), Error> {
    let (mut object, names) = (owned(ctx, object)?, ctx.names());
    match change {
        ObjectChange::Rename(name) => {
            names.require_on_schema(names.schema_name(object.schema).unwrap_or_default(), "C")?;
            object.name.clone_from(name);
        }
        ObjectChange::SetSchema(schema) => {
            names.schema_for(&Name::qualified(schema, &object.name))?;
            object.schema = names.snapshot.schema_oid(schema).ok_or_else(|| no_schema(schema))?;
        }
        ObjectChange::Owner(role) => return access::owner_to(ctx, object.oid, Kind::Object, role),
        ObjectChange::Depends(..) => return Err(Error::unsupported("DEPENDS ON EXTENSION")),
    }
    put(ctx, object)
}

/// Drops one of the objects that the statement names.
pub(crate) async fn drop_named(
    ctx: &mut DdlContext<'_>,
    object: &ObjectRef,
    statement: &DropObjects,
) -> Result<(), Error> {
    let missing = [SqlState::UNDEFINED_FUNCTION, SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME];
    let found = match find(ctx, object) {
        Ok(found) => found,
        Err(e) => return ctx.skip_if(statement.if_exists && missing.contains(&e.sqlstate), e),
    };
    if !ctx.owns_schema_of(found.oid) {
        require_owner(ctx, &found)?;
    }
    remove(ctx, found.oid)
}

/// Drops an object. [`dependents`] then finds the definitions and the other objects that use it.
pub(crate) fn remove(ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
    ctx.remove_row(oid, |c| c.objects.put(oid, None))?;
    operator::forget(ctx, oid)
}

/// Drops the objects and aggregates that have lost something since `before`, or refuses (2BP01). Says whether
/// there were any.
pub(crate) fn drop_dependents(
    ctx: &mut DdlContext<'_>,
    before: &Names,
    cascade: bool,
) -> Result<bool, Error> {
    let (now, mut has_dropped) = (ctx.names(), false);
    let has = |names: &Names, used: Address| {
        names.name_at(used).is_some()
            || names.schema_name(used.oid).is_some()
            || Type::from_oid(used.oid).is_some_and(|ty| extension_of(names, ty).is_some())
    };
    for object in now.snapshot.objects.all() {
        ctx.settings.interrupt.check()?;
        // A statement without an overlay changes only temporary objects.
        if ctx.state.overlay.is_none() && !ctx.is_temporary(object.oid) {
            continue;
        }
        let mut uses = object.definition.uses().into_iter().chain([Address::of(object.schema)]);
        let Some(lost) = uses.find(|used| !has(&now, *used) && has(before, *used)) else { continue };
        // Statistics go with their table or column without a word.
        if !matches!(&object.definition, Definition::Statistics(s) if s.table == lost.oid) {
            depended_on(ctx, &dependents::describe(before, lost), &before.describe_object(object), cascade)?;
        }
        remove(ctx, object.oid)?;
        has_dropped = true;
    }
    for routine in now.snapshot.routines.all() {
        let in_reach =
            routine.aggregate.iter().filter(|_| ctx.state.overlay.is_some() || ctx.is_temporary(routine.oid));
        let lost = in_reach
            .flat_map(|a| a.uses())
            .map(Address::of)
            .find(|used| !has(&now, *used) && has(before, *used));
        let Some(lost) = lost else { continue };
        depended_on(
            ctx,
            &dependents::describe(before, lost),
            &format!("function {}", before.signature(routine)),
            cascade,
        )?;
        ctx.remove_row(routine.oid, |c| c.routines.put(routine.oid, None))?;
        has_dropped = true;
    }
    Ok(has_dropped)
}
