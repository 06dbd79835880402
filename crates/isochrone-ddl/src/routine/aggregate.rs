//! CREATE AGGREGATE. An aggregate is a routine without a body, so [`crate::routine`] renames and drops it.
//!
//! Not supported (0A000): ordered-set aggregates, and `internal` states other than those of built-in
//! aggregates.

mod support;

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::routines::aggregate::{Aggregate, Fold};
use isochrone_catalog::routines::{Declared, Mode, Parameter, Routine};
use isochrone_plan::bind::signature::{self, bare_type};
use isochrone_syntax::ast::{CreateAggregate, DeclaredType, DefinedAttribute};
use isochrone_types::{Error, SqlState, Type, Volatility, text};

use self::support::{Support, support_function};
use crate::DdlContext;
use crate::objects::attributes::{Attributes, is_binary_coercible};
use crate::objects::{self, operator};
use crate::routine::{self, invalid};

const KNOWN: &str = "basetype sfunc sfunc1 stype stype1 sspace initcond initcond1 finalfunc finalfunc_extra \
    finalfunc_modify msfunc minvfunc mstype msspace minitcond mfinalfunc mfinalfunc_extra mfinalfunc_modify \
    combinefunc serialfunc deserialfunc sortop parallel hypothetical";

pub(crate) async fn create(ctx: &mut DdlContext<'_>, statement: &CreateAggregate) -> Result<(), Error> {
    let schema = objects::schema_for(ctx, &statement.name).await?;
    ctx.require_version(SCHEMA_FEATURES, "CREATE AGGREGATE")?;
    let given = Attributes::new(ctx, "aggregate", KNOWN, &statement.attributes);
    if statement.direct.is_some() {
        return Err(Error::unsupported("CREATE AGGREGATE for an ordered set"));
    } else if given.flag("hypothetical")? {
        return invalid("only ordered-set aggregates can be hypothetical");
    }
    let parallel = [("unsafe", b'u'), ("restricted", b'r'), ("safe", b's')];
    let mut new = Routine {
        schema,
        name: statement.name.name.clone(),
        procedure: false,
        plpgsql: false,
        parameters: parameters(ctx, statement, given.get("basetype"))?,
        volatility: Volatility::Immutable,
        parallel: given.choice("parallel", &parallel)?,
        cost: 1.0,
        ..Routine::block("aggregate_dummy".to_owned())
    };
    let (aggregate, result) = Builder { ctx, given, inputs: new.inputs().collect() }.aggregate()?;
    if !ctx.is_temporary(schema) && aggregate.uses().any(|oid| objects::is_temporary(ctx, oid)) {
        return Err(Error::unsupported("a permanent aggregate that uses a temporary object"));
    }
    (new.aggregate, new.result) = (Some(aggregate.into()), result);
    new.oid = routine::oid_for(ctx, &new, statement.replace).await?;
    if result == Declared::Type(Type::Unknown) {
        return Err(Error::unsupported("the result type of this final function"));
    }
    routine::put(ctx, new)
}

fn declared(ctx: &DdlContext<'_>, attribute: &DefinedAttribute) -> Result<Declared, Error> {
    bare_type(&DeclaredType::Named(attribute.type_name()?), &ctx.names(), ctx.settings)
}

fn parameters(
    ctx: &DdlContext<'_>,
    statement: &CreateAggregate,
    base_type: Option<&DefinedAttribute>,
) -> Result<Vec<Parameter>, Error> {
    let unnamed = |ty| Parameter { name: String::new(), mode: Mode::In, ty, default: None };
    let written = match (&statement.parameters, base_type) {
        (None, None) => return invalid("aggregate input type must be specified"),
        (None, Some(ty)) if ty.text()?.eq_ignore_ascii_case("any") => return Ok(Vec::new()),
        (None, Some(ty)) => return Ok(vec![unnamed(declared(ctx, ty)?)]),
        (Some(_), Some(_)) => return invalid("an aggregate with a list of parameters takes no basetype"),
        (Some(written), None) => written,
    };
    signature::check_count(written)?;
    let mut all = Vec::new();
    for p in written {
        let (mode, ty) = (signature::mode(p.mode), bare_type(&p.ty, &ctx.names(), ctx.settings)?);
        all.push(Parameter { name: p.name.as_deref().unwrap_or_default().to_owned(), mode, ..unnamed(ty) });
        if mode == Mode::Variadic && (all.len() < written.len() || ty.element().is_none()) {
            return invalid("a VARIADIC parameter must be the last one, and an array");
        }
    }
    Ok(all)
}

/// Reads the attributes of an aggregate with these input types.
struct Builder<'a, 'c> {
    ctx: &'a DdlContext<'c>,
    given: Attributes<'a>,
    inputs: Vec<Declared>,
}

