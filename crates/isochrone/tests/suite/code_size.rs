//! The time to optimise a function grows faster than its size, so one huge function holds up every build.
#![cfg(target_os = "linux")]

use object::{Object, ObjectSymbol, SymbolKind};

/// It only goes down. To get below it, box the futures that a large async function awaits.
const FUNCTION_BYTES_MAX: u64 = 160 << 10;

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build has no symbols")]
fn no_function_is_huge() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_isochrone")).unwrap();
    let file = object::File::parse(&*binary).unwrap();
    let functions = Vec::from_iter(file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text));
    assert!(functions.len() > 10_000, "the binary names only {} functions", functions.len());
    let huge = functions.iter().filter(|function| function.size() > FUNCTION_BYTES_MAX);
    let huge = Vec::from_iter(huge.map(|function| (function.name().unwrap(), function.size())));
    assert!(huge.is_empty(), "these take more than {FUNCTION_BYTES_MAX} bytes: {huge:#?}");
}
