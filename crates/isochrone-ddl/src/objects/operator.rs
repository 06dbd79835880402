//! CREATE and ALTER OPERATOR. The planner does not use commutators, negators or estimators; they are checked
//! and kept for dumps.

use isochrone_catalog::grants::Kind;
use isochrone_catalog::objects::{Definition, Operator, SchemaObject, built_in_operator};
use isochrone_catalog::routines::Declared;
use isochrone_catalog::schemas::SYSTEM;
use isochrone_syntax::ast::{AttributeValue, Define, DefinedAttribute, ObjectKind, ObjectRef};
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use super::attributes::{Attributes, exact_function};
use crate::DdlContext;
use crate::routine::invalid;

const KNOWN: &str = "leftarg rightarg function procedure commutator negator restrict join hashes merges \
    sort1 sort2 ltcmp gtcmp";
/// In the order of [`Operator::partners`] and [`Operator::estimators`].
const PARTNERS: [&str; 2] = ["commutator", "negator"];
const ESTIMATORS: [&str; 2] = ["restrict", "join"];

pub(crate) async fn create(ctx: &mut DdlContext<'_>, statement: &Define) -> Result<(), Error> {
    let schema = super::schema_for(ctx, &statement.name).await?;
    let given = Attributes::new(ctx, "operator", KNOWN, &statement.attributes);
    let mut operator = define(ctx, given)?;
    let name = &statement.name.name;
    check_symbol(name, operator.operands)?;
    let object = |oid, operator| SchemaObject {
        oid,
        schema,
        name: name.clone(),
        definition: Definition::Operator(operator),
    };
    let oid = match super::twin(ctx, &object(0, operator.clone())) {
        Some(shell) if matches!(shell.definition, Definition::Operator(Operator { function: 0, .. })) => {
            super::require_owner(ctx, &shell).map(|()| shell.oid)?
        }
        _ => ctx.db.new_oid().await?,
    };
    // It may be its own commutator.
    super::put(ctx, object(oid, operator.clone()))?;
    let [left, right] = operator.operands;
    for (n, operands) in [[right, left], [left, right]].into_iter().enumerate() {
        if let Some(partner) = given.get(PARTNERS[n]) {
            operator.partners[n] = existing_or_shell(ctx, &partner.object_name()?, operands).await?;
        }
    }
    if operator.partners[1] == oid {
        return invalid("an operator cannot be its own negator");
    }
    check_hints(&operator)?;
    super::put(ctx, object(oid, operator.clone()))?;
    (0..2).try_for_each(|n| relink(ctx, operator.partners[n], n, 0, oid))
}

/// An operator without its partners.
fn define(ctx: &DdlContext<'_>, given: Attributes) -> Result<Operator, Error> {
    let operand = |name| match given.get(name) {
        Some(DefinedAttribute { value: Some(AttributeValue::SetOf(_)), .. }) => {
            invalid("an operand cannot be a set")
        }
        attribute => super::type_oid(ctx, attribute.map(DefinedAttribute::type_name).transpose()?.as_ref()),
    };
    let operands = [operand("leftarg")?, operand("rightarg")?];
    let Some(function) = given.get("function").or(given.get("procedure")) else {
        return invalid("operator function must be specified");
    };
    if operands[1] == 0 {
        return invalid("operator right argument type must be specified");
    }
    let (names, types) = (ctx.names(), Vec::from_iter(operands.into_iter().filter_map(Declared::from_oid)));
    let function = exact_function(ctx, &function.object_name()?, &types)?;
    names.require(function.oid, Kind::Routine, "X")?;
    function.types().try_for_each(|ty| names.require_type(ty.or(Type::Void)))?;
    let estimator = |n: usize| given.get(ESTIMATORS[n]).map_or(Ok(0), |name| estimator(ctx, n, name));
    Ok(Operator {
        operands,
        result: function.result.oid(),
        function: function.oid,
        partners: [0; 2],
        estimators: [estimator(0)?, estimator(1)?],
        hashes: given.flag("hashes")?,
        merges: given.flag("merges")?
            || ["sort1", "sort2", "ltcmp", "gtcmp"].iter().any(|old| given.get(old).is_some()),
    })
}

/// The oid of the function for one of [`ESTIMATORS`].
fn estimator(ctx: &DdlContext<'_>, n: usize, name: &DefinedAttribute) -> Result<u32, Error> {
    let (opaque, number) = (Declared::Internal, Declared::Type([Type::Int4, Type::Int2][n]));
    let types = [opaque, Declared::Type(Type::Oid), opaque, number, opaque];
    Ok(exact_function(ctx, &name.object_name()?, &types[..4 + n])?.oid)
}

