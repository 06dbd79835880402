//! Hides the secrets in a statement's text, for the audit log and `pg_stat_activity`.
//!
//! Only string literals are hidden: those after `PASSWORD`, a passphrase option or `CONNECTION`, connection
//! strings with a password, and the credentials of URLs. Other literals may be code, such as the body of a
//! DO block, and are searched in the same way. Where code builds a `PASSWORD` clause from parts, any of its
//! values may be the secret, so they are all hidden.

use std::borrow::Cow;

use isochrone_syntax::lexer::{Fault, Kind, Lexer, Token, unquote};
use isochrone_syntax::script;

const HIDDEN: &str = "***";
/// Levels of literals within literals that are searched. A deeper one that mentions a secret is hidden.
const DEPTH_MAX: usize = 8;

/// The statement without its secrets. Queries have no clause for one, and stay as they are.
pub(crate) fn redacted(text: &str) -> Cow<'_, str> {
    if script::is_query(text) || !may_have_secret(text) { text.into() } else { code(text, 0).into() }
}

/// Whether some statement of a text, which need not parse, may have a secret.
pub(crate) fn may_hide(text: &str) -> bool {
    may_have_secret(text) && (!script::is_query(text) || code(text, 0) != text)
}

fn contains(text: &str, word: &str) -> bool {
    text.as_bytes().windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

fn may_have_secret(text: &str) -> bool {
    ["pass", "connection", "s3:", "://"].into_iter().any(|word| contains(text, word))
}

fn is_one_of(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| token.eq_ignore_ascii_case(word))
}

fn names_secret(word: &str) -> bool {
    contains(word, "password") || contains(word, "passphrase") || is_one_of(word, &["connection"])
}

/// Whether a token can stand between a word and its literal, as in `password text := '..'`.
fn is_filler(token: &str) -> bool {
    is_one_of(token, &["=", ":", ":=", "::", "=>", "to", "constant", "text", "varchar", "e", "n", "u", "&"])
}

/// The delimiter and the value of a string literal, also of one that does not end or has a bad escape.
fn literal(token: Token<'_>) -> Option<(&str, Cow<'_, str>)> {
    if !matches!(
        token.kind,
        Kind::String | Kind::BitString | Kind::Invalid(Fault::OpenString | Fault::OpenDollarString)
    ) {
        return None;
    }
    if let Some(rest) = token.text.strip_prefix('$') {
        let (tag, rest) = token.text.split_at(rest.find('$')? + 2);
        return Some((tag, rest.strip_suffix(tag).unwrap_or(rest).into()));
    }
    let value = match (token.kind == Kind::String).then(|| unquote(token)) {
        Some(Ok(value)) => value,
        _ => token.text.split_once('\'')?.1.replace("''", "'").replace("\\'", "'"),
    };
    Some(("'", value.into()))
}

/// Whether a secret is to be put into this text, by `format` or by concatenation.
fn is_template(text: &str) -> bool {
    let (mut expects_secret, mut has_gap) = (false, false);
    // A piece of a statement may begin or end inside a quoted name.
    let text = &text.replace('"', " ");
    for token in Lexer::new(text) {
        let is_placeholder = match literal(token) {
            Some((_, value)) => value.contains('%') || value.is_empty() && token.kind != Kind::String,
            None => token.kind == Kind::Operator && token.text.contains('%'),
        };
        if expects_secret && is_placeholder {
            return true;
        }
        if !is_filler(token.text) {
            expects_secret = literal(token).is_none() && names_secret(token.text);
            has_gap = token.span().range().end < text.len();
        }
    }
    expects_secret && (has_gap || is_one_of(&script::first_word(text), &["alter", "create"]))
}

fn code(text: &str, depth: usize) -> String {
    let builds_secret = Lexer::new(text).filter_map(literal).any(|(_, value)| is_template(&value));
    let (mut shown, mut previous, mut copied) = (String::new(), "", 0);
    for token in Lexer::new(text) {
        let Some((delimiter, value)) = literal(token) else {
            if !is_filler(token.text) {
                previous = token.text;
            }
            continue;
        };
        let place = token.span().range();
        shown.push_str(&text[std::mem::replace(&mut copied, place.end)..place.start]);
        let is_code = || {
            is_one_of(previous, &["do", "as", "execute"])
                || is_template(&value)
                || script::is_query(value.trim_start()) && value.split_whitespace().nth(2).is_some()
        };
        if names_secret(previous) || builds_secret && !is_code() {
            shown.extend(["'", HIDDEN, "'"]);
            continue;
        }
        match within_literal(&value, depth) {
            same if same == value => shown.push_str(token.text),
            changed if delimiter == "'" => shown.extend(["'", &changed.replace('\'', "''"), "'"]),
            changed => shown.extend([delimiter, &changed, delimiter]),
        }
    }
    shown + &text[copied..]
}

fn within_literal(value: &str, depth: usize) -> Cow<'_, str> {
    if !may_have_secret(value) {
        return value.into();
    }
    // No statement begins with `word:` or `word=`, as URLs and connection strings do.
    let rest = value.trim_start().trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    match rest.trim_start().chars().next() {
        Some(':') if value.contains('@') => HIDDEN.into(),
        Some(':') => {
            value.split_once('?').map_or(value.into(), |(place, _)| format!("{place}?{HIDDEN}").into())
        }
        Some('=') if contains(value, "password") => HIDDEN.into(),
        _ if depth == DEPTH_MAX => HIDDEN.into(),
        _ => code(value, depth + 1).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_hidden() {
        for text in [
            "create user a password /* b */ 'SECRET' valid until '2030-01-01'",
            "set app.db_password to 'SECRET'",
            "create subscription s connection 'SECRET' publication p with (slot_name = 'x')",
            "backup into 's3://bucket/path?SECRET' with encryption_passphrase = 'SECRET'",
            "do /* password */ $$ begin delete from subscriptions where plan = 'é'; end $$",
            "do $a$ begin alter role a password 'SECRET'; delete from t where k = 'x'; end $a$",
            "do 'begin execute ''alter role a password ''''SECRET''''''; end'",
            "do $$ begin execute format('alter role a password %L', 'SECRET'); end $$",
            "do $$ declare p text := 'SECRET'; begin execute 'alter role a password ' || p; end $$",
            "do $$ begin perform 'password %L'; execute ('delete from t'); end $$",
        ] {
            assert_eq!(redacted(text), text.replace("SECRET", HIDDEN));
        }
        for text in [
            "alter role a PASSWORD U&'SECRET'\n'SECRET'",
            "alter role a password $x$SECRET$x$",
            r"do e'begin alter role a\npassword\t\'SECRET\'; end'",
            "do $$ declare password constant text := 'SECRET'; begin end $$",
            "do $$ begin execute 'alter role a password' || quote_literal('SECRET'); end $$",
            "do $$ begin perform f('host=h password=SECRET', 'postgres://a:SECRET@h/d'); end $$",
            "do $$ begin execute format('alter role a password U&%L', 'SECRET'); end $$",
            "do $$ begin execute format('alter role a password N''%s''', 'SECRET'); end $$",
            "do $$ begin execute format('alter role a password $p$%s$p$', 'SECRET'); end $$",
            r#"do $$ begin execute 'alter role "' || a || '" password ''' || 'SECRET' || ''''; end $$"#,
            "alter role a password 'SECRET",
            &(0..50).fold("password 'SECRET'".to_owned(), |text, n| format!("do $a{n}${text}$a{n}$")),
        ] {
            assert!(!redacted(text).contains("SECRET"), "{text}");
        }
    }
}
