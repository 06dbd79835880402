//! Errors as PL/pgSQL names, raises, catches and reads them.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use isochrone_syntax::lexer::{Kind, Lexer, unquote};
use isochrone_syntax::parser::Parser;
use isochrone_types::{Error, SqlState};

use super::frame::Frame;
use super::program::Raise;

/// Codes that users have made up live as long as the process. One more than this is 54000.
const CODES_MAX: usize = 1 << 16;
/// A message, and each of its fields, is cut at so many bytes.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The fields of an error, by their names in USING and in GET STACKED DIAGNOSTICS.
pub(super) const FIELDS: [(&str, &str); 9] = [
    ("errcode", "returned_sqlstate"),
    ("message", "message_text"),
    ("detail", "pg_exception_detail"),
    ("hint", "pg_exception_hint"),
    ("column", "column_name"),
    ("constraint", "constraint_name"),
    ("datatype", "pg_datatype_name"),
    ("table", "table_name"),
    ("schema", "schema_name"),
];

fn optional<'e>(e: &'e mut Error, field: &str) -> &'e mut Option<String> {
    match field {
        "detail" => &mut e.detail,
        "hint" => &mut e.hint,
        "column" => &mut e.column,
        "constraint" => &mut e.constraint,
        "datatype" => &mut e.datatype,
        "table" => &mut e.table,
        "schema" => &mut e.schema,
        _ => &mut e.context,
    }
}

/// An item of GET STACKED DIAGNOSTICS.
pub(super) fn item(e: &mut Error, item: &str) -> String {
    match FIELDS.iter().find(|f| f.1 == item).map_or("", |f| f.0) {
        "errcode" => e.sqlstate.to_string(),
        "message" => e.message.clone(),
        field => optional(e, field).clone().unwrap_or_default(),
    }
}

fn is_code(text: &str) -> bool {
    text.len() == 5 && text.bytes().all(|c| c.is_ascii_digit() || c.is_ascii_uppercase())
}

/// From its five characters, or its name.
fn code(text: &str) -> Result<SqlState, Error> {
    static MADE_UP: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if let Some(known) = SqlState::from_code(text).or_else(|| SqlState::all_named(text).next()) {
        return Ok(known);
    }
    if !is_code(text) {
        return Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("unrecognized exception condition \"{text}\""),
        ));
    }
    let mut codes = MADE_UP.lock().unwrap_or_else(PoisonError::into_inner);
    if !codes.contains(text) && codes.len() < CODES_MAX {
        codes.insert(text.to_owned().leak());
    }
    codes
        .get(text)
        .map(|code| SqlState(code))
        .ok_or_else(|| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many user-defined SQLSTATE codes"))
}

/// `name` or `SQLSTATE 'code'`.
pub(super) fn condition(t: &mut Parser) -> Result<SqlState, Error> {
    match t.eat("sqlstate") {
        true => code(
            &t.string().ok().filter(|s| is_code(s)).ok_or_else(|| Error::syntax("invalid SQLSTATE code"))?,
        ),
        false => code(&t.label()?),
    }
}

/// The same for a handler, which takes all codes that have the name.
pub(super) fn handled(t: &mut Parser) -> Result<Vec<SqlState>, Error> {
    let is_code = t.is("sqlstate");
    let first = condition(t)?;
    Ok(first.condition().filter(|_| !is_code).map_or(vec![first], |name| SqlState::all_named(name).collect()))
}

/// Does a handler for the condition (`None`: OTHERS) take the error?
pub(super) fn matches(condition: Option<SqlState>, e: &Error) -> bool {
    match condition {
        None => ![SqlState::QUERY_CANCELED, SqlState::ASSERT_FAILURE].contains(&e.sqlstate),
        Some(SqlState(code)) => e.sqlstate.code().starts_with(code.strip_suffix("000").unwrap_or(code)),
    }
}

/// Adds a line to the context. The position was one in a text that the client has not sent.
pub(super) fn within(mut e: Error, place: &str) -> Error {
    e.position = None;
    e.within(place)
}

/// Makes an error's position in a body one in the statement that has the body as a string constant. If the
/// constant has other escapes than doubled quotes, the error gets no position.
pub(crate) fn locate(mut e: Error, body: &str, statement: &str) -> Error {
    e.position = e.position.and_then(|position| {
        let token = Lexer::new(statement)
            .find(|t| t.kind == Kind::String && unquote(*t).is_ok_and(|value| value == body))?;
        let quotes = |chars: usize| body.chars().take(chars).filter(|c| *c == '\'').count();
        let (opening, doubled) = match token.text.strip_prefix('$') {
            Some(rest) => (rest.find('$')? + 2, 0),
            None if token.text.len() == body.len() + quotes(usize::MAX) + 2 => {
                (1, quotes(position as usize - 1))
            }
            None => return None,
        };
        Some(position + (statement[..token.start as usize + opening].chars().count() + doubled) as u32)
    });
    e
}

fn cut(mut text: String) -> String {
    if text.len() > TEXT_BYTES_MAX {
        text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    }
    text
}

impl Frame<'_> {
    pub(super) async fn raise(&mut self, raise: &Raise) -> Result<(), Error> {
        let (mut state, mut message) = (raise.code, raise.format.first().cloned());
        for (argument, after) in raise.arguments.iter().zip(raise.format.iter().skip(1)) {
            let text = self.text(argument).await?;
            message = message.map(|m| cut(m + text.as_deref().unwrap_or("<NULL>") + after));
        }
        let mut named = state.and_then(SqlState::condition).map(str::to_owned);
        let mut e = Error::new(SqlState::RAISE_EXCEPTION, "").with_routine(Error::RAISED);
        for (option, value) in &raise.options {
            let value =
                cut(self.text(value).await?.ok_or_else(|| super::frame::null("RAISE statement option"))?);
            let twice = match *option {
                "errcode" => state.replace(code(named.insert(value))?).is_some(),
                "message" => message.replace(value).is_some(),
                field => optional(&mut e, field).replace(value).is_some(),
            };
            if twice {
                return Err(Error::syntax(format!(
                    "RAISE option already specified: {}",
                    option.to_ascii_uppercase()
                )));
            }
        }
        e.sqlstate =
            state.filter(|s| *s != SqlState::SUCCESSFUL_COMPLETION).unwrap_or(match raise.severity {
                "EXCEPTION" => SqlState::RAISE_EXCEPTION,
                "WARNING" => SqlState::WARNING,
                _ => SqlState::SUCCESSFUL_COMPLETION,
            });
        e.message = message.or(named).unwrap_or_else(|| e.sqlstate.to_string());
        if raise.severity == "EXCEPTION" {
            return Err(e);
        }
        e.context = Some(self.place());
        // A detached run has no client.
        if let Ok(session) = self.runner.session() {
            session.reporter.raise_notice(&session.settings, raise.severity, e);
        }
        Ok(())
    }
}
