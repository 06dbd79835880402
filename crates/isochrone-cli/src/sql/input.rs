//! What the shell knows of SQL text: whether a statement is complete, how a word may go on, and where an error is.

use std::collections::BTreeSet;

use isochrone_syntax::lexer::{Fault, Kind, Lexer};
use isochrone_syntax::script;

/// How a text ends. The characters are those of the prompt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ending {
    /// Nothing but blanks and comments.
    Empty,
    /// With a semicolon.
    Complete,
    /// Inside a statement.
    Open(char),
    /// Inside a string, a quoted name or a comment.
    Quoted(char),
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

pub(super) fn ending(text: &str) -> Ending {
    let Some(last) = Lexer::new(text).last() else { return Ending::Empty };
    let brackets: i64 =
        Lexer::new(text).map(|token| i64::from(token.is("(")) - i64::from(token.is(")"))).sum();
    // The semicolons after BEGIN ATOMIC are part of their statement.
    let is_outside = || script::statements(text).all(|statement| statement.end <= last.start as usize);
    match last.kind {
        Kind::Invalid(Fault::OpenComment) => Ending::Quoted('*'),
        Kind::Invalid(Fault::OpenString) => Ending::Quoted('\''),
        Kind::Invalid(Fault::OpenDollarString) => Ending::Quoted('$'),
        Kind::Invalid(Fault::OpenName) => Ending::Quoted('"'),
        _ if brackets > 0 => Ending::Open('('),
        _ if last.is(";") && is_outside() => Ending::Complete,
        _ => Ending::Open('-'),
    }
}

/// Has it a COPY from or to the client?
pub(super) fn copies(text: &str) -> bool {
    script::statements(text).any(|statement| {
        let mut tokens = Lexer::new(&text[statement]);
        tokens.next().is_some_and(|first| first.is("copy"))
            && tokens.any(|token| token.is("stdin") || token.is("stdout"))
    })
}

/// The line that has this character, counted from 1, and a caret below it. A long line is cut.
pub(super) fn caret(sql: &str, position: usize) -> String {
    let at = sql.char_indices().nth(position.saturating_sub(1)).map_or(sql.trim_end().len(), |(at, _)| at);
    let start = sql[..at].rfind('\n').map_or(0, |newline| newline + 1);
    let column = sql[start..at].chars().count();
    let skipped = column.saturating_sub(50);
    let label =
        format!("LINE {}: {}", sql[..at].matches('\n').count() + 1, if skipped > 0 { "..." } else { "" });
    let line: String = sql[start..].chars().take_while(|c| *c != '\n').skip(skipped).take(68).collect();
    format!(
        "\n{label}{}\n{}^",
        line.replace(char::is_control, " "),
        " ".repeat(label.len() + column - skipped)
    )
}

const KEYWORDS: &str = "add alter analyze and begin between bigint boolean cascade case check column commit conflict \
    constraint create cursor database declare default delete desc distinct drop else except exists explain fetch foreign \
    from function grant group having index insert integer intersect interval into isolation join key lateral left level \
    like limit listen materialized merge not notify null numeric offset order over partition primary references rename \
    returning rollback savepoint schema select sequence serializable set shards show split table text then timestamp \
    transaction trigger truncate union unique update using values view when where with";

/// Names of the database, quoted where they need it.
pub(super) struct Names(pub BTreeSet<String>);

impl Names {
    /// Where the last word begins, and what it may become.
    fn candidates(&self, line: &str) -> (usize, Vec<String>) {
        let start = line.trim_end_matches(|c| is_word(c) || c == '"').len();
        let (word, lower) = (&line[start..], line[start..].to_lowercase());
        let before = line[..start].split_whitespace().last().unwrap_or_default().to_lowercase();
        let wants_name =
            ["from", "join", "into", "table", "\\d"].contains(&before.as_str()) || before.ends_with('.');
        let keywords = KEYWORDS.split(' ').filter(|k| !wants_name && k.starts_with(&lower));
        let keywords = keywords.map(|k| if word == lower { k.to_string() } else { k.to_uppercase() });
        let names = self.0.iter().filter(|name| name.to_lowercase().starts_with(&lower)).cloned();
        // The editor prints candidates as they are.
        let names = names.filter(|name| !name.contains(char::is_control));
        (start, names.chain(keywords).collect::<BTreeSet<_>>().into_iter().collect())
    }
}

impl rustyline::completion::Completer for Names {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(self.candidates(&line[..at]))
    }
}

impl rustyline::hint::Hinter for Names {
    type Hint = String;
}
impl rustyline::highlight::Highlighter for Names {}
impl rustyline::validate::Validator for Names {}
impl rustyline::Helper for Names {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_semicolon_ends_a_statement() {
        for (text, want) in [
            (" -- a;\n/* /* */ ; */", Ending::Empty),
            ("select 'a''\\', $1, a$b$; -- c", Ending::Complete),
            ("select e'\\';", Ending::Quoted('\'')),
            ("do $a$ begin $$;", Ending::Quoted('$')),
            ("create function f() returns int begin atomic select 1;", Ending::Open('-')),
            ("create function f() returns int begin atomic select 1; end;", Ending::Complete),
            ("select (1;", Ending::Open('(')),
            ("select 1; é -- ;", Ending::Open('-')),
        ] {
            assert_eq!(ending(text), want, "{text}");
        }
    }

    #[test]
    fn words_are_completed() {
        let names = Names(["sellers".to_string(), "sel\x1b".to_string()].into());
        assert_eq!(names.candidates("(SEL"), (1, vec!["SELECT".into(), "sellers".into()]));
        assert_eq!(names.candidates("\\d se"), (3, vec!["sellers".into()]));
    }

    #[test]
    fn the_caret_counts_characters() {
        assert_eq!(caret("é\n\tä x\ny", 6), "\nLINE 2:  ä x\n           ^");
    }
}
