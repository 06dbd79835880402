//! The clauses of SQL/JSON.

use super::{Argument, Expr, Ident, TypeName};
use crate::Span;

/// The name of the special call that stands for `value FORMAT JSON`. An encoding is its second argument.
pub const FORMAT_JSON: &str = "format json";

/// The functions of SQL/JSON. Their names are no keywords, so a call without clauses may mean a user's routine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JsonFunction {
    Object,
    Array,
    ObjectAggregate,
    ArrayAggregate,
    Parse,
    Scalar,
    Serialize,
    Exists,
    Value,
    Query,
}

impl JsonFunction {
    pub fn named(name: &str) -> Option<JsonFunction> {
        Some(match name.strip_prefix("json")? {
            "_object" => JsonFunction::Object,
            "_array" => JsonFunction::Array,
            "_objectagg" => JsonFunction::ObjectAggregate,
            "_arrayagg" => JsonFunction::ArrayAggregate,
            "" => JsonFunction::Parse,
            "_scalar" => JsonFunction::Scalar,
            "_serialize" => JsonFunction::Serialize,
            "_exists" => JsonFunction::Exists,
            "_value" => JsonFunction::Value,
            "_query" => JsonFunction::Query,
            _ => return None,
        })
    }

    /// Whether its arguments are keys and values in turn.
    pub fn takes_pairs(self) -> bool {
        matches!(self, JsonFunction::Object | JsonFunction::ObjectAggregate)
    }

    /// Whether its arguments are a document, a path, and the named values of PASSING.
    pub fn takes_path(self) -> bool {
        matches!(self, JsonFunction::Exists | JsonFunction::Value | JsonFunction::Query)
    }
}

/// What follows the arguments of such a function, or the path of a column of JSON_TABLE.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct JsonClauses {
    /// The only argument is a subquery, whose rows become the elements.
    pub is_of_query: bool,
    /// ABSENT ON NULL, or else NULL ON NULL.
    pub omits_nulls: Option<bool>,
    pub has_unique_keys: Option<bool>,
    pub returning: Option<JsonReturning>,
    pub wrapper: Option<JsonWrapper>,
    pub omits_quotes: Option<bool>,
    pub on_empty: Option<JsonBehavior>,
    pub on_error: Option<JsonBehavior>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct JsonReturning {
    pub ty: TypeName,
    /// FORMAT JSON, with its encoding.
    pub format: Option<Option<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JsonWrapper {
    Without,
    Conditional,
    Unconditional,
}

/// What stands before ON EMPTY or ON ERROR.
#[derive(Clone, PartialEq, Debug)]
pub enum JsonBehavior {
    Error,
    Null,
    True,
    False,
    Unknown,
    EmptyArray,
    EmptyObject,
    Default(Expr),
}

/// What IS JSON asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JsonKind {
    Value,
    Scalar,
    Array,
    Object,
}

#[derive(Clone, PartialEq, Debug)]
pub struct JsonTable {
    pub document: Expr,
    pub passing: Vec<Argument>,
    pub rows: JsonRows,
    pub on_error: Option<JsonBehavior>,
}

/// A path whose items become rows, and their columns.
#[derive(Clone, PartialEq, Debug)]
pub struct JsonRows {
    pub path: String,
    pub name: Option<Ident>,
    pub columns: Vec<JsonColumn>,
    pub span: Span,
}

#[derive(Clone, PartialEq, Debug)]
pub enum JsonColumn {
    Ordinality(Ident),
    /// Its type is [`JsonClauses::returning`].
    Value {
        name: Ident,
        exists: bool,
        path: Option<String>,
        clauses: Box<JsonClauses>,
    },
    Nested(JsonRows),
}
