//! TABLESAMPLE. Both methods read the whole table, and keep a row by a hash of its key and the seed.
//!
//! Failure: 2202H for a percentage outside 0 to 100.

use std::hash::{DefaultHasher, Hash, Hasher};

use isochrone_syntax::ast;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::Binder;
use crate::rel::Rel;

impl Binder<'_> {
    pub(super) fn sampled(&mut self, rel: Rel, sample: &ast::TableSample) -> Result<Rel, Error> {
        let ast::TableSample { method, args: given, seed } = sample;
        let name = &method.parts;
        if !matches!(
            (name.schema.as_deref(), &*name.name),
            (None | Some(ast::PG_CATALOG), "bernoulli" | "system")
        ) {
            let message = format!("tablesample method {name} does not exist");
            return Err(self.at(Error::new(SqlState::UNDEFINED_OBJECT, message), method.span));
        }
        if given.len() != 1 {
            let message = format!("tablesample method {name} requires 1 argument, not {}", given.len());
            return Err(self.at(Error::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message), method.span));
        }
        let Rel::Table { table, cols, .. } = &rel else {
            return Err(Error::unsupported("TABLESAMPLE of anything but a table"));
        };
        let (mut args, repeatable) = (Vec::new(), seed.is_some());
        for e in given.iter().chain(seed) {
            let e = self.laterally(|b| b.expr(e))?;
            args.push(self.coerce(e, Type::Float8)?);
        }
        args.extend(
            table
                .primary
                .columns
                .iter()
                .filter_map(|(id, _)| Some(self.col_expr(cols[table.position(*id)?]))),
        );
        let instance = self.instances.len();
        let keeps = super::rows::computed("tablesample", args, Type::Bool, move |a, c| {
            let Datum::Float8(percent @ 0.0..=100.0) = a[0] else {
                return Err(Error::new(
                    SqlState::INVALID_TABLESAMPLE_ARGUMENT,
                    "sample percentage must be between 0 and 100",
                ));
            };
            let mut hasher = DefaultHasher::new();
            (&a[1..], (!repeatable).then_some((c.statement_time, instance))).hash(&mut hasher);
            Ok((f64::from(hasher.finish() as u32) < percent / 100.0 * (1u64 << 32) as f64).into())
        });
        Ok(Rel::Filter { input: Box::new(rel), predicates: vec![keeps] })
    }
}
