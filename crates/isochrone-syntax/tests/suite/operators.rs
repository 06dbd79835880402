//! Operators that stand beside each other group as in PostgreSQL.

use isochrone_syntax::ast::Expr;
use isochrone_syntax::parser::parse_expression;
use isochrone_types::SqlState;

use crate::round_trip::misprint;
use crate::{assert_none, read};

/// `None` stands for a syntax error.
fn parsed(text: &str) -> Option<Expr> {
    match parse_expression(text) {
        Ok(tree) => Some(Expr::clone(&tree)),
        Err(e) if e.sqlstate == SqlState::SYNTAX_ERROR => None,
        Err(e) => panic!("{text}: {e:?}"),
    }
}

fn difference(text: &str, meaning: Option<&str>) -> Option<String> {
    let expected = meaning.map(|meaning| parsed(meaning).expect(meaning));
    (parsed(text) != expected).then(|| format!("{text} is not {}", meaning.unwrap_or("an error")))
}

#[test]
fn neighbours_bind_as_in_postgresql() {
    let recorded = read("operators_pg15.txt");
    let (pairs, between) = recorded.split_once("# A prefix").expect("two parts");
    let lines = pairs.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    let lines = Vec::from_iter(lines.map(|line| line.rsplit_once(' ').expect("an operator and letters")));
    let with = |op: &str, a: &str| op.trim_end().replacen("{}", a, 1).replacen("{}", "c", 1);
    let seconds = Vec::from_iter(lines.iter().map(|(op, _)| *op).filter(|op| op.starts_with("{}")));
    let mut faults = Vec::new();
    for (first, how) in &lines {
        assert_eq!(how.len(), seconds.len(), "{first}");
        for (second, how) in seconds.iter().zip(how.chars()) {
            // The last operand of the first operator is the first one of the second.
            let (head, tail) = first.trim_end().rsplit_once("{}").expect("an operator has an operand");
            let head = head.replace("{}", "a");
            let groupings =
                [with(second, &format!("({head}b{tail})")), format!("{head}({}){tail}", with(second, "b"))];
            let meaning = "lr".find(how).map(|side| groupings[side].as_str());
            faults.extend(difference(&format!("{head}{}", with(second, &format!("b{tail}"))), meaning));
            faults.extend(groupings.iter().filter_map(|text| misprint(&format!("select {text}"))));
        }
    }
    for line in between.lines().skip(1).filter(|line| !line.is_empty()) {
        let (text, meaning) = line.split_once("  ").expect("a text and its meaning");
        faults.extend(difference(text, Some(meaning.trim()).filter(|meaning| *meaning != "error")));
    }
    assert_none(faults);
}
