//! Reads scripts that each end with a zero byte, and prints a line on how each parses.
//!
//! A line has a verdict, a position and a message, with tabs between them. The verdict is `ok`, `lenient` if
//! only the lenient mode accepts the script, `misprinted` if a tree does not survive printing, or a SQLSTATE.
//! `compat/sql/grammar.py` compares the verdicts with PostgreSQL's.

use std::cell::Cell;
use std::io::{self, BufRead, Write};

use isochrone_syntax::parser::{parse_statement, parse_with};
use isochrone_syntax::script;

fn verdict(sql: &str) -> (&'static str, usize, String) {
    let is_lenient = Cell::new(false);
    for range in script::statements(sql) {
        let offset = sql[..range.start].chars().count();
        let parsed = parse_with(&sql[range], |parser| {
            is_lenient.set(is_lenient.get() || parser.is_lenient());
            parser.statement()
        });
        let tree = match parsed {
            Ok(tree) => tree,
            Err(e) => {
                return (
                    e.sqlstate.code(),
                    e.position.map_or(0, |at| offset + at as usize),
                    e.message.clone(),
                );
            }
        };
        let printed = tree.to_string();
        if !parse_statement(&printed).is_ok_and(|again| tree.depth().run(|| *again == *tree)) {
            return ("misprinted", 0, printed);
        }
    }
    (if is_lenient.get() { "lenient" } else { "ok" }, 0, String::new())
}

fn main() -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for sql in io::stdin().lock().split(0) {
        let (verdict, position, message) = verdict(&String::from_utf8_lossy(&sql?));
        writeln!(out, "{verdict}\t{position}\t{}", message.replace(char::is_control, " "))?;
    }
    out.flush()
}
