//! Trees as SQL. Every node implements `Display`, and its text parses to an equal tree (PS2).
//!
//! Brackets are printed where precedence needs them. Printing is recursive, so it runs on the tree's stack.
//! With `{:#}`, the clauses of the outermost query stand on lines of their own.

mod ddl;
mod dml;
mod expr;
mod json;
mod names;
mod query;
mod utility;

use std::fmt::{self, Display, Formatter, from_fn};

pub use self::expr::Restricted;
use crate::ast::{Statement, Unsupported};

/// The items with a separator between them.
pub fn separated<I>(items: I, separator: &str) -> impl Display
where
    I: IntoIterator<Item: Display> + Clone,
{
    from_fn(move |f| {
        let mut items = items.clone().into_iter().enumerate();
        items.try_for_each(|(n, item)| write!(f, "{}{item}", when(n > 0, separator)))
    })
}

/// The items with commas between them.
pub fn commas<I: IntoIterator<Item: Display> + Clone>(items: I) -> impl Display {
    separated(items, ", ")
}

/// The items of a list or an option after some words, or nothing if there are none.
pub fn clause<I: IntoIterator<Item: Display> + Clone>(before: &str, items: I) -> impl Display {
    enclosed(before, items, "")
}

/// As [`clause`], with some text after the items too.
pub fn enclosed<I: IntoIterator<Item: Display> + Clone>(before: &str, items: I, after: &str) -> impl Display {
    from_fn(move |f| match items.clone().into_iter().next() {
        Some(_) => write!(f, "{before}{}{after}", commas(items.clone())),
        None => Ok(()),
    })
}

/// The text if the condition holds, or nothing.
pub fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

/// One text for `Some(true)`, another for `Some(false)`, or nothing.
pub fn either<'t>(choice: Option<bool>, yes: &'t str, no: &'t str) -> &'t str {
    choice.map_or("", |choice| if choice { yes } else { no })
}

impl Display for Statement {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Statement::Dml(statement) => statement.fmt(f),
            Statement::Ddl(statement) => statement.fmt(f),
            Statement::Utility(statement) => statement.fmt(f),
            Statement::Unsupported(statement) => statement.fmt(f),
        }
    }
}

impl Display for Unsupported {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(&self.text)
    }
}
