//! SQL/JSON. None of its words is reserved: a call is read as a plain one until one of its clauses appears.

use super::calls::special;
use super::depth::LEVEL_BYTES;
use super::{Parser, Result};
use crate::ast::{
    Argument, Call, Expr, ExprKind, FORMAT_JSON, IsTest, JsonBehavior, JsonClauses, JsonColumn, JsonFunction,
    JsonKind, JsonReturning, JsonRows, JsonTable, Literal,
};
use crate::spellings::{JSON_BEHAVIORS, JSON_KINDS, JSON_WRAPPERS};
use isochrone_types::{Error, SqlState};

fn positional(value: Expr) -> Argument {
    Argument { name: None, value }
}

impl Parser<'_> {
    /// The inside of the brackets of a call that has the name of such a function. False, with nothing taken, if
    /// it begins as only a plain call can.
    pub(super) fn json_arguments(&mut self, function: JsonFunction, call: &mut Call) -> Result<bool> {
        if matches!(self.key(), ")" | "*" | "distinct" | "all" | "variadic") || self.is_named_argument() {
            return Ok(false);
        }
        let (mut clauses, mut is_special) = (JsonClauses::default(), false);
        if function == JsonFunction::Array && self.is_json_query() {
            let start = self.index();
            let query = Expr { kind: ExprKind::Subquery(self.query()?), span: self.span_from(start) };
            call.args.push(positional(self.formatted(query)?));
            clauses.is_of_query = true;
        } else if self.key() != "returning" {
            loop {
                call.variadic = !is_special && self.eat("variadic");
                if !is_special && (call.variadic || self.is_named_argument()) {
                    call.args.push(self.argument()?);
                } else {
                    is_special |= self.json_argument(function, is_special, &mut call.args)?;
                }
                if call.variadic || !self.eat(",") {
                    break;
                }
            }
            call.order_by = self.list_after("order by", Self::sort_key)?;
        }
        let is_plain_shape = !call.variadic && call.args.iter().all(|argument| argument.name.is_none());
        let (count, start) = (call.args.len(), self.index());
        if function.takes_path() {
            call.args.extend(self.passing()?);
        }
        self.json_clauses(function, &mut clauses)?;
        if !is_special && !clauses.is_of_query && self.index() == start {
            return Ok(true);
        }
        let fits = match function {
            JsonFunction::Object => is_special && count % 2 == 0 || count == 0,
            JsonFunction::ObjectAggregate => is_special && count == 2,
            JsonFunction::Array => true,
            JsonFunction::Exists | JsonFunction::Value | JsonFunction::Query => count == 2,
            _ => count == 1,
        };
        if !fits || !is_plain_shape || !call.order_by.is_empty() && function != JsonFunction::ArrayAggregate {
            self.seek(start);
            return Err(self.unexpected());
        }
        (call.special, call.json) = (true, Some(Box::new(clauses)));
        Ok(true)
    }

    fn is_named_argument(&self) -> bool {
        matches!(self.key_at(1), "=>" | ":=")
    }

    /// Whether a query without brackets of its own comes next.
    fn is_json_query(&self) -> bool {
        match self.key() {
            "select" | "with" | "table" => true,
            "values" => self.key_at(1) == "(",
            "(" => matches!(self.key_at(self.after_brackets(0)), "union" | "intersect" | "except"),
            _ => false,
        }
    }

    /// One value, or a key with its value. True if only SQL/JSON has that form.
    fn json_argument(
        &mut self,
        function: JsonFunction,
        is_special: bool,
        args: &mut Vec<Argument>,
    ) -> Result<bool> {
        let mut value = self.expr()?;
        let may_be_pair = function.takes_pairs() && (is_special || args.is_empty());
        let is_pair = may_be_pair && self.eat_any(&[":", "value"]).is_some();
        if is_pair {
            args.push(positional(std::mem::replace(&mut value, self.expr()?)));
        } else if function.takes_pairs() && (is_special || self.is("format json")) {
            return Err(self.unexpected());
        }
        let takes_format = function != JsonFunction::Scalar && (!function.takes_path() || args.is_empty());
        let is_formatted = takes_format && self.is("format json");
        args.push(positional(if is_formatted { self.formatted(value)? } else { value }));
        Ok(is_pair || is_formatted)
    }

    /// FORMAT JSON with its encoding, if it comes next.
    fn json_format(&mut self) -> Result<Option<Option<String>>> {
        self.after("format json", |p| {
            p.after("encoding", |p| {
                let name = p.ident()?;
                if matches!(&*name.to_ascii_lowercase(), "utf8" | "utf16" | "utf32") {
                    return Ok(name.to_ascii_uppercase());
                }
                let error = Error::invalid_parameter(format!("unrecognized JSON encoding: {}", name.value));
                Err(p.locate(error, name.span))
            })
        })
    }

    fn formatted(&mut self, value: Expr) -> Result<Expr> {
        let span = value.span;
        let Some(encoding) = self.json_format()? else { return Ok(value) };
        let encoding = encoding.map(|name| ExprKind::Literal(Literal::String(name)).into());
        let kind = special(FORMAT_JSON, Default::default(), [value].into_iter().chain(encoding).collect());
        Ok(Expr { kind, span })
    }

    fn json_value(&mut self) -> Result<Expr> {
        let value = self.expr()?;
        self.formatted(value)
    }

    fn passing(&mut self) -> Result<Vec<Argument>> {
        self.list_after("passing", |p| {
            let value = p.json_value()?;
            p.expect("as")?;
            Ok(Argument { name: Some(p.label()?), value })
        })
    }

    fn unique_keys(&mut self) -> Option<bool> {
        self.choose(&[("with unique", true), ("without unique", false)]).inspect(|_| _ = self.eat("keys"))
    }

    fn json_returning(&mut self) -> Result<JsonReturning> {
        Ok(JsonReturning { ty: self.type_name()?, format: self.json_format()? })
    }

    fn json_clauses(&mut self, function: JsonFunction, clauses: &mut JsonClauses) -> Result<()> {
        use JsonFunction::{Array, ArrayAggregate, Exists, Parse, Query, Scalar};
        if (function.takes_pairs() || matches!(function, Array | ArrayAggregate)) && !clauses.is_of_query {
            clauses.omits_nulls = self.choose(&[("absent on null", true), ("null on null", false)]);
        }
        if function.takes_pairs() || function == Parse {
            clauses.has_unique_keys = self.unique_keys();
        }
        if !matches!(function, Parse | Scalar | Exists) {
            clauses.returning = self.after("returning", Self::json_returning)?;
        }
        if function == Query {
            self.wrapper_and_quotes(clauses);
        }
        if function.takes_path() { self.behaviors(function != Exists, clauses) } else { Ok(()) }
    }

    fn wrapper_and_quotes(&mut self, clauses: &mut JsonClauses) {
        clauses.wrapper = self.choose(&JSON_WRAPPERS);
        clauses.omits_quotes = self.choose(&[("keep quotes", false), ("omit quotes", true)]);
        let _ = clauses.omits_quotes.is_some() && self.eat("on scalar string");
    }

    fn behavior(&mut self) -> Result<Option<JsonBehavior>> {
        let default = self.after("default", Self::expr)?;
        Ok(default.map(JsonBehavior::Default).or_else(|| self.choose(&JSON_BEHAVIORS)))
    }

    fn behaviors(&mut self, takes_on_empty: bool, clauses: &mut JsonClauses) -> Result<()> {
        let mut behavior = self.behavior()?;
        if behavior.is_some() && takes_on_empty && self.eat("on empty") {
            clauses.on_empty = std::mem::replace(&mut behavior, self.behavior()?);
        }
        clauses.on_error = behavior;
        if clauses.on_error.is_some() { self.expect("on error") } else { Ok(()) }
    }

    /// What follows IS or IS NOT, if that is JSON.
    pub(super) fn json_test(&mut self) -> Option<IsTest> {
        self.eat("json").then(|| IsTest::Json {
            kind: self.choose(&JSON_KINDS).unwrap_or(JsonKind::Value),
            has_unique_keys: self.unique_keys() == Some(true),
        })
    }

    /// Whether JSON_TABLE comes next, and not a user's function of that name.
    pub(super) fn is_json_table(&self) -> bool {
        self.is("json_table (") && !self.is_called_without(&["columns ("]) && self.key_at(2) != "columns"
    }

    pub(super) fn json_table(&mut self) -> Result<Box<JsonTable>> {
        self.advance();
        self.bracketed(|p| {
            let document = p.json_value()?;
            let path = p.expr_after(",")?;
            let Some(text) = path.as_string() else {
                let message = "only string constants are supported in JSON_TABLE path specification";
                return Err(p.locate(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message), path.span));
            };
            let (name, passing) = (p.after("as", Self::ident)?, p.passing()?);
            let rows = JsonRows { path: text.to_owned(), name, columns: p.json_columns()?, span: path.span };
            let mut clauses = JsonClauses::default();
            p.behaviors(false, &mut clauses)?;
            Ok(Box::new(JsonTable { document, passing, rows, on_error: clauses.on_error }))
        })
    }

    fn json_columns(&mut self) -> Result<Vec<JsonColumn>> {
        self.expect("columns")?;
        self.nested(LEVEL_BYTES, |p| p.bracketed(|p| p.short_list(Self::json_column)))
    }

    fn json_column(&mut self) -> Result<JsonColumn> {
        crate::compile::build(4);
        let is_nested = self.is("nested")
            && (self.is_at(1, "path") || self.peek_at(1).kind == crate::lexer::Kind::String);
        if is_nested {
            self.advance();
            self.eat("path");
            let span = self.peek().span();
            let (path, name) = (self.string()?, self.after("as", Self::ident)?);
            return Ok(JsonColumn::Nested(JsonRows { path, name, columns: self.json_columns()?, span }));
        }
        let name = self.ident()?;
        if self.eat("for ordinality") {
            return Ok(JsonColumn::Ordinality(name));
        }
        let returning = self.json_returning()?;
        let exists = returning.format.is_none() && self.eat("exists");
        let path = self.after("path", Self::string)?;
        let mut clauses = Box::new(JsonClauses { returning: Some(returning), ..JsonClauses::default() });
        if !exists {
            self.wrapper_and_quotes(&mut clauses);
        }
        self.behaviors(!exists, &mut clauses)?;
        Ok(JsonColumn::Value { name, exists, path, clauses })
    }
}
