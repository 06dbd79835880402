//! The soak runs the ignored tests whose reason begins with `soak:`. With a misspelt reason, a test would
//! never run. One that `cfg_attr` ignores still runs where it can.

use crate::text::files;

fn has_unknown_reason(line: &str) -> bool {
    line.trim().strip_prefix("#[ignore").is_some_and(|rest| {
        let reason = rest.strip_prefix(" = \"").and_then(|rest| rest.strip_suffix("\"]"));
        !reason.is_some_and(|reason| reason.starts_with("soak: ") || reason == "a measurement")
    })
}

#[test]
fn an_ignored_test_is_of_the_soak_or_a_measurement() {
    let mut unknown = Vec::new();
    for (path, text) in files().iter().filter(|(path, _)| path.ends_with(".rs")) {
        let lines = (1..).zip(text.lines()).filter(|(_, line)| has_unknown_reason(line));
        unknown.extend(lines.map(|(number, _)| format!("{path}:{number}")));
    }
    assert!(unknown.is_empty(), "give these the reason \"soak: why\" or \"a measurement\": {unknown:#?}");
}

#[test]
fn other_reasons_are_found() {
    for line in ["#[ignore]", "  #[ignore = \"flaky\"]", "#[ignore = \"soak, slow\"]"] {
        assert!(has_unknown_reason(line), "{line}");
    }
}
