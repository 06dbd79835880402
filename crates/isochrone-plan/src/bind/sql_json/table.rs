//! Binding of JSON_TABLE: a function gives the items of its paths, and a projection computes the columns of those.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_syntax::ast::{self, JsonBehavior, JsonColumn, JsonFunction, JsonRows};
use isochrone_syntax::compile::check_list;
use isochrone_types::function::sql_json::table;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::is_json;
use super::query::{JSONPATH, Search};
use crate::bind::from::{Item, rename};
use crate::bind::{Binder, Entry};
use crate::expr::{ColId, Expr};
use crate::rel::{Rel, SetCall};

/// A table, as far as it is bound.
struct Table<'t> {
    /// The arguments and the columns of [`table::function`].
    args: Vec<Expr>,
    cols: Vec<ColId>,
    /// Those of its columns and paths.
    names: BTreeSet<&'t str>,
    columns: Vec<(&'t str, Expr)>,
}

impl Binder<'_> {
    pub(in crate::bind) fn json_table(
        &mut self,
        item: &ast::FromItem,
        written: &ast::JsonTable,
    ) -> Result<Item, Error> {
        self.require_postgres_18("JSON_TABLE")?;
        let raises = match written.on_error {
            Some(JsonBehavior::Error) => true,
            None | Some(JsonBehavior::EmptyArray) => false,
            Some(_) => {
                return Err(Error::syntax("invalid ON ERROR behavior").with_detail(
                    "Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause.",
                ));
            }
        };
        let args = self.laterally(|b| {
            Ok(vec![
                b.json_document(&written.document)?,
                b.json_variables(&written.passing)?,
                Expr::bool(raises),
            ])
        })?;
        if args[1].is_volatile() {
            return Err(Error::unsupported("a volatile value in the PASSING of JSON_TABLE"));
        }
        let mut table = Table { args, cols: Vec::new(), names: BTreeSet::new(), columns: Vec::new() };
        self.laterally(|b| b.json_rows(&mut table, &written.rows, -1))?;
        let Table { args, cols, columns, .. } = table;
        let calls = vec![SetCall { function: Some(table::function(cols.len() / 2)), args }];
        let shown: Arc<str> = item.alias.as_deref().unwrap_or("json_table").into();
        let (mut entries, mut exprs) = (Vec::new(), Vec::new());
        for (name, value) in columns {
            let col = self.col_for(name, &value);
            entries.push(Entry::derived(Some(&shown), name, col));
            exprs.push((col, value));
        }
        rename(&mut entries, item)?;
        Ok((Rel::Project { input: Box::new(Rel::Function { calls, cols }), exprs }, entries))
    }

    fn json_path(&self, text: &str) -> Result<Expr, Error> {
        Ok(Expr::constant(parse_text(&JSONPATH, text, self.settings)?, JSONPATH))
    }

    fn claim_name<'t>(&self, table: &mut Table<'t>, name: &'t ast::Ident) -> Result<(), Error> {
        if table.names.insert(name) {
            return check_list(table.names.len());
        }
        let message = format!("duplicate JSON_TABLE column or path name: {}", name.value);
        Err(self.at(Error::new(SqlState::DUPLICATE_ALIAS, message), name.span))
    }

    /// As in PostgreSQL, the columns of a path come before those of its nested paths.
    fn json_rows<'t>(&mut self, table: &mut Table<'t>, rows: &'t JsonRows, parent: i32) -> Result<(), Error> {
        rows.name.iter().try_for_each(|name| self.claim_name(table, name))?;
        let path = self.json_path(&rows.path).map_err(|error| self.at(error, rows.span))?;
        let own = table.cols.len() as i32 / 2;
        let (item, number) = (self.new_col("item", Type::Jsonb), self.new_col("ordinality", Type::Int4));
        table.args.extend([Expr::constant(Datum::Int4(parent), Type::Int4), path]);
        table.cols.extend([item, number]);
        let mut is_numbered = false;
        for column in &rows.columns {
            let (name, value) = match column {
                JsonColumn::Nested(_) => continue,
                JsonColumn::Ordinality(name) if std::mem::replace(&mut is_numbered, true) => {
                    return Err(
                        self.at(Error::syntax("only one FOR ORDINALITY column is allowed"), name.span)
                    );
                }
                JsonColumn::Ordinality(name) => (name, Expr::col(number, Type::Int4)),
                JsonColumn::Value { name, exists, path, clauses } => {
                    let member = || format!("$.\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""));
                    let search = Search {
                        document: Expr::col(item, Type::Jsonb),
                        path: self.json_path(&path.clone().unwrap_or_else(member))?,
                        variables: table.args[1].clone(),
                        column: Some(name),
                    };
                    let function =
                        if *exists { JsonFunction::Exists } else { self.column_function(clauses)? };
                    (
                        name,
                        self.json_query(function, search, clauses)
                            .map_err(|error| self.at(error, name.span))?,
                    )
                }
            };
            self.claim_name(table, name)?;
            table.columns.push((name, value));
        }
        rows.columns.iter().try_for_each(|column| match column {
            JsonColumn::Nested(rows) => self.json_rows(table, rows, own),
            _ => Ok(()),
        })
    }

    /// A column takes more than scalars if its type or its clauses say so.
    fn column_function(&mut self, clauses: &ast::JsonClauses) -> Result<JsonFunction, Error> {
        let returning = clauses.returning.as_ref().ok_or_else(|| Error::internal("a column has no type"))?;
        let declared = self.json_returning(returning)?;
        let ty = self.plain(declared)?;
        let has_members = is_json(ty) || ty.is_row() || ty.element().is_some();
        let is_formatted =
            returning.format.is_some() || clauses.wrapper.is_some() || clauses.omits_quotes.is_some();
        Ok(if has_members || is_formatted { JsonFunction::Query } else { JsonFunction::Value })
    }
}
