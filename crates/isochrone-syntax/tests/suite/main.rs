//! Tests of the lexer, the parser and the printer. `harness/compat/sql/grammar.py` compares them with
//! PostgreSQL.

mod errors;
mod fuzz;
mod lexer;
mod limits;
mod operators;
mod round_trip;

/// A file of this directory, read when the test runs.
fn read(name: &str) -> String {
    let path = format!("{}/tests/suite/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The statements of such a file.
fn statements(name: &str) -> Vec<String> {
    let sql = read(name);
    isochrone_syntax::script::statements(&sql).map(|range| sql[range].to_owned()).collect()
}

#[track_caller]
fn assert_none(faults: impl IntoIterator<Item = String>) {
    let faults = Vec::from_iter(faults.into_iter().take(40));
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
