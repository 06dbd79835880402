//! TABLESAMPLE. Both methods read the whole table, and keep a row by a hash of its key and the seed.
//!
//! Failure: 2202H for a percentage outside 0 to 100.

use std::hash::{DefaultHasher, Hash, Hasher};

use isochrone_types::{Datum, Error, SqlState, Type};
use sqlparser::ast::{self, TableSampleMethod};

use super::Binder;
use crate::rel::Rel;

impl Binder<'_> {
    pub(super) fn sampled(&mut self, rel: Rel, sample: &ast::TableSampleKind) -> Result<Rel, Error> {
        let (ast::TableSampleKind::AfterTableAlias(sample) | ast::TableSampleKind::BeforeTableAlias(sample)) =
            sample;
        let (
            Some(TableSampleMethod::Bernoulli | TableSampleMethod::System),
            Some(percent @ ast::TableSampleQuantity { unit: None, .. }),
            None,
        ) = (&sample.name, &sample.quantity, &sample.offset)
        else {
            return Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                "the methods of TABLESAMPLE are BERNOULLI and SYSTEM",
            ));
        };
        let Rel::Table { table, cols, .. } = &rel else {
            return Err(Error::unsupported("TABLESAMPLE of anything but a table"));
        };
        let seed = sample.seed.as_ref().map(|s| ast::Expr::Value(s.value.clone()));
        let (mut args, repeatable) = (Vec::new(), seed.is_some());
        for e in [&percent.value].into_iter().chain(&seed) {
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
