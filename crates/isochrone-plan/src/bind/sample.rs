//! TABLESAMPLE. All methods read the whole table, and keep a row by a hash of its key and the seed.
//!
//! Failure: 2202H for a percentage outside 0 to 100, or a negative number of rows.

use std::hash::{DefaultHasher, Hash, Hasher};

use isochrone_syntax::ast;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::Binder;
use super::rows::computed;
use crate::expr::Expr;
use crate::rel::{Rel, SortKey};

fn hash(value: impl Hash) -> u32 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish() as u32
}

/// `system_rows`: so many rows as have the lowest hashes.
fn counted(rel: Rel, count: Expr, key: Vec<Expr>, instance: usize) -> Rel {
    let rank = computed("tablesample", key, Type::Int8, move |a, c| {
        Ok(Datum::Int8(hash((a, c.statement_time, instance)).into()))
    });
    let count = computed("system_rows", vec![count], Type::Int8, |a, _| match a[0] {
        Datum::Int8(0..) => Ok(a[0].clone()),
        _ => {
            Err(Error::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, "the size of a sample must be 0 or more"))
        }
    });
    let sorted = Rel::Sort { input: Box::new(rel), keys: vec![SortKey::ascending(rank)] };
    Rel::Limit { input: Box::new(sorted), limit: Some(count), offset: None, ties: Vec::new() }
}

impl Binder<'_> {
    pub(super) fn sampled(&mut self, rel: Rel, sample: &ast::TableSample) -> Result<Rel, Error> {
        let ast::TableSample { method, args: given, seed } = sample;
        let name = &method.parts;
        let is_counted = name.name == "system_rows";
        if is_counted && seed.is_some() {
            return Err(Error::unsupported("REPEATABLE with system_rows"));
        } else if !is_counted
            && !matches!(
                (name.schema.as_deref(), &*name.name),
                (None | Some(ast::PG_CATALOG), "bernoulli" | "system")
            )
        {
            let message = format!("tablesample method {name} does not exist");
            return Err(self.at(Error::new(SqlState::UNDEFINED_OBJECT, message), method.span));
        }
        if given.len() != 1 {
            let message = format!("tablesample method {name} requires 1 argument, not {}", given.len());
            return Err(self.at(Error::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message), method.span));
        }
        let Rel::Table { table, cols, .. } = &rel else {
            return Err(Error::unsupported("TABLESAMPLE of anything but a table without row-level security"));
        };
        let (mut args, repeatable) = (Vec::new(), seed.is_some());
        for e in given.iter().chain(seed) {
            let e = self.laterally(|b| b.expr(e))?;
            args.push(self.coerce(e, if is_counted { Type::Int8 } else { Type::Float8 })?);
        }
        args.extend(
            table
                .primary
                .columns
                .iter()
                .filter_map(|(id, _)| Some(self.col_expr(cols[table.position(*id)?]))),
        );
        let instance = self.instances.len();
        if is_counted {
            return Ok(counted(rel, args.remove(0), args, instance));
        }
        let keeps = computed("tablesample", args, Type::Bool, move |a, c| {
            let Datum::Float8(percent @ 0.0..=100.0) = a[0] else {
                return Err(Error::new(
                    SqlState::INVALID_TABLESAMPLE_ARGUMENT,
                    "sample percentage must be between 0 and 100",
                ));
            };
            let drawn = hash((&a[1..], (!repeatable).then_some((c.statement_time, instance))));
            Ok((f64::from(drawn) < percent / 100.0 * (1u64 << 32) as f64).into())
        });
        Ok(Rel::Filter { input: Box::new(rel), predicates: vec![keeps] })
    }
}
