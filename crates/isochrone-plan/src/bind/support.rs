//! Calls of PostgreSQL's functions that are in no registry here. Those behind operators, input and output run
//! as these do; any other is 0A000, so that it is not taken for a misspelt name.

use isochrone_catalog::builtin::{Entry, entries, entry, functions_named, overloads};
use isochrone_catalog::schemas::SYSTEM;
use isochrone_syntax::ast;
use isochrone_syntax::name::Name;
use isochrone_types::cast::can_cast;
use isochrone_types::function::{self, ResolvedFunction};
use isochrone_types::{CastContext, Datum, Error, SqlState, Type, binary, resolve_operator};

use super::Binder;
use super::function::check_plain;
use super::resolution::{agree, wanted_by};
use crate::expr::{Expr, Function};

/// Of the extensions that can be created.
const MISSING: &[&str] = &[
    "armor",
    "connectby",
    "crosstab",
    "crosstab2",
    "crosstab3",
    "crosstab4",
    "dearmor",
    "decrypt",
    "decrypt_iv",
    "encrypt",
    "encrypt_iv",
    "normal_rand",
    "pgp_pub_decrypt",
    "pgp_pub_encrypt",
    "pgp_sym_decrypt",
    "pgp_sym_encrypt",
];

/// The usual name of a function that PostgreSQL also has under the name of its code.
fn usual_name(name: &str) -> Option<&str> {
    Some(match name {
        "dexp" | "numeric_exp" => "exp",
        "dlog1" | "numeric_ln" => "ln",
        "dlog10" | "numeric_log" => "log",
        "dround" => "round",
        "dtrunc" => "trunc",
        "numeric_div_trunc" => "div",
        "numeric_sqrt" => "sqrt",
        "textlen" => "length",
        _ => return None,
    })
}

/// The system view that shows just the rows of a function without arguments.
fn view_of(function: &str) -> Option<&'static str> {
    Some(match function {
        "pg_cursor" => "pg_cursors",
        "pg_lock_status" => "pg_locks",
        "pg_prepared_statement" => "pg_prepared_statements",
        "pg_show_all_settings" => "pg_settings",
        _ => return None,
    })
}

/// A type that has this function in this column of `pg_type`.
fn served_by(column: &str, function: u32) -> Option<Type> {
    entries("pg_type").filter(|ty| ty.oid(column) == function).find_map(|ty| Type::from_oid(ty.oid("oid")))
}

/// Can a function of PostgreSQL take arguments of these types?
fn takes(function: Entry, given: &[Type]) -> bool {
    let plain = |oid| if oid == Type::REFCURSOR.oid() { Type::Text.oid() } else { oid };
    let mut declared = Vec::from_iter(function.oids("proargtypes").map(plain));
    let required = declared.len() - function.oid("pronargdefaults") as usize;
    if function.oid("provariadic") != 0 {
        declared.pop();
        declared.resize(given.len(), function.oid("provariadic"));
    }
    let pairs = || declared.iter().copied().zip(given.iter().copied());
    (required..=declared.len()).contains(&given.len())
        && pairs().all(|(oid, ty)| wanted_by(oid, ty).is_some())
        && agree(pairs())
}

fn is_concrete(function: &Entry) -> bool {
    function.oids("proargtypes").all(|oid| Type::from_oid(oid).is_some())
}

/// Turns a registry's 42883 into 0A000 if PostgreSQL has an overload for these types. Polymorphic ones do not
/// count, since PostgreSQL too answers 42883 for an element type that lacks an operator.
pub(super) fn missing_overload(error: Error, name: &str, given: &[Type]) -> Error {
    if error.sqlstate != SqlState::UNDEFINED_FUNCTION
        || !overloads(name).filter(is_concrete).any(|f| takes(f, given))
    {
        return error;
    }
    let types = Vec::from_iter(given.iter().map(|ty| ty.base_sql_name()));
    Error::unsupported(format!("function {name}({})", types.join(", ")))
}

/// The same for an operator.
fn missing_operator(error: Error, symbol: &str, given: &[Type]) -> Error {
    let named = entries("pg_operator").filter(|o| o.text("oprname") == symbol);
    let mut functions = named.filter_map(|o| entry("pg_proc", o.oid("oprcode"))).filter(is_concrete);
    if error.sqlstate != SqlState::UNDEFINED_FUNCTION || !functions.any(|f| takes(f, given)) {
        return error;
    }
    let mut words = Vec::from_iter(given.iter().map(|ty| ty.base_sql_name()));
    words.insert(words.len() - 1, symbol.to_owned());
    Error::unsupported(format!("operator {}", words.join(" ")))
}

