//! Statements that differ only in their constants share one plan: that of their shape, the text with parameters in their place.
//!
//! Numbers and strings are taken in the outermost WHERE, SET and VALUES, outside of calls, lists, casts and
//! subqueries. Values that want another plan get one, as those of any parameters do (`variants`).
//!
//! Invariant
//!   SH1  A client cannot tell. Where the shape cannot be planned, might be planned worse, or a constant is not of its type,
//!        the statement's own text is planned, and gives the error.

use std::fmt::Write;
use std::sync::Arc;

use isochrone_syntax::lexer::{Kind, Lexer, Token};
use isochrone_types::strings::unicode;
use isochrone_types::{Category, Datum, Error, Settings, Type, text};

use crate::session::utility::Statement;
use crate::session::{Portal, Prepared, Session};

/// Longer statements seldom have the same shape twice.
const TEXT_BYTES_MAX: usize = 4 << 10;
/// No constant is taken behind one of these.
const LAST_WORDS: [&str; 13] = [
    "as",
    "except",
    "fetch",
    "group",
    "having",
    "intersect",
    "limit",
    "offset",
    "on",
    "order",
    "returning",
    "select",
    "window",
];

/// A statement, apart from its constants.
#[derive(Default)]
pub(crate) struct Shape {
    text: String,
    /// Those of numbers; a string gets its type from its place.
    types: Vec<Option<Type>>,
    values: Vec<Datum>,
}

#[inline]
fn is(token: Token, words: &[&str]) -> bool {
    words.iter().any(|word| token.is(word))
}

/// The value of a number or a string, if it is written plainly.
fn constant(text: &str) -> Option<Datum> {
    if let [b'\'', inside @ .., b'\''] = text.as_bytes() {
        let plain = !inside.contains(&b'\\') && !inside.contains(&b'\'');
        return plain.then(|| Datum::text(&text[1..=inside.len()]));
    }
    match text.parse::<i64>() {
        // Behind a minus this one is an int4.
        Ok(0x8000_0000) => None,
        Ok(n) => Some(i32::try_from(n).map_or(Datum::Int8(n), Datum::Int4)),
        Err(_) if text.contains('.') && text.bytes().all(|c| c.is_ascii_digit() || c == b'.') => {
            text.parse().ok().map(Datum::Numeric)
        }
        Err(_) => None,
    }
}

impl Shape {
    /// `None` if no constant can be taken.
    pub fn of(sql: &str) -> Option<Shape> {
        let mut tokens = Lexer::new(sql);
        let first = tokens.next().filter(|_| sql.len() <= TEXT_BYTES_MAX)?;
        let clauses = [("select", "where"), ("delete", "where"), ("update", "set"), ("insert", "values")];
        let (_, clause) = clauses.into_iter().find(|(verb, _)| is(first, &[verb]))?;
        let (mut shape, mut previous, mut copied) = (Shape::default(), first, 0);
        // `closed`: brackets around this place that keep their constants.
        let (mut begun, mut ended, mut closed) = (false, false, 0usize);
        for token in tokens {
            match token.text.as_bytes()[0] {
                _ if matches!(token.kind, Kind::Invalid(_)) => return None,
                b'$' => return None,
                b'(' if begun && closed == 0 && is(previous, &["(", ",", "where", "and", clause]) => {}
                b'(' | b'[' => closed += 1,
                b')' | b']' => closed = closed.saturating_sub(1),
                _ if closed > 0 || ended => {}
                _ if !begun => begun = is(token, &[clause]) && !is(previous, &[".", "as"]),
                b'\'' | b'0'..=b'9' => {
                    let place = token.span().range();
                    let is_operand = previous.text.ends_with(['=', '<', '>', '+', '-'])
                        || is(previous, &["between", "and"])
                        || clause == "values" && is(previous, &["(", ","]);
                    if is_operand
                        && let Some(value) = constant(token.text)
                        && let rest = &sql[place.end..]
                        && rest.bytes().next().is_none_or(|c| c.is_ascii_whitespace() || b",)+".contains(&c))
                        && !rest.trim_ascii_start().starts_with(':')
                    {
                        shape.types.push((token.kind == Kind::Number).then(|| value.natural_type()));
                        shape.values.push(value);
                        shape.text.reserve(sql.len() - copied + 8);
                        shape.text.push_str(&sql[copied..place.start]);
                        write!(shape.text, " ${}", shape.values.len()).ok()?;
                        copied = place.end;
                    }
                }
                // The planner looks for what the branches have in common.
                _ if is(token, &["or"]) => return None,
                _ => ended = is(token, &LAST_WORDS),
            }
            previous = token;
        }
        (copied > 0).then(|| Shape { text: shape.text + &sql[copied..], ..shape })
    }

