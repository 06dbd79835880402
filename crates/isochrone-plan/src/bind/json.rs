//! `json_to_record`, `json_populate_record`, and their forms for sets and `jsonb`. The fields of the result are those of the
//! first argument, or those that the alias in FROM defines.

use isochrone_syntax::compile::check_list;
use isochrone_types::json::populate;
use isochrone_types::record::Fields;
use isochrone_types::{Datum, Error, SqlState, Type};
use sqlparser::ast;

use super::from::{Item, rename};
use super::rows::computed;
use super::{Binder, Entry, ident};
use crate::expr::Expr;
use crate::rel::{Rel, SetCall};

#[derive(Clone, Copy)]
pub(super) struct RecordFunction {
    document: Type,
    /// It takes a row whose fields stand in for missing members.
    has_base: bool,
    /// The document is an array of rows.
    many: bool,
}

pub(super) fn record_function(name: &str) -> Option<RecordFunction> {
    match name.strip_prefix("json")?.split('_').collect::<Vec<_>>()[..] {
        [binary @ ("" | "b"), verb @ ("to" | "populate"), result @ ("record" | "recordset")] => {
            Some(RecordFunction {
                document: if binary.is_empty() { Type::Json } else { Type::Jsonb },
                has_base: verb == "populate",
                many: result == "recordset",
            })
        }
        _ => None,
    }
}

impl Binder<'_> {
    /// The base row and the document.
    fn record_arguments(&mut self, f: RecordFunction, args: &[&ast::Expr]) -> Result<(Expr, Expr), Error> {
        let (base, document) = match (args, f.has_base) {
            ([document], false) => (Expr::constant(Datum::Null, Type::Record), self.expr(document)?),
            ([base, document], true) => (self.expr(base)?, self.expr(document)?),
            _ => {
                return Err(Error::new(
                    SqlState::UNDEFINED_FUNCTION,
                    "no function makes a record of these arguments",
                ));
            }
        };
        if !base.ty.is_row() {
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, "the first argument must be a row type"));
        }
        Ok((base, self.coerce(document, f.document)?))
    }

    fn populated(&mut self, mut base: Expr, object: Expr, fields: Fields) -> Result<Expr, Error> {
        let (ty, declared) = (base.ty, self.declared(&base));
        // Only the result must be a value of the domain.
        if let Some((value, _)) = super::domains::conversion(&base) {
            base = value.clone();
        }
        let row = computed("populate_record", vec![base, object], ty, move |a, c| match (&a[0], &a[1]) {
            (Datum::Record(r), _)
                if r.fields(c.settings)?.iter().map(|f| f.1).ne(fields.iter().map(|f| f.1)) =>
            {
                Err(Error::new(
                    SqlState::DATATYPE_MISMATCH,
                    "function return row and query-specified return row do not match",
                ))
            }
            (base, Datum::Json(s) | Datum::Jsonb(s)) => populate::row(s, ty, &fields, base, c.settings),
            (base, _) => Ok(base.clone()),
        });
        self.coerce(row, declared)
    }

    /// A call in an expression.
    pub(super) fn json_record(&mut self, f: RecordFunction, args: &[&ast::Expr]) -> Result<Expr, Error> {
        let (base, mut object) = self.record_arguments(f, args)?;
        let fields = self.fields(&base).ok_or_else(|| {
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, "could not determine row type for the result")
        })?;
        if f.many {
            object = self.set_function_value(&format!("{}_array_elements", f.document), vec![object])?;
        }
        self.populated(base, object, fields)
    }

    /// A call in FROM.
    pub(super) fn json_records(
        &mut self,
        name: &str,
        f: RecordFunction,
        args: &[&ast::Expr],
        ordinality: bool,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Item, Error> {
        let (base, document) = self.laterally(|b| b.record_arguments(f, args))?;
        let defined =
            alias.iter().flat_map(|a| &a.columns).filter_map(|c| Some((&c.name, c.data_type.as_ref()?)));
        let defined: Fields = defined
            .map(|(name, ty)| Ok((ident(name).into(), self.declared_type(ty)?)))
            .collect::<Result<_, Error>>()?;
        check_list(defined.len())?;
        let fields = match (base.ty, defined.is_empty()) {
            (Type::Record, false) => defined,
            (Type::Composite(_), true) => self.settings.catalog.fields(base.ty)?,
            _ => {
                return Err(Error::syntax(
                    "a column definition list is required for functions returning \"record\", and only for those",
                ));
            }
        };
        let call = match f.many {
            true => self.set_call(&format!("{}_array_elements", f.document), vec![document])?,
            false => SetCall { function: None, args: vec![document] },
        };
        let (row, mut cols) = (self.new_col(name, base.ty), vec![self.new_col("value", f.document)]);
        self.row_fields.insert(row, fields.clone());
        let mut exprs = vec![(row, self.populated(base, self.col_expr(cols[0]), fields)?)];
        if ordinality {
            cols.push(self.new_col("ordinality", Type::Int8));
            exprs.push((self.new_col("ordinality", Type::Int8), self.col_expr(cols[1])));
        }
        let qualifier = alias.map_or(name.into(), |a| ident(&a.name).into());
        let entries = exprs
            .iter()
            .map(|(col, _)| Entry::derived(Some(&qualifier), &self.cols[*col as usize].name, *col))
            .collect();
        let input = Box::new(Rel::Function { calls: vec![call], cols });
        let (rel, mut entries) = self.spread_rows((Rel::Project { input, exprs }, entries))?;
        rename(&mut entries, alias)?;
        Ok((rel, entries))
    }
}
