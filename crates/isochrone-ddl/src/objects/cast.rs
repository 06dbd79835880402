//! CREATE CAST.

use isochrone_catalog::builtin;
use isochrone_catalog::objects::{Cast, Definition, SchemaObject, is_built_in};
use isochrone_catalog::routines::Declared;
use isochrone_plan::bind::signature::{self, bare_type};
use isochrone_syntax::ast::{CastMethod, CreateCast, DeclaredType, ObjectKind, RoutineName, TypeName};
use isochrone_types::output::Notice;
use isochrone_types::{CastContext, Error, SqlState, Type, can_cast};

use super::attributes::{exact_function, is_binary_coercible};
use crate::DdlContext;

fn invalid<T>(message: &str) -> Result<T, Error> {
    Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message.to_owned()))
}

pub(crate) async fn create(ctx: &mut DdlContext<'_>, statement: &CreateCast) -> Result<(), Error> {
    ctx.begin().await?;
    let (source, target) = (value_type(ctx, &statement.source)?, value_type(ctx, &statement.target)?);
    ctx.require_type_owner(source).or_else(|_| ctx.require_type_owner(target))?;
    if [source, target].iter().any(|ty| matches!(ty, Type::Domain(_))) {
        let message = "cast will be ignored because one of its types is a domain".to_owned();
        ctx.notices.push(Notice::new("WARNING", "42809", message));
    }
    let method = match &statement.method {
        CastMethod::Function(name) => CastMethod::Function(function(ctx, name, source, target)?),
        CastMethod::InOut => CastMethod::InOut,
        CastMethod::Binary => check_binary(ctx, [source, target]).map(|()| CastMethod::Binary)?,
    };
    if source == target {
        return invalid("source data type and target data type are the same");
    }
    let definition = Definition::Cast(Cast { source, target, method, context: statement.context });
    let cast = SchemaObject { oid: ctx.db.new_oid().await?, schema: 0, name: String::new(), definition };
    // The casts of extensions are not listed.
    let is_of_extension = source.extension().is_some() && can_cast(&source, &target, CastContext::Implicit);
    if is_of_extension || is_built_in(ObjectKind::Cast, "", cast.definition.operands()) {
        let message = format!("{} already exists", ctx.names().describe_object(&cast));
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
    }
    super::put(ctx, cast)
}

/// A type that has values, and that the current role may use.
fn value_type(ctx: &DdlContext<'_>, name: &TypeName) -> Result<Type, Error> {
    match bare_type(&DeclaredType::Named(name.clone()), &ctx.names(), ctx.settings)? {
        Declared::Type(ty)
            if !matches!(ty.element().unwrap_or(ty), Type::Void | Type::Unknown | Type::Record) =>
        {
            ctx.names().require_type(ty).map(|()| ty)
        }
        _ => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("data type {name} is a pseudo-type"))),
    }
}

/// The oid of a function that takes the value, and perhaps the target's modifier and whether the cast is
/// explicit.
fn function(ctx: &DdlContext<'_>, name: &RoutineName, source: Type, target: Type) -> Result<u32, Error> {
    let names = ctx.names();
    let function = match (signature::find("function", name, &names, ctx.settings), &name.parameters) {
        (Err(e), Some(all)) if e.sqlstate == SqlState::UNDEFINED_FUNCTION => {
            let types: Result<Vec<_>, _> =
                all.iter().map(|p| bare_type(&p.ty, &names, ctx.settings)).collect();
            exact_function(ctx, &name.name, &types?)?
        }
        (found, _) => found?,
    };
    let (inputs, more) = (Vec::from_iter(function.inputs()), [Type::Int4, Type::Bool].map(Declared::Type));
    let Some((first, _)) = inputs.split_first().filter(|(_, rest)| more.starts_with(rest)) else {
        return invalid("a cast function takes the value, and then at most an integer and a boolean");
    };
    if !is_binary_coercible(ctx, Declared::Type(source), *first) {
        invalid("the cast function does not take the source data type")
    } else if !is_binary_coercible(ctx, function.result, Declared::Type(target)) {
        invalid("the cast function does not return the target data type")
    } else if function.set || function.aggregate.is_some() {
        invalid("a cast function must be a normal function that returns one value")
    } else {
        Ok(function.oid)
    }
}

fn check_binary(ctx: &DdlContext<'_>, types: [Type; 2]) -> Result<(), Error> {
    ctx.names().require_attribute("superuser", "create a cast WITHOUT FUNCTION")?;
    // The types of extensions vary in length.
    let layout = |ty: Type| {
        builtin::entry("pg_type", ty.oid()).map_or(["-1", "i"], |t| [t.text("typlen"), t.text("typalign")])
    };
    if layout(types[0]) != layout(types[1])
        || types.iter().any(|ty| ty.is_user_defined() || ty.element().is_some())
    {
        return invalid("source and target data types are not binary-compatible");
    }
    Ok(())
}
