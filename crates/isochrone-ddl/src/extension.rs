//! CREATE, ALTER and DROP EXTENSION. What an extension brings is built in, apart from the domain `earth`.

use isochrone_base::version::{CATALOG, SCHEMA_FEATURES};
use isochrone_catalog::builtin::EXTENSIONS;
use isochrone_catalog::descriptor::ExtensionDescriptor;
use isochrone_catalog::extensions::{BuiltInTrigger, function_key};
use isochrone_catalog::names::no_schema;
use isochrone_catalog::oids;
use isochrone_plan::bind::signature::bare_type;
use isochrone_syntax::ast::{
    CreateExtension, Ddl, DropObjects, ObjectChange, RoutineName, RoutineOption, Statement,
};
use isochrone_syntax::name::Name;
use isochrone_syntax::parser::parse_statement;
use isochrone_types::function::extension_of;
use isochrone_types::{Error, SqlState, Type, Volatility, resolve_function};

use crate::drop::depended_on;
use crate::indexes::index_classes;
use crate::{DdlContext, trigger, types};

/// Each extension that needs another, with that one.
const REQUIREMENTS: [(&str, &str); 1] = [("earthdistance", "cube")];

/// 42704 if the extension was not created.
pub(crate) fn named(ctx: &DdlContext<'_>, name: &str) -> Result<ExtensionDescriptor, Error> {
    let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"));
    ctx.catalog().extension_named(name).cloned().ok_or_else(missing)
}

fn newest_version(name: &str) -> Result<&'static str, Error> {
    EXTENSIONS.iter().find(|known| known.0 == name).map(|known| known.1).ok_or_else(|| {
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("extension \"{name}\" is not available"))
            .with_hint("pg_available_extensions lists the extensions that there are.")
    })
}

/// CREATE EXTENSION.
pub(crate) async fn create(ctx: &mut DdlContext<'_>, create: &CreateExtension) -> Result<(), Error> {
    let name = create.name.as_str();
    ctx.begin().await?;
    if named(ctx, name).is_ok() {
        let message = format!("extension \"{name}\" already exists");
        if create.if_not_exists {
            ctx.notice("42710", format!("{message}, skipping"));
            return Ok(());
        }
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
    }
    let version = create.version.as_deref().unwrap_or(newest_version(name)?);
    ctx.require_on_database("C")?;
    let schema = match create.schema.clone() {
        Some(schema) if ctx.names().has_schema(&schema) => schema,
        Some(schema) => return Err(no_schema(&schema)),
        None => ctx.names().schema_for(&Name::bare(name))?,
    };
    ctx.require_version(CATALOG, "CREATE EXTENSION")?;
    for (user, required) in REQUIREMENTS {
        if user != name || named(ctx, required).is_ok() {
            continue;
        } else if !create.cascade {
            let message = format!("required extension \"{required}\" is not installed");
            return Err(
                Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint("Add CASCADE to install it.")
            );
        }
        ctx.notice("00000", format!("installing required extension \"{required}\""));
        install(ctx, required, &schema, newest_version(required)?).await?;
    }
    install(ctx, name, &schema, version).await
}

async fn install(ctx: &mut DdlContext<'_>, name: &str, schema: &str, version: &str) -> Result<(), Error> {
    if name == "earthdistance" {
        Box::pin(create_earth(ctx, schema)).await?;
    }
    let oid = ctx.db.new_oid().await?;
    let [name, schema, version] = [name, schema, version].map(str::to_owned);
    ctx.put_extension(ExtensionDescriptor { oid, name, schema, version, immutable: Vec::new() })
}

async fn create_earth(ctx: &mut DdlContext<'_>, schema: &str) -> Result<(), Error> {
    // Every name is qualified, so that it cannot mean an object of a user.
    const DEFINITION: &str = "CREATE DOMAIN earth AS pg_catalog.cube
        CONSTRAINT not_point CHECK (pg_catalog.cube_is_point(VALUE))
        CONSTRAINT not_3d CHECK (pg_catalog.cube_dim(VALUE) OPERATOR(pg_catalog.<) 4)
        CONSTRAINT on_surface CHECK (VALUE IS NULL OR pg_catalog.latitude(VALUE) IS NOT NULL)";
    let mut domain = match &*parse_statement(DEFINITION)? {
        Statement::Ddl(ddl) if let Ddl::CreateDomain(domain) = &**ddl => domain.clone(),
        _ => return Err(Error::internal("the definition of earth is no domain")),
    };
    domain.name.schema = Some(schema.to_owned());
    types::create_domain(&mut ctx.with_text(DEFINITION), &domain).await
}

/// 2BP01 for a type that was created with an extension. It keeps its name, and goes only with the extension.
pub(crate) fn check_independent(ctx: &DdlContext<'_>, ty: Type) -> Result<(), Error> {
    let names = ctx.names();
    let Some(owner) = names.snapshot.extensions().find(|e| names.extension_domain(e) == Some(ty)) else {
        return Ok(());
    };
    let message = format!("type {} belongs to extension {}", names.type_name(ty).1, owner.name);
    Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message))
}

