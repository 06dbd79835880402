//! SQL/JSON as SQL.

use std::fmt::{self, Display, Formatter, from_fn};

use super::{clause, commas, either, when};
use crate::ast::{
    Argument, Call, ExprKind, JsonBehavior, JsonClauses, JsonColumn, JsonFunction, JsonReturning, JsonRows,
    JsonTable,
};
use crate::quote_literal;
use crate::spellings::{JSON_BEHAVIORS, JSON_WRAPPERS, spelling};

/// A call that has these clauses, up to its closing bracket.
pub(super) fn call(f: &mut Formatter, call: &Call, clauses: &JsonClauses) -> fmt::Result {
    write!(f, "{}(", call.name.name.to_ascii_uppercase())?;
    match (JsonFunction::named(&call.name.name), &call.args[..]) {
        (Some(function), args) if function.takes_pairs() => {
            let pairs = args.as_chunks().0.iter();
            commas(pairs.map(|[key, value]| from_fn(move |f| write!(f, "{key} : {value}")))).fmt(f)?
        }
        (Some(function), [document, path, values @ ..]) if function.takes_path() => {
            write!(f, "{document}, {path}{}", passing(values))?
        }
        (_, [only]) if clauses.is_of_query => match &only.value.kind {
            ExprKind::Subquery(query) => query.fmt(f)?,
            ExprKind::Call(format) if let ExprKind::Subquery(query) = &format.args[0].value.kind => {
                write!(f, "{query}{}", self::format(format.args.get(1).and_then(|a| a.value.as_string())))?
            }
            _ => only.fmt(f)?,
        },
        (_, args) => commas(args).fmt(f)?,
    }
    clause(" ORDER BY ", &call.order_by).fmt(f)?;
    f.write_str(either(clauses.omits_nulls, " ABSENT ON NULL", " NULL ON NULL"))?;
    f.write_str(either(clauses.has_unique_keys, " WITH UNIQUE KEYS", " WITHOUT UNIQUE KEYS"))?;
    let words = if call.args.is_empty() { "RETURNING " } else { " RETURNING " };
    write!(f, "{}{})", clause(words, &clauses.returning), outcomes(clauses))
}

pub(super) fn format(encoding: Option<&str>) -> impl Display {
    from_fn(move |f| write!(f, " FORMAT JSON{}", clause(" ENCODING ", encoding)))
}

fn passing(values: &[Argument]) -> impl Display {
    let each = values.iter().map(|a| from_fn(move |f| write!(f, "{} AS {}", a.value, commas(&a.name))));
    clause(" PASSING ", each)
}

/// The clauses that say what becomes of the items that a path finds.
fn outcomes(clauses: &JsonClauses) -> impl Display {
    from_fn(move |f| {
        clause(" ", clauses.wrapper.map(|wrapper| spelling(&JSON_WRAPPERS, wrapper))).fmt(f)?;
        f.write_str(either(clauses.omits_quotes, " OMIT QUOTES", " KEEP QUOTES"))?;
        clauses.on_empty.iter().try_for_each(|behavior| write!(f, " {behavior} ON EMPTY"))?;
        clauses.on_error.iter().try_for_each(|behavior| write!(f, " {behavior} ON ERROR"))
    })
}

impl Display for JsonReturning {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        self.ty.fmt(f)?;
        self.format.iter().try_for_each(|encoding| format(encoding.as_deref()).fmt(f))
    }
}

impl Display for JsonBehavior {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            JsonBehavior::Default(value) => write!(f, "DEFAULT {value}"),
            word => f.write_str(JSON_BEHAVIORS.iter().find(|each| each.1 == *word).map_or("", |each| each.0)),
        }
    }
}

impl Display for JsonTable {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let JsonRows { path, name, columns, .. } = &self.rows;
        write!(f, "JSON_TABLE({}, {}{}", self.document, quote_literal(path), clause(" AS ", name))?;
        write!(f, "{} COLUMNS ({})", passing(&self.passing), commas(columns))?;
        self.on_error.iter().try_for_each(|behavior| write!(f, " {behavior} ON ERROR"))?;
        f.write_str(")")
    }
}

impl Display for JsonColumn {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            JsonColumn::Ordinality(name) => write!(f, "{name} FOR ORDINALITY"),
            JsonColumn::Value { name, exists, path, clauses } => {
                write!(f, "{name} {}{}", commas(&clauses.returning), when(*exists, " EXISTS"))?;
                write!(f, "{}{}", clause(" PATH ", path.as_deref().map(quote_literal)), outcomes(clauses))
            }
            JsonColumn::Nested(JsonRows { path, name, columns, .. }) => {
                write!(f, "NESTED PATH {}{}", quote_literal(path), clause(" AS ", name))?;
                write!(f, " COLUMNS ({})", commas(columns))
            }
        }
    }
}
