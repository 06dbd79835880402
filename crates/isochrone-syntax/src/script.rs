//! Finds where the statements of a script begin and end, without parsing them.
//!
//! A statement whose plan is cached is found by its text and never parsed.

use std::ops::Range;

use isochrone_types::Error;

use crate::lexer::{Kind, Lexer, Token};

/// The message for a text that ends too early.
pub(crate) const AT_END: &str = "syntax error at end of input";

/// The byte ranges of the statements of a script, without surrounding blanks, comments in front, and
/// semicolons. Empty statements are left out. An open string or comment ends with the script, and the parser
/// says what is wrong.
pub fn split(sql: &str) -> Vec<Range<usize>> {
    statements(sql).collect()
}

/// As [`split`], one at a time.
pub fn statements(sql: &str) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = &sql[at..];
        let mut tokens = Lexer::new(rest);
        let first = tokens.find(|token| token.text != ";")?;
        let start = first.start as usize;
        let may_hide = |b: u8| matches!(b, b'\'' | b'"' | b'$' | b'-' | b'/');
        // Most texts are one statement, or have nothing that could hide a semicolon.
        let end = match rest[start..].find(';').map(|length| start + length) {
            None => None,
            _ if first.is("create") => end_of_definition(tokens),
            Some(end) if !rest[start..end].bytes().any(may_hide) => Some(end),
            _ => tokens.find(|token| token.text == ";").map(|token| token.start as usize),
        };
        let text = &rest[..end.unwrap_or(rest.len())];
        let range = at + start..at + text.trim_ascii_end().len();
        at += text.len();
        Some(range)
    })
}

/// Makes an error's position in the statement at these bytes one in the script. If the statement ends too
/// early, the error is at its semicolon.
pub fn locate(mut error: Error, sql: &str, statement: Range<usize>) -> Error {
    let chars = |end: usize| sql[..end].chars().count() as u32;
    error.position = error.position.map(|position| position + chars(statement.start));
    if error.message == AT_END && error.position == Some(chars(statement.end) + 1) {
        let rest = sql[statement.end..].trim_ascii_start();
        error.position = Some(chars(sql.len() - rest.len()) + 1);
        if !rest.is_empty() {
            error.message = "syntax error at or near \";\"".into();
        }
    }
    error
}

/// A CREATE has semicolons of its own in the brackets of a rule, and between BEGIN ATOMIC and END.
fn end_of_definition(tokens: Lexer) -> Option<usize> {
    let (mut brackets, mut is_in_body, mut previous) = (0usize, false, None::<Token>);
    let mut is_routine = false;
    for (n, token) in tokens.enumerate() {
        let follows = |word| previous.is_some_and(|previous| previous.is(word));
        match token.text {
            ";" if brackets == 0 && !is_in_body => return Some(token.start as usize),
            "(" => brackets += 1,
            ")" => brackets = brackets.saturating_sub(1),
            _ if n < 3 => is_routine |= token.is("function") || token.is("procedure"),
            _ if is_in_body => is_in_body = !(token.is("end") && (follows(";") || follows("atomic"))),
            _ => is_in_body = is_routine && token.is("atomic") && follows("begin"),
        }
        previous = Some(token);
    }
    None
}

/// The first word of a statement in lower case. It is empty if the statement does not begin with a word.
pub fn first_word(text: &str) -> String {
    let word = Lexer::new(text).next().filter(|token| token.kind == Kind::Word);
    word.map(|word| word.text.to_ascii_lowercase()).unwrap_or_default()
}

/// Whether the statement goes to the planner, rather than being run by the session itself.
pub fn is_query(text: &str) -> bool {
    const FIRST: [&str; 10] =
        ["select", "insert", "update", "delete", "with", "values", "table", "merge", "call", "("];
    Lexer::new(text).next().is_some_and(|first| FIRST.iter().any(|word| first.is(word)))
}
