//! Reads scripts that each end with a zero byte, and prints a line on how each parses.
//!
//! A line has a verdict, a position and a message, with tabs between them. The verdict is `ok`, `lenient` if
//! only the lenient mode accepts the script, `unbuilt` if it answers 0A000 as a whole, `misprinted` if a tree
//! does not survive printing, or a SQLSTATE. `harness/compat/sql/grammar.py` compares them with PostgreSQL's.

use std::cell::Cell;
use std::io::{self, BufRead, Write};

use isochrone_syntax::ast::Statement;
use isochrone_syntax::parser::{parse_statement, parse_with};
use isochrone_syntax::script;

fn verdict(sql: &str) -> (&'static str, u32, String) {
    let (is_lenient, mut verdict) = (Cell::new(false), "ok");
    for range in script::statements(sql) {
        let parsed = parse_with(&sql[range.clone()], |parser| {
            is_lenient.set(is_lenient.get() || parser.is_lenient());
            parser.statement()
        });
        let tree = match parsed.map_err(|e| script::locate(e, sql, range)) {
            Ok(tree) => tree,
            Err(e) => {
                return (e.sqlstate.code(), e.position.unwrap_or(0), e.message.clone());
            }
        };
        if let Statement::Unsupported(_) = *tree {
            verdict = "unbuilt";
        }
        let printed = tree.to_string();
        if !parse_statement(&printed).is_ok_and(|again| tree.depth().run(|| *again == *tree)) {
            return ("misprinted", 0, printed);
        }
    }
    (if is_lenient.get() { "lenient" } else { verdict }, 0, String::new())
}

fn main() -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for sql in io::stdin().lock().split(0) {
        let (verdict, position, message) = verdict(&String::from_utf8_lossy(&sql?));
        writeln!(out, "{verdict}\t{position}\t{}", message.replace(char::is_control, " "))?;
    }
    out.flush()
}
