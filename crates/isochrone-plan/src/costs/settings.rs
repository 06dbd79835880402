//! Estimates see the settings of the session: in `tenant_id = tenant()`, how many rows that tenant has.
//!
//! A setting counts like a parameter (PAR1). No answer depends on the value that is seen here.

use std::borrow::Cow;

use isochrone_types::Datum;

use crate::costs::selectivity::Distributions;
use crate::costs::values::Values;
use crate::expr::{Expr, Function, Kind};

pub(crate) const CURRENT_SETTING: &str = "current_setting";

/// The setting that a call reads, if a constant names it.
pub(crate) fn setting_name(e: &Expr) -> Option<&str> {
    match &e.kind {
        Kind::Call(f, args)
            if matches!(&**f, Function::Session(name, _) if name == CURRENT_SETTING)
                && let Kind::Const(name) = &args.first()?.kind =>
        {
            name.as_str()
        }
        _ => None,
    }
}

impl Distributions {
    fn body_of(&self, e: &Expr) -> Option<&Expr> {
        if let Kind::SubValue(number, ..) = e.kind { self.bodies.get(&number) } else { None }
    }

    fn reads_setting(&self, e: &Expr) -> bool {
        e.any(&|e| self.body_of(e).is_some() || setting_name(e).is_some())
    }

    /// Can its estimate differ from one execution to the next?
    pub fn varies(&self, e: &Expr) -> bool {
        e.has_parameter() || self.reads_setting(e)
    }

    /// The value that an expression is expected to have.
    pub fn expected<'e>(&self, e: &'e Expr, values: Values) -> Option<Cow<'e, Datum>> {
        if matches!(e.kind, Kind::Const(_) | Kind::Param(_)) || !self.reads_setting(e) {
            return values.of(e);
        }
        let (session, mut e) = (values.session?, e.clone());
        e.rewrite(&mut |e| {
            if let Some(body) = self.body_of(e) {
                *e = body.clone();
            }
        });
        e.rewrite(&mut |e| {
            if let Some(Ok(Some(value))) = setting_name(e).map(|name| session.get(name)) {
                e.kind = Kind::Const(Datum::text(value));
            }
        });
        values.of(&e).map(|value| Cow::Owned(value.into_owned()))
    }
}
