//! Binding of SQL/JSON's constructors and of IS JSON. A call without clauses gets here if no routine of a user fits.

mod query;
mod table;

use isochrone_syntax::ast::{self, ExprKind, FORMAT_JSON, JsonClauses, JsonFunction, JsonKind};
use isochrone_syntax::compile::check_list;
use isochrone_types::function::sql_json;
use isochrone_types::{
    CastContext, Category, Datum, Error, ResolvedFunction, ScalarFn, SqlState, Type, Volatility,
};

use super::Binder;
use super::function::check_plain;
use crate::expr::{Expr, Function, Kind, Sub, SubKind};
use crate::rel::Rel;

fn mismatch(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}

fn is_json(ty: Type) -> bool {
    matches!(ty, Type::Json | Type::Jsonb)
}

fn is_string(ty: Type) -> bool {
    ty == Type::Unknown || ty.category() == Category::String
}

fn document_type(is_binary: bool) -> Type {
    if is_binary { Type::Jsonb } else { Type::Json }
}

/// The text of dates and times follows settings, and arrays and rows may hold them.
fn volatility_of(types: impl IntoIterator<Item = Type>) -> Volatility {
    let is_dated = types.into_iter().any(super::coercion::is_dated);
    if is_dated { Volatility::Stable } else { Volatility::Immutable }
}

fn check_encoding(encoding: Option<&str>) -> Result<(), Error> {
    match encoding {
        None | Some("UTF8") => Ok(()),
        _ => Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "unsupported JSON encoding")
            .with_hint("Only UTF8 JSON encoding is supported.")),
    }
}

/// The function of SQL/JSON that a call means, if it means one. Plain calls of `json` and `json_object` are those
/// of PostgreSQL's older cast and function.
fn function_of(call: &ast::Call) -> Option<JsonFunction> {
    let function = JsonFunction::named(&call.name.name)?;
    let fits = match (function, call.args.len()) {
        (JsonFunction::Object, 0) | (JsonFunction::Array, _) => true,
        (JsonFunction::ArrayAggregate | JsonFunction::Scalar | JsonFunction::Serialize, 1) => true,
        (function, count) => function.takes_path() && count == 2,
    };
    let is_positional = !call.variadic && !call.distinct && call.args.iter().all(|a| a.name.is_none());
    (call.json.is_some() || fits && is_positional).then_some(function)
}

/// The built-in aggregate behind `JSON_ARRAYAGG` or `JSON_OBJECTAGG` of these types, if the call is one of them.
pub(super) fn aggregate_name(call: &ast::Call, types: &[Type]) -> Option<String> {
    let (function, clauses) = (function_of(call)?, call.json.as_deref());
    let is_binary = clauses.is_none_or(|c| c.returning.is_none()) && types.contains(&Type::Jsonb);
    let is_array = function == JsonFunction::ArrayAggregate;
    let unique = if clauses.and_then(|c| c.has_unique_keys) == Some(true) { "_unique" } else { "" };
    let strict = if clauses.and_then(|c| c.omits_nulls).unwrap_or(is_array) { "_strict" } else { "" };
    let of = if is_array { "" } else { "_object" };
    Some(format!("{}{of}_agg{unique}{strict}", document_type(is_binary).name()))
}