    /// Its constants as the parameters of its plan.
    fn arguments(mut self, prepared: &Prepared, settings: &Settings) -> Option<Vec<Datum>> {
        let read_as = prepared.plan.as_ref()?.plan.literal_types.as_ref()?;
        for (n, value) in self.values.iter_mut().enumerate() {
            let Datum::Text(string) = value else { continue };
            let mut uses = read_as.iter().filter(|(of, _)| *of == n).map(|(_, ty)| *ty);
            let ty = uses.next().filter(|first| uses.all(|ty| ty == *first))?;
            // 'now' needs its transaction; other types may hold such words, or names.
            let plain = match ty.category() {
                Category::DateTime => {
                    !string.contains(|c: char| unicode::is_alphabetic(c) && !"TZ".contains(c))
                }
                _ => {
                    ty.is_string()
                        || ty.is_integer()
                        || matches!(
                            ty,
                            Type::Numeric(_) | Type::Bool | Type::Uuid | Type::Jsonb | Type::Enum(_)
                        )
                }
            };
            *value = plain.then(|| text::parse_text(&ty, string, settings).ok())??;
        }
        Some(self.values)
    }
}

/// The plan of a shape, if the node has it.
pub(crate) fn cached_shape(session: &Session, shape: &Shape) -> Option<Arc<Prepared>> {
    session.cached_plan(&shape.text, &shape.types)
}

/// The statement by the plan of its shape, with its tables locked. `None`: see SH1.
pub(crate) async fn bind_shape(session: &mut Session, shape: Shape) -> Result<Option<Portal>, Error> {
    let prepared = cached_shape(session, &shape).or_else(|| {
        let statement = session.parse_text(&shape.text).ok().filter(|s| matches!(s, Statement::Query(_)))?;
        session
            .prepare_statement(shape.text.as_str().into(), Some(statement.into()), shape.types.clone())
            .ok()
    });
    let Some(prepared) = prepared else { return Ok(None) };
    session.settings.share_names(&session.txn);
    let Some(params) = shape.arguments(&prepared, session.settings.eval()) else { return Ok(None) };
    let cancel = session.ctx.cancel.clone();
    match cancel.guard(session.lock_plan(&prepared, &params)).await {
        // DDL came in between: the constants may have other types now.
        _ if prepared.plan.as_ref().is_none_or(|p| p.stamp != session.txn.stamp()) && !cancel.is_asked() => {
            Ok(None)
        }
        Err(e) if !e.is_retryable() => Err(e),
        Err(_) => Ok(None),
        Ok(planned) if planned.wants_constants => Ok(None),
        Ok(_) => Ok(Some(Portal::new(prepared, params.into()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_constants_are_taken() {
        for (sql, shape) in [
            (
                "SELECT a+1 FROM t WHERE (a=5 AND b>='é') AND c IN (1) ORDER BY a+1",
                "SELECT a+1 FROM t WHERE (a= $1 AND b>= $2) AND c IN (1) ORDER BY a+1",
            ),
            ("update t set a=a+-1.50, b=f(1+2) where c=1e3", "update t set a=a+- $1, b=f(1+2) where c=1e3"),
            (
                "insert into t(a) values(1),('x') on conflict (a) where a>0 do nothing",
                "insert into t(a) values( $1),( $2) on conflict (a) where a>0 do nothing",
            ),
            ("select from t where a=1 or b=2", ""),
            ("select from t where a=1 and b=$1", ""),
            ("select from t where a='1'::int and b like 'x' and c=e'x' and d='open''", ""),
        ] {
            assert_eq!(Shape::of(sql).unwrap_or_default().text, shape);
        }
    }
}