impl Builder<'_, '_> {
    /// The definition, and the type of its result.
    fn aggregate(&self) -> Result<(Aggregate, Declared), Error> {
        let has = |name: &str| self.given.get(name).is_some();
        let (plain, result) = self.fold("")?;
        let is_moving =
            ["mstype", "msfunc", "minvfunc", "mfinalfunc", "msspace", "minitcond"].into_iter().any(has);
        let moving = is_moving.then(|| self.fold("m")).transpose()?;
        if moving.as_ref().is_some_and(|(_, other)| *other != result) {
            return invalid("the moving-aggregate implementation must return the type of the plain one");
        }
        let (state, bytes) = (plain.state, Declared::Type(Type::Bytea));
        if has("serialfunc") != has("deserialfunc") || has("serialfunc") && state != Declared::Internal {
            return invalid("serialfunc and deserialfunc come together, and only with an internal state");
        }
        let partial = [
            self.returning("combinefunc", &[state, state], state)?,
            self.returning("serialfunc", &[state], bytes)?,
            self.returning("deserialfunc", &[bytes, state], state)?,
        ];
        if result == Declared::Internal {
            return invalid("an aggregate cannot return type internal");
        } else if state == Declared::Internal && plain.built_in_twin().is_none() {
            return Err(Error::unsupported("an internal state with these functions"));
        }
        let sort_operator = match (self.given.get("sortop"), &self.inputs[..]) {
            (None, _) => 0,
            (Some(name), [ty]) => operator::existing(self.ctx, &name.object_name()?, [ty.oid(); 2])?
                .ok_or_else(|| {
                    Error::new(
                        SqlState::UNDEFINED_FUNCTION,
                        "the sort operator does not exist for the input type",
                    )
                })?,
            _ => return invalid("only an aggregate with one argument can have a sort operator"),
        };
        let (moving, partial) = (moving.map(|(fold, _)| fold), partial.map(|f| f.map_or(0, |f| f.oid)));
        Ok((Aggregate { plain, moving, partial, sort_operator }, result))
    }

    /// The function that an attribute names, if it is given.
    fn function(&self, attribute: &str, types: &[Declared]) -> Result<Option<Support>, Error> {
        self.given
            .get(attribute)
            .map(|name| support_function(self.ctx, &name.object_name()?, types))
            .transpose()
    }

    fn returning(
        &self,
        attribute: &str,
        types: &[Declared],
        result: Declared,
    ) -> Result<Option<Support>, Error> {
        match self.function(attribute, types)? {
            Some(function) if function.result != result => {
                let message =
                    format!("{attribute} must return type {}", self.ctx.names().declared_name(result));
                Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
            }
            function => Ok(function),
        }
    }

    /// The attributes that begin with `prefix`, and the type of their result.
    fn fold(&self, prefix: &str) -> Result<(Fold, Declared), Error> {
        let (names, named) = (self.ctx.names(), |attribute: &str| format!("{prefix}{attribute}"));
        let missing = |attribute| invalid(format!("aggregate {} must be specified", named(attribute)));
        let Some(state) = self.given.get(&named("stype")) else { return missing("stype") };
        let state = declared(self.ctx, state)?;
        let is_pseudo = matches!(
            state,
            Declared::Trigger
                | Declared::Anything
                | Declared::Type(Type::Void | Type::Unknown | Type::Record)
        );
        if is_pseudo || state == Declared::Internal && !(names.is_superuser() && prefix.is_empty()) {
            return invalid(format!(
                "aggregate transition data type cannot be {}",
                names.declared_name(state)
            ));
        } else if !state.follows_from(self.inputs.iter().copied()) {
            return invalid("cannot determine transition data type");
        }
        names.require_type(state.or(Type::Void))?;
        let initial = self.given.get(&named("initcond")).map(DefinedAttribute::text).transpose()?;
        if let (Some(initial), Declared::Type(ty)) = (&initial, state) {
            text::parse_text(&self.ctx.settings.catalog.plain(ty)?, initial, self.ctx.settings)?;
        }
        let types = [&[state], &self.inputs[..]].concat();
        let Some(transition) = self.returning(&named("sfunc"), &types, state)? else {
            return missing("sfunc");
        };
        let can_start = self.inputs.first().is_some_and(|first| is_binary_coercible(self.ctx, *first, state));
        if transition.is_strict && initial.is_none() && !can_start {
            return invalid(
                "a strict transition function needs an initial value, or an input of the state's type",
            );
        }
        let inverse = match self.returning(&named("invfunc"), &types, state)? {
            _ if prefix.is_empty() => 0,
            Some(inverse) if inverse.is_strict == transition.is_strict => inverse.oid,
            Some(_) => return invalid("msfunc and minvfunc must both be strict, or neither"),
            None => return missing("invfunc"),
        };
        let has_extra = self.given.flag(&named("finalfunc_extra"))?;
        let finish = self.function(&named("finalfunc"), if has_extra { &types[..] } else { &types[..1] })?;
        if has_extra && finish.is_some_and(|function| function.is_strict) {
            return invalid("a final function with extra arguments cannot be strict");
        }
        let space = self.given.get(&named("sspace")).map_or(Ok("0".to_owned()), DefinedAttribute::text)?;
        let modify = [("read_only", b'r'), ("shareable", b's'), ("read_write", b'w')];
        let fold = Fold {
            state,
            initial,
            transition: transition.oid,
            inverse,
            finish: finish.map_or(0, |function| function.oid),
            has_extra,
            modify: self.given.choice(&named("finalfunc_modify"), &modify)?,
            space: space.parse().map_err(|_| Error::syntax("sspace requires an integer value"))?,
        };
        Ok((fold, finish.map_or(state, |function| function.result)))
    }
}