impl Binder<'_> {
    /// `None` for any other call.
    pub(super) fn sql_json_call(&mut self, call: &ast::Call) -> Result<Option<Expr>, Error> {
        if call.special && call.name.name == FORMAT_JSON {
            let value = self.expr(&call.args[0].value)?;
            return self.formatted(value, call).map(Some);
        }
        let Some(function) = function_of(call) else { return Ok(None) };
        self.require_postgres_18("SQL/JSON")?;
        check_list(call.args.len())?;
        let none = JsonClauses::default();
        let clauses = call.json.as_deref().unwrap_or(&none);
        if function == JsonFunction::Value && clauses.returning.as_ref().is_some_and(|r| r.format.is_some()) {
            return Err(Error::syntax("cannot specify FORMAT JSON in RETURNING clause of JSON_VALUE()"));
        }
        let returning = clauses.returning.as_ref().map(|r| self.json_returning(r)).transpose()?;
        let document = match function {
            JsonFunction::ArrayAggregate | JsonFunction::ObjectAggregate => match &call.over {
                Some(over) => self.window_call("json_agg", call, over, None)?,
                None => self.aggregate_call(|b| b.aggregate_parts("json_agg", call))?,
            },
            _ if let Err(error) = check_plain(call) => return Err(error),
            _ if function.takes_path() => return self.json_query_call(function, call, clauses).map(Some),
            _ if clauses.is_of_query => self.json_array_of_query(&call.args[0].value, returning)?,
            JsonFunction::Array | JsonFunction::Object => {
                self.json_container(function, call, clauses, returning)?
            }
            _ => return self.json_of_one(function, &call.args[0].value, clauses, returning).map(Some),
        };
        self.json_output(document, returning).map(Some)
    }

    fn json_call(
        &mut self,
        (name, func): (&'static str, ScalarFn),
        args: Vec<Expr>,
        result: Type,
        (strict, volatility): (bool, Volatility),
    ) -> Expr {
        let arg_types = args.iter().map(|a| a.ty).collect();
        let function = ResolvedFunction { name, arg_types, result: result.base(), strict, volatility, func };
        self.make_call(Function::Builtin(function), args, result)
    }

    /// A `json` of a string or a `bytea`.
    fn parsed_json(&mut self, value: Expr, has_unique_keys: bool) -> Result<Expr, Error> {
        let value =
            if is_string(value.ty) { self.cast_to(value, Type::Text, CastContext::Explicit)? } else { value };
        let args = vec![value, Expr::bool(has_unique_keys)];
        Ok(self.json_call(("json", sql_json::parse), args, Type::Json, (true, Volatility::Immutable)))
    }

    /// `value FORMAT JSON`.
    fn formatted(&mut self, value: Expr, format: &ast::Call) -> Result<Expr, Error> {
        let encoding = format.args.get(1).and_then(|name| name.value.as_string());
        if encoding.is_some() && value.ty != Type::Bytea {
            return Err(mismatch("JSON ENCODING clause is only allowed for bytea input type"));
        }
        check_encoding(encoding)?;
        match value.ty {
            ty if is_json(ty) => Ok(value),
            ty if is_string(ty) || ty == Type::Bytea => self.parsed_json(value, false),
            _ => Err(mismatch("cannot use non-string types with explicit FORMAT JSON clause")),
        }
    }

    fn json_returning(&mut self, returning: &ast::JsonReturning) -> Result<Type, Error> {
        let refusal = |message| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        let declared = match self.declared_type(&returning.ty) {
            Ok(ty) if ty.category() != Category::Pseudo && ty != Type::Record => ty,
            Err(error) if !returning.ty.name.name.starts_with("any") => return Err(error),
            _ => return refusal("returning pseudo-types is not supported in SQL/JSON functions"),
        };
        match (&returning.format, self.plain(declared)?) {
            (Some(Some(_)), ty) if ty != Type::Bytea => {
                refusal("cannot set JSON encoding for non-bytea output types")
            }
            (Some(_), ty) if !is_json(ty) && !is_string(ty) && ty != Type::Bytea => {
                refusal("cannot use JSON format with non-string output types")
            }
            (format, _) => check_encoding(format.as_ref().and_then(Option::as_deref)).map(|()| declared),
        }
    }

    /// A document as the type of RETURNING. A string that is too long for it is an error.
    fn json_output(&mut self, document: Expr, returning: Option<Type>) -> Result<Expr, Error> {
        let Some(declared) = returning else { return Ok(document) };
        let value = match self.plain(declared)? {
            Type::Bytea => {
                let kind = (true, Volatility::Immutable);
                self.json_call(("json_serialize", sql_json::bytes), vec![document], Type::Bytea, kind)
            }
            ty => self.cast_to(document, ty.base(), CastContext::Explicit)?,
        };
        self.cast_to(value, declared, CastContext::Assignment)
    }

    fn json_container(
        &mut self,
        function: JsonFunction,
        call: &ast::Call,
        clauses: &JsonClauses,
        returning: Option<Type>,
    ) -> Result<Expr, Error> {
        let values = self.exprs(call.args.iter().map(|a| &a.value))?;
        let values = values.into_iter().map(|value| self.known(value)).collect::<Result<Vec<_>, _>>()?;
        let is_binary = returning.map_or(values.iter().any(|v| v.ty == Type::Jsonb), |ty| ty == Type::Jsonb);
        let is_array = function == JsonFunction::Array;
        let mut args = vec![Expr::bool(is_binary), Expr::bool(clauses.omits_nulls.unwrap_or(is_array))];
        args.extend((!is_array).then(|| Expr::bool(clauses.has_unique_keys == Some(true))));
        let volatility = volatility_of(values.iter().map(|value| value.ty));
        args.extend(values);
        let code: (_, ScalarFn) =
            if is_array { ("json_array", sql_json::array) } else { ("json_object", sql_json::object) };
        Ok(self.json_call(code, args, document_type(is_binary), (false, volatility)))
    }

    fn json_array_of_query(&mut self, written: &ast::Expr, returning: Option<Type>) -> Result<Expr, Error> {
        let (subquery, format) = match &written.kind {
            ExprKind::Call(format) => (&format.args[0].value, Some(format)),
            _ => (written, None),
        };
        let ExprKind::Subquery(query) = &subquery.kind else {
            return Err(Error::internal("a query is lost"));
        };
        let query = self.collated_apart(|b| b.query(query, false))?;
        let [out] = &query.out[..] else { return Err(Error::syntax("subquery must return only one column")) };
        let mut value = Expr::col(out.col, out.ty);
        if let Some(format) = format {
            value = self.formatted(value, format)?;
        }
        let is_binary = returning.unwrap_or(value.ty) == Type::Jsonb;
        let (col, row) = (self.new_col("row", Type::Record), super::rows::construct(vec![value])?);
        let rel = Rel::Project { input: Box::new(query.rel), exprs: vec![(col, row)] };
        let sub = Sub { kind: SubKind::Array(Type::Record), left: Vec::new(), rel, cols: vec![col] };
        let args =
            vec![Expr::bool(is_binary), Expr::new(Kind::Sub(Box::new(sub)), Type::Array(&Type::Record))];
        let (code, ty) = (("json_array", sql_json::array_of_rows as ScalarFn), document_type(is_binary));
        Ok(self.json_call(code, args, ty, (true, Volatility::Stable)))
    }

    /// JSON, JSON_SCALAR or JSON_SERIALIZE.
    fn json_of_one(
        &mut self,
        function: JsonFunction,
        written: &ast::Expr,
        clauses: &JsonClauses,
        returning: Option<Type>,
    ) -> Result<Expr, Error> {
        let value = self.expr(written)?;
        let is_text = is_string(value.ty) || value.ty == Type::Bytea;
        match function {
            JsonFunction::Scalar => self.known(value).and_then(|value| self.call("to_json", vec![value])),
            JsonFunction::Parse if is_text || is_json(value.ty) => {
                self.parsed_json(value, clauses.has_unique_keys == Some(true))
            }
            JsonFunction::Parse => self.cast_to(value, Type::Json, CastContext::Explicit),
            _ if !is_text && !is_json(value.ty) => {
                Err(mismatch("cannot use non-string types with implicit FORMAT JSON clause"))
            }
            _ => {
                let declared = returning.unwrap_or(Type::Text);
                let ty = self.plain(declared)?;
                if !is_string(ty) && ty != Type::Bytea {
                    let name = self.type_name(declared);
                    return Err(mismatch(format!(
                        "cannot use type {name} in RETURNING clause of JSON_SERIALIZE()"
                    ))
                    .with_hint("Try returning a string type or bytea."));
                }
                let document = if is_text { self.parsed_json(value, false)? } else { value };
                self.json_output(document, Some(declared))
            }
        }
    }

    pub(super) fn json_test(
        &mut self,
        e: &ast::Expr,
        kind: JsonKind,
        has_unique_keys: bool,
    ) -> Result<Expr, Error> {
        self.require_postgres_18("IS JSON")?;
        let value = match self.expr(e)? {
            value if is_string(value.ty) => self.cast_to(value, Type::Text, CastContext::Explicit)?,
            value if is_json(value.ty) || value.ty == Type::Bytea => value,
            value => {
                return Err(mismatch(format!(
                    "cannot use type {} in IS JSON predicate",
                    self.type_name(value.ty)
                )));
            }
        };
        let kind = match kind {
            JsonKind::Value => "value",
            JsonKind::Scalar => "scalar",
            JsonKind::Array => "array",
            JsonKind::Object => "object",
        };
        let args = vec![value, Expr::constant(Datum::text(kind), Type::Text), Expr::bool(has_unique_keys)];
        Ok(self.json_call(("is_json", sql_json::is_json), args, Type::Bool, (true, Volatility::Immutable)))
    }
}
