//! `json_to_record` and `json_to_recordset` in FROM: a column for each member that the alias defines.
//!
//! Failure: 22023 for a row that is no object. Missing (0A000): columns of array types.

use isochrone_types::{CastContext, Datum, Error, Type};
use sqlparser::ast;

use super::from::Item;
use super::rows::computed;
use super::{Binder, Entry, check_list, ident};
use crate::plan::expr::{Expr, Kind};
use crate::plan::rel::{Rel, SetCall};

/// The type that such a function takes, and whether that is an array of rows.
pub(super) fn record_function(name: &str) -> Option<(Type, bool)> {
    let (ty, rest) = name.split_once("_to_record")?;
    Some((Type::from_sql_name(ty)?, rest == "set"))
        .filter(|_| matches!((ty, rest), ("json" | "jsonb", "" | "set")))
}

impl Binder<'_> {
    pub(super) fn json_records(
        &mut self,
        (ty, many): (Type, bool),
        document: &ast::Expr,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Item, Error> {
        let undefined =
            || Error::syntax("a column definition list is required for functions returning \"record\"");
        let alias = alias.filter(|a| !a.columns.is_empty()).ok_or_else(undefined)?;
        check_list(alias.columns.len())?;
        let document = self.laterally(|b| b.expr(document))?;
        let args = vec![self.coerce(document, ty)?];
        let call = if many {
            self.set_call(&format!("{ty}_array_elements"), args)?
        } else {
            SetCall { function: None, args }
        };
        let row = self.new_col("value", ty);
        let object = computed("json_object_only", vec![self.col_expr(row)], ty, |a, _| match &a[0] {
            Datum::Json(s) | Datum::Jsonb(s) if !s.trim_start().starts_with('{') => {
                Err(Error::invalid_parameter("a record is made of a JSON object"))
            }
            d => Ok(d.clone()),
        });
        let (qualifier, mut exprs, mut entries) = (ident(&alias.name).into(), Vec::new(), Vec::new());
        for column in &alias.columns {
            let (name, to) =
                (ident(&column.name), self.data_type(column.data_type.as_ref().ok_or_else(undefined)?)?);
            let mut member =
                |op| self.operator(op, object.clone(), Expr::constant(Datum::text(&name), Type::Text), None);
            let value = match to {
                // A member that is null gives NULL.
                Type::Json | Type::Jsonb => {
                    let there = Expr::new(Kind::IsNull(Box::new(member("->>")?)), Type::Bool).negated(true);
                    Expr::new(Kind::Case(vec![(there, member("->")?)], None), ty)
                }
                _ if to.element().is_some() => {
                    return Err(Error::unsupported("an array as a column of a JSON record"));
                }
                _ => member("->>")?,
            };
            let value = self.cast_to(value, to.base(), CastContext::Explicit)?;
            let col = self.new_col(&name, to);
            exprs.push((col, self.cast_to(value, to, CastContext::Assignment)?));
            entries.push(Entry::derived(Some(&qualifier), &name, col));
        }
        Ok((
            Rel::Project { input: Box::new(Rel::Function { calls: vec![call], cols: vec![row] }), exprs },
            entries,
        ))
    }
}