fn check_symbol(symbol: &str, [left, _]: [u32; 2]) -> Result<(), Error> {
    let is_sign = |c| "+-*/<>=~!@#%^&|`?".contains(c);
    if !(1..=isochrone_syntax::IDENTIFIER_BYTES_MAX).contains(&symbol.len()) || !symbol.chars().all(is_sign) {
        return Err(Error::new(SqlState::INVALID_NAME, format!("\"{symbol}\" is not a valid operator name")));
    }
    // Earlier releases gave these a meaning, which expressions keep.
    if symbol == "==" || left != 0 && Lexer::new(&format!("{symbol} 1")).count() > 2 {
        return Err(Error::unsupported(format!("an operator named {symbol}")));
    }
    Ok(())
}

fn check_hints(operator: &Operator) -> Result<(), Error> {
    let Operator { partners: [commutator, negator], estimators: [restrict, join], hashes, merges, .. } =
        *operator;
    let joins = join != 0 || hashes || merges;
    if operator.operands[0] == 0 && (joins || commutator != 0) {
        return invalid("only a binary operator can have COMMUTATOR, JOIN, HASHES or MERGES");
    }
    if operator.result != Type::Bool.oid() && (joins || negator != 0 || restrict != 0) {
        return invalid("only a boolean operator can have NEGATOR, RESTRICT, JOIN, HASHES or MERGES");
    }
    Ok(())
}

/// The oid of the operator, built in or not, that is declared with just these operands.
pub(crate) fn existing(ctx: &DdlContext<'_>, name: &Name, operands: [u32; 2]) -> Result<Option<u32>, Error> {
    let names = ctx.names();
    names.require_usage(name)?;
    let built_in = built_in_operator(&name.name, operands)
        .filter(|_| name.schema.as_deref().is_none_or(|s| s == SYSTEM));
    let made = names.objects(ObjectKind::Operator, name).into_iter().find(|(operator, after_built_ins)| {
        operator.definition.operands() == operands && !(*after_built_ins && built_in.is_some())
    });
    Ok(made.map(|(operator, _)| operator.oid).or(built_in))
}

async fn existing_or_shell(ctx: &mut DdlContext<'_>, name: &Name, operands: [u32; 2]) -> Result<u32, Error> {
    if let Some(oid) = existing(ctx, name, operands)? {
        return Ok(oid);
    }
    check_symbol(&name.name, operands)?;
    let shell = Definition::Operator(Operator { operands, ..Operator::default() });
    super::create(ctx, name, false, shell).await.map(Option::unwrap_or_default)
}

/// If partner `n` of a user's operator is `old`, makes it `new`. No permanent operator learns of a temporary
/// one.
fn relink(ctx: &mut DdlContext<'_>, oid: u32, n: usize, old: u32, new: u32) -> Result<(), Error> {
    let Some(mut object) = ctx.catalog().objects.get(oid).map(|object| SchemaObject::clone(object)) else {
        return Ok(());
    };
    match &mut object.definition {
        Definition::Operator(operator) if operator.partners[n] == old && !ctx.is_temporary(new) => {
            operator.partners[n] = new;
            super::put(ctx, object)
        }
        _ => Ok(()),
    }
}

/// After an object was dropped: no operator has it as a partner.
pub(super) fn forget(ctx: &mut DdlContext<'_>, dropped: u32) -> Result<(), Error> {
    for object in ctx.catalog().objects.all() {
        if matches!(&object.definition, Definition::Operator(op) if op.partners.contains(&dropped)) {
            (0..2).try_for_each(|n| relink(ctx, object.oid, n, dropped, 0))?;
        }
    }
    Ok(())
}

/// ALTER OPERATOR .. SET.
pub(crate) async fn alter(
    ctx: &mut DdlContext<'_>,
    name: &ObjectRef,
    attributes: &[DefinedAttribute],
) -> Result<(), Error> {
    ctx.begin().await?;
    let mut object = super::owned(ctx, name)?;
    if let Definition::Operator(operator) = &mut object.definition {
        for attribute in attributes {
            let fixed =
                || Error::syntax(format!("operator attribute \"{}\" cannot be changed", attribute.name));
            let n = ESTIMATORS.iter().position(|name| *name == attribute.name).ok_or_else(fixed)?;
            operator.estimators[n] =
                if attribute.text()? == "none" { 0 } else { estimator(ctx, n, attribute)? };
        }
        check_hints(operator)?;
    }
    super::put(ctx, object)
}
