//! Expressions.

use isochrone_types::{Datum, Error, Type};

use super::{Ident, JsonClauses, JsonKind, Meaning, ObjectName, Query, TypeName};
use crate::Span;

#[derive(Clone, PartialEq, Debug)]
pub struct Expr {
    pub kind: ExprKind,
    pub span: Span,
}

impl Expr {
    /// Its value, if it is a string constant.
    pub fn as_string(&self) -> Option<&str> {
        if let ExprKind::Literal(Literal::String(value)) = &self.kind { Some(value) } else { None }
    }

    /// Its name, if it is a single identifier.
    pub fn as_ident(&self) -> Option<&Ident> {
        match &self.kind {
            ExprKind::Column(parts) if parts.len() == 1 => parts.first(),
            _ => None,
        }
    }
}

impl From<ExprKind> for Expr {
    fn from(kind: ExprKind) -> Expr {
        Expr { kind, span: Span::default() }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum ExprKind {
    Literal(Literal),
    /// `$1`.
    Parameter(u32),
    /// `a`, `t.a` or `s.t.a`: a column, a whole row or a variable.
    Column(Vec<Ident>),
    /// `*` in a select list, or `t.*` with its qualifiers.
    Star(Vec<Ident>),
    /// DEFAULT in place of a value.
    Default,
    /// `CURRENT OF cursor`, which is the whole condition of an UPDATE or a DELETE.
    CurrentOf(Ident),
    /// `(a).b[1]`.
    Indirection(Box<Expr>, Vec<Step>),
    Prefix(Box<Operator>, Box<Expr>),
    Binary(Box<Expr>, Box<Operator>, Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    Not(Box<Expr>),
    Is {
        expr: Box<Expr>,
        negated: bool,
        test: IsTest,
    },
    /// `IS DISTINCT FROM`.
    Distinct {
        left: Box<Expr>,
        negated: bool,
        right: Box<Expr>,
    },
    Between {
        expr: Box<Expr>,
        negated: bool,
        symmetric: bool,
        low: Box<Expr>,
        high: Box<Expr>,
    },
    Like {
        expr: Box<Expr>,
        negated: bool,
        kind: LikeKind,
        pattern: Box<Expr>,
        escape: Option<Box<Expr>>,
    },
    InList {
        expr: Box<Expr>,
        negated: bool,
        list: Vec<Expr>,
    },
    InQuery {
        expr: Box<Expr>,
        negated: bool,
        query: Box<Query>,
    },
    /// ANY or ALL. The right side is an [`ExprKind::Subquery`] or an array. LIKE is its operator, `~~`.
    Quantified {
        left: Box<Expr>,
        op: Box<Operator>,
        all: bool,
        right: Box<Expr>,
    },
    /// `a::t`, `CAST(a AS t)` or `t 'a'`.
    Cast(Box<Expr>, Box<TypeName>),
    Collate(Box<Expr>, Box<ObjectName>),
    Call(Box<Call>),
    Case {
        operand: Option<Box<Expr>>,
        whens: Vec<(Expr, Expr)>,
        otherwise: Option<Box<Expr>>,
    },
    Subquery(Box<Query>),
    Exists(Box<Query>),
    /// `ARRAY(query)`.
    ArrayQuery(Box<Query>),
    /// `ARRAY[a, b]`, and the lists in square brackets inside it.
    Array(Vec<Expr>),
    /// `(a, b)`, or explicitly `ROW(a, b)`. GROUP BY tells the two apart.
    Row {
        items: Vec<Expr>,
        explicit: bool,
    },
    Unsupported(Box<Unsupported>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Literal {
    Null,
    Boolean(bool),
    /// In decimal digits, without underscores. A minus in front is part of it, since it decides the type.
    Number(String),
    String(String),
    /// The digits after `b` or `x`, with that letter.
    BitString(String),
    /// A string of a stored definition or a prepared statement that has been read already.
    Typed(Box<TypedLiteral>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct TypedLiteral {
    pub text: String,
    pub ty: Type,
    pub value: Datum,
}

/// A part of PostgreSQL's grammar whose feature is not built.
#[derive(Clone, PartialEq, Debug)]
pub struct Unsupported {
    /// The feature's name in the error.
    pub feature: String,
    /// What was written.
    pub text: String,
}

impl Unsupported {
    /// 0A000.
    pub fn error(&self) -> Error {
        Error::unsupported(&self.feature)
    }
}

/// An operator. `!=` is `<>`, and `==` is `=`.
#[derive(Clone, PartialEq, Debug)]
pub struct Operator {
    /// From `OPERATOR(schema.+)`.
    pub schema: Option<String>,
    pub symbol: String,
    pub meaning: Meaning,
    pub span: Span,
}

impl Operator {
    pub fn new(symbol: &str) -> Operator {
        Operator { schema: None, symbol: symbol.to_owned(), meaning: Meaning::Unknown, span: Span::default() }
    }

    /// How tightly it binds between two operands.
    pub fn precedence(&self) -> Precedence {
        if self.schema.is_some() { Precedence::Other } else { Precedence::of(&self.symbol) }
    }

    /// How tightly it binds in front of an operand.
    pub fn prefix_precedence(&self) -> Precedence {
        if self.precedence() == Precedence::Sum { Precedence::Sign } else { Precedence::Other }
    }
}

/// How tightly operators bind, from loose to tight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Precedence {
    Lowest,
    Or,
    And,
    Not,
    Is,
    Comparison,
    /// BETWEEN, IN, LIKE, ILIKE and SIMILAR TO.
    Pattern,
    /// Every operator that no other level names.
    Other,
    Sum,
    Product,
    Power,
    TimeZone,
    Collate,
    Sign,
    Cast,
    Operand,
}

impl Precedence {
    /// That of an operator between two operands.
    pub fn of(symbol: &str) -> Precedence {
        match symbol {
            "=" | "<" | ">" | "<=" | ">=" | "<>" | "!=" | "==" => Precedence::Comparison,
            "+" | "-" => Precedence::Sum,
            "*" | "/" | "%" => Precedence::Product,
            "^" => Precedence::Power,
            _ => Precedence::Other,
        }
    }
}

/// One step into a row or an array.
#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    Field(Ident),
    AllFields,
    Index(Expr),
    Slice(Option<Expr>, Option<Expr>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IsTest {
    Null,
    True,
    False,
    Unknown,
    Document,
    Json { kind: JsonKind, has_unique_keys: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LikeKind {
    Like,
    ILike,
    Similar,
}

/// A call of a function, an aggregate or a procedure.
#[derive(Clone, PartialEq, Debug)]
pub struct Call {
    pub name: ObjectName,
    pub args: Vec<Argument>,
    /// It is written in a syntax of its own, and so always means what is built in. Name and arguments are
    /// those of the function behind that syntax:
    ///
    /// | Written | Name and arguments |
    /// |---|---|
    /// | `COALESCE`, `NULLIF`, `GREATEST`, `LEAST`, `GROUPING` | the same |
    /// | `CURRENT_USER`, `LOCALTIME(3)` and the like | the same |
    /// | `EXTRACT(day FROM a)` | `extract('day', a)` |
    /// | `POSITION(a IN b)` | `position(b, a)` |
    /// | `SUBSTRING(a FROM b FOR c)`, `OVERLAY(a PLACING b FROM c)` | `substring(a, b, c)`, `overlay(a, b, c)` |
    /// | `TRIM(LEADING a FROM b)` | `ltrim(b, a)`; likewise `rtrim` and `btrim` |
    /// | `a AT TIME ZONE b`, `a AT LOCAL` | `timezone(b, a)`, `timezone(a)` |
    /// | `NORMALIZE(a, NFC)`, `a IS NFC NORMALIZED` | `normalize(a, 'NFC')`, `is_normalized(a, 'NFC')` |
    /// | `(a, b) OVERLAPS (c, d)` | `overlaps(a, b, c, d)` |
    /// | `COLLATION FOR (a)` | `pg_collation_for(a)` |
    /// | SQL/JSON with any of its clauses | see [`super::JsonFunction`] and [`super::FORMAT_JSON`] |
    pub special: bool,
    /// The clauses of such a call of SQL/JSON.
    pub json: Option<Box<JsonClauses>>,
    /// `count(*)`, which has no arguments.
    pub star: bool,
    pub distinct: bool,
    /// The last argument follows VARIADIC.
    pub variadic: bool,
    pub order_by: Vec<SortKey>,
    pub within_group: Vec<SortKey>,
    pub filter: Option<Box<Expr>>,
    pub over: Option<Over>,
}

impl Call {
    /// A plain call with arguments by position.
    pub fn new(name: ObjectName, args: Vec<Expr>) -> Call {
        Call {
            name,
            args: args.into_iter().map(|value| Argument { name: None, value }).collect(),
            special: false,
            json: None,
            star: false,
            distinct: false,
            variadic: false,
            order_by: Vec::new(),
            within_group: Vec::new(),
            filter: None,
            over: None,
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Argument {
    pub name: Option<Ident>,
    pub value: Expr,
}

#[derive(Clone, PartialEq, Debug)]
pub struct SortKey {
    pub expr: Expr,
    pub direction: Direction,
    pub nulls_first: Option<bool>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Direction {
    Ascending,
    Descending,
    Using(Box<Operator>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Over {
    Named(Ident),
    Window(Box<Window>),
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Window {
    /// The named window that this one extends.
    pub base: Option<Ident>,
    pub partition_by: Vec<Expr>,
    pub order_by: Vec<SortKey>,
    pub frame: Option<Frame>,
    pub span: Span,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Frame {
    pub units: FrameUnits,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: Exclusion,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameUnits {
    Rows,
    Range,
    Groups,
}

/// An end of a frame. One without an offset is UNBOUNDED.
#[derive(Clone, PartialEq, Debug)]
pub enum FrameBound {
    Preceding(Option<Expr>),
    CurrentRow,
    Following(Option<Expr>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Exclusion {
    #[default]
    NoOthers,
    CurrentRow,
    Group,
    Ties,
}