impl Binder<'_> {
    /// The built-in operator for these operands. That of a comparison of figures has its function's name.
    pub(super) fn built_in_operator(
        &self,
        symbol: &str,
        left: Option<Type>,
        right: Type,
    ) -> Result<ResolvedFunction, Error> {
        let given = || Vec::from_iter(left.into_iter().chain([right]));
        let (found, is_recent) = match resolve_operator(symbol, left.as_ref(), &right) {
            Ok(f) => (f, self.is_new_text() && function::is_recent(symbol, &given())),
            Err(_)
                if let Some(f) = left.and_then(|left| function::figure_comparison(symbol, left, right)) =>
            {
                (f, true)
            }
            Err(error) => return Err(missing_operator(error, symbol, &given())),
        };
        if is_recent {
            self.require_postgres_18(&format!("operator {symbol} of type {}", right.base_sql_name()))?;
        }
        Ok(found)
    }

    /// A function in FROM that stands for a system view, as that view. A definition has to name the view.
    pub(super) fn function_as_view(&self, item: &ast::FromItem) -> Option<(ast::FromItem, ast::ObjectName)> {
        let ast::Source::Functions { functions, ordinality: false } = &item.source else { return None };
        let [function] = &functions[..] else { return None };
        let ast::ExprKind::Call(call) = &function.call.kind else { return None };
        let view = Name { schema: Some(SYSTEM.into()), ..Name::bare(view_of(&call.name.name)?) };
        let is_plain = call.args.is_empty() && function.columns.is_empty() && check_plain(call).is_ok();
        let is_built_in = call.name.schema.as_deref().is_none_or(|schema| schema == SYSTEM);
        (is_plain && is_built_in && !self.is_defining() && self.routines_for(call).is_empty()).then(|| {
            let alias = item
                .alias
                .clone()
                .or_else(|| Some(ast::Ident { value: call.name.name.clone(), span: call.name.span }));
            (ast::FromItem { alias, ..item.clone() }, view.into())
        })
    }

    /// `None` if PostgreSQL has no such function either.
    pub(super) fn support_call(&mut self, name: &str, args: &[Expr]) -> Result<Option<Expr>, Error> {
        if let ("set_limit", [limit]) = (name, args) {
            return self.set_limit(limit.clone()).map(Some);
        }
        let missing = || Error::unsupported(format!("function {name}"));
        let fitting = functions_named(name).iter().find_map(|oid| {
            let types: Vec<_> = entry("pg_proc", *oid)?.oids("proargtypes").map(Type::from_oid).collect();
            let fits = |(a, ty): (&Expr, &Option<Type>)| {
                ty.is_none_or(|ty| can_cast(&a.ty, &ty, CastContext::Implicit))
            };
            (types.len() == args.len() && args.iter().zip(&types).all(fits)).then_some((*oid, types))
        });
        let Some((oid, types)) = fitting else {
            let given = Vec::from_iter(args.iter().map(|a| a.ty));
            let is_known = MISSING.contains(&name) || overloads(name).any(|f| takes(f, &given));
            return if is_known { Err(missing()) } else { Ok(None) };
        };
        let is_polymorphic = types.contains(&None);
        let has_other_output =
            |ty: Type| entry("pg_type", ty.oid()).is_some_and(|ty| ty.oid("typoutput") != oid);
        let args = args
            .iter()
            .zip(types)
            .map(|(a, ty)| ty.map_or_else(|| Ok(a.clone()), |ty| self.coerce(a.clone(), ty)))
            .collect::<Result<Vec<_>, _>>()?;
        let operator = entries("pg_operator").find(|o| o.oid("oprcode") == oid).map(|o| o.text("oprname"));
        Ok(Some(match (operator, &args[..]) {
            (Some(op), [l, r]) => self.operator(op, l.clone(), r.clone()).map_err(|error| {
                if error.sqlstate == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE { error } else { missing() }
            })?,
            (Some(op), [x]) if resolve_operator(op, None, &x.ty).is_ok() => {
                let f = self.built_in_operator(op, None, x.ty)?;
                let (x, ty) = (self.coerce(x.clone(), f.arg_types[0])?, f.result);
                self.make_call(Function::Builtin(f), vec![x], ty)
            }
            (None, _) if let Some(usual) = usual_name(name) => {
                self.require_postgres_18(&format!("function {name}"))?;
                self.call(usual, args)?
            }
            (None, _) if let Some(call) = super::transitions::call(name, args.clone()) => call,
            (None, &[Expr { ty, .. }]) if name.ends_with("send") => {
                super::rows::computed(name, args, Type::Bytea, move |a, c| {
                    let mut out = Vec::new();
                    if a[0].is_null() {
                        return Ok(Datum::Null);
                    }
                    binary::write_binary(&a[0], &ty, c.settings, &mut out).map(|()| Datum::bytes(out))
                })
            }
            // Text stands for `cstring`. The casts of these three types to text differ from their output.
            (None, [x])
                if served_by("typoutput", oid).is_some()
                    && !(is_polymorphic && has_other_output(x.ty))
                    && !matches!(x.ty, Type::Bool | Type::Inet | Type::Char(_)) =>
            {
                self.cast_to(x.clone(), Type::Text, CastContext::Explicit)?
            }
            (None, [x]) if let Some(ty) = served_by("typinput", oid) => {
                let text = self.coerce(x.clone(), Type::Text)?;
                self.cast_to(text, ty, CastContext::Explicit)?
            }
            _ => return Err(missing()),
        }))
    }
}
