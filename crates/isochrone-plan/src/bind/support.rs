//! Calls of PostgreSQL's functions that are in no registry here. Those behind operators, input and output run
//! as these do; any other is 0A000, so that it is not taken for a misspelt name.

use isochrone_catalog::builtin::{entries, entry, functions_named};
use isochrone_types::cast::can_cast;
use isochrone_types::{CastContext, Datum, Error, Type, binary, resolve_operator};

use super::Binder;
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

/// A type that has this function in this column of `pg_type`.
fn served_by(column: &str, function: u32) -> Option<Type> {
    entries("pg_type").filter(|ty| ty.oid(column) == function).find_map(|ty| Type::from_oid(ty.oid("oid")))
}

impl Binder<'_> {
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
            return if MISSING.contains(&name) { Err(missing()) } else { Ok(None) };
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
            (Some(op), [l, r]) => self.operator(op, l.clone(), r.clone()).map_err(|_| missing())?,
            (Some(op), [x]) if let Ok(f) = resolve_operator(op, None, &x.ty) => {
                let (x, ty) = (self.coerce(x.clone(), f.arg_types[0])?, f.result);
                self.make_call(Function::Builtin(f), vec![x], ty)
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