/// ALTER EXTENSION .. UPDATE. All versions have the same contents, so only the number changes.
pub(crate) async fn update(ctx: &mut DdlContext<'_>, name: &str, to: Option<&str>) -> Result<(), Error> {
    ctx.begin().await?;
    let old = named(ctx, name)?;
    ctx.require_on_database("C")?;
    let newest = newest_version(name).unwrap_or(&old.version);
    let version = to.unwrap_or(newest).to_owned();
    let numbers = |text: &str| text.split('.').map(|n| n.parse().ok()).collect::<Option<Vec<u32>>>();
    if version == old.version {
        ctx.notice("00000", format!("version \"{version}\" of extension \"{name}\" is already installed"));
        Ok(())
    } else if version == newest
        || numbers(&old.version) < numbers(&version) && numbers(&version) < numbers(newest)
    {
        ctx.put_extension(ExtensionDescriptor { version, ..old })
    } else {
        Err(Error::invalid_parameter(format!("extension \"{name}\" cannot be updated to \"{version}\"")))
    }
}

/// ALTER EXTENSION .. SET SCHEMA.
pub(crate) fn relocate(ctx: &mut DdlContext<'_>, name: &str, schema: &str) -> Result<(), Error> {
    let old = named(ctx, name)?;
    if !ctx.names().has_schema(schema) {
        return Err(no_schema(schema));
    } else if old.oid < oids::FIRST_USER_OID || isochrone_catalog::schemas::is_temporary(schema) {
        return Err(Error::unsupported(format!("moving extension \"{name}\" to schema \"{schema}\"")));
    }
    if let Some(domain) = ctx.names().extension_domain(&old).filter(|_| old.schema != schema) {
        types::relocate(ctx, domain, &ObjectChange::SetSchema(schema.to_owned()))?;
    }
    ctx.put_extension(ExtensionDescriptor { schema: schema.to_owned(), ..old })
}

/// ALTER FUNCTION, which can declare a stable function of an extension IMMUTABLE, and undo that. False if no
/// extension of the database has the function.
pub(crate) fn alter_function(
    ctx: &mut DdlContext<'_>,
    RoutineName { name, parameters }: &RoutineName,
    options: &[RoutineOption],
) -> Result<bool, Error> {
    let names = ctx.names();
    let types =
        parameters.iter().flatten().map(|p| Ok(bare_type(&p.ty, &names, ctx.settings)?.or(Type::Void)));
    let types = types.collect::<Result<Vec<Type>, Error>>()?;
    let function = resolve_function(&name.name, &types).ok().filter(|function| function.arg_types == types);
    let extension = extension_of(&name.name).and_then(|extension| named(ctx, extension).ok());
    let Some((function, mut extension)) = function.zip(extension) else { return Ok(false) };
    if !names.is_superuser() {
        names.require_attribute("superuser", "alter a function of an extension")?;
    }
    ctx.require_version(SCHEMA_FEATURES, "ALTER FUNCTION in an extension")?;
    let key = function_key(&function);
    for option in options {
        match option {
            RoutineOption::Volatility(own) if *own == function.volatility => {
                extension.immutable.retain(|other| *other != key)
            }
            RoutineOption::Volatility(Volatility::Immutable) if function.volatility == Volatility::Stable => {
                extension.immutable.retain(|other| *other != key);
                extension.immutable.push(key.clone());
            }
            // These mean nothing to a built-in function. Schemas set the path of those of `earthdistance`.
            RoutineOption::Parallel(_) | RoutineOption::Cost(_) => {}
            RoutineOption::Setting(_) if function.volatility == Volatility::Immutable => {}
            _ => return Err(Error::unsupported(format!("{option} for a function of an extension"))),
        }
    }
    ctx.put_extension(extension).map(|()| true)
}

/// DROP EXTENSION.
pub(crate) async fn drop(ctx: &mut DdlContext<'_>, statement: &DropObjects) -> Result<(), Error> {
    let mut going = Vec::new();
    for object in &statement.objects {
        match named(ctx, &object.name().name) {
            Ok(extension) => going.push(extension),
            Err(missing) => ctx.skip_if(statement.if_exists, missing)?,
        }
    }
    remove(ctx, going, statement.cascade).await
}

/// The extensions in a schema.
pub(crate) fn within(ctx: &DdlContext<'_>, schema: &str) -> Vec<ExtensionDescriptor> {
    ctx.catalog().extensions().filter(|extension| extension.schema == schema).cloned().collect()
}

/// Drops extensions, and with `cascade` what uses them.
pub(crate) async fn remove(
    ctx: &mut DdlContext<'_>,
    mut going: Vec<ExtensionDescriptor>,
    cascade: bool,
) -> Result<(), Error> {
    for (name, required) in REQUIREMENTS {
        if let Ok(user) = named(ctx, name)
            && !going.contains(&user)
            && going.iter().any(|extension| extension.name == required)
        {
            depended_on(ctx, &format!("extension {required}"), &format!("extension {name}"), cascade)?;
            going.push(user);
        }
    }
    let names = ctx.names();
    let is_going = |name: Option<&str>| going.iter().any(|extension| name == Some(&extension.name));
    let domains = going.iter().filter_map(|extension| names.extension_domain(extension));
    let types = Type::all_scalar().filter(|ty| is_going(ty.extension())).chain(domains).collect();
    types::remove(ctx, types, cascade).await?;
    for function in BuiltInTrigger::ALL {
        if is_going(function.extension()) {
            trigger::drop_callers(ctx, function as u32, function.name(), cascade).await?;
        }
    }
    for ExtensionDescriptor { oid, name, .. } in &going {
        if *oid < oids::FIRST_USER_OID {
            let message =
                format!("cannot drop extension {name} because it is required by the database system");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        index_classes::drop_users(ctx, name, cascade).await?;
        ctx.remove_extension_row(*oid)?;
    }
    Ok(())
}
