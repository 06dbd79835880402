//! All of the grammar parses, and its trees survive printing (PS2).

use isochrone_syntax::ast::{LockStrength, LockWait, Statement};
use isochrone_syntax::parser::{Parser, parse_expression, parse_statement, parse_stored_with, parse_with};

use crate::{assert_none, read, statements};

/// What is wrong with the printed form of a text that parses.
pub fn misprint(text: &str) -> Option<String> {
    let tree = parse_with(text, Parser::replication_command).ok()?;
    let printed = tree.to_string();
    match parse_with(&printed, Parser::replication_command) {
        Ok(again) if tree.depth().run(|| *again == *tree) => None,
        Ok(_) => Some(format!("{text}\n  has another tree as {printed}")),
        Err(e) => Some(format!("{text}\n  prints as {printed}: {}", e.message)),
    }
}

#[test]
fn statements_parse_strictly_and_survive_printing() {
    let strictly =
        |p: &mut Parser| if p.is_lenient() { Err(p.unexpected()) } else { p.replication_command() };
    let all = [statements("postgresql.sql"), statements("own.sql")].concat();
    assert!(all.len() > 300, "a statement hides the others");
    assert_none(all.iter().filter_map(|text| match parse_with(text, strictly) {
        Ok(_) => misprint(text),
        Err(e) => Some(format!("{text}: {}", e.message)),
    }));
}

fn tree(text: &str) -> Statement {
    Statement::clone(&parse_statement(text).unwrap_or_else(|e| panic!("{text}: {e:?}")))
}

#[test]
fn spellings_of_one_meaning_have_one_tree() {
    for (one, other) in [
        ("end work and no chain", "commit"),
        ("set session schema 'a'", "set search_path = a"),
        ("set time zone local", "set timezone to default"),
        ("fetch prior c", "fetch backward 1 in c"),
        ("fetch next", "fetch next from \"next\""),
        ("copy t to stdout csv force quote *", "copy t to stdout (format csv, force_quote *)"),
        ("explain analyse verbose table t", "explain (analyze, verbose) select * from t"),
        ("lock t", "lock table t * in access exclusive mode"),
        ("select not a isnull or b notnull", "select (not (a is null)) or (b is not null)"),
    ] {
        assert_eq!(tree(one), tree(other), "{one}");
    }
}

#[test]
fn forms_of_earlier_releases_keep_their_meaning() {
    for (old, standard) in read("earlier.txt").lines().filter_map(|line| line.split_once(" → ")) {
        assert_eq!(tree(old), tree(standard), "{old}");
        assert_eq!(misprint(old), None);
    }
    assert_eq!(parse_expression("isnull").unwrap().to_string(), "\"isnull\"");
}

#[test]
fn malformed_forms_of_earlier_releases_parse_only_in_stored_texts() {
    for (old, standard) in read("stored.txt").lines().filter_map(|line| line.split_once(" → ")) {
        let stored = parse_stored_with(old, Parser::statement).unwrap_or_else(|e| panic!("{old}: {e:?}"));
        assert_eq!(*stored, tree(standard), "{old}");
        assert!(parse_statement(old).is_err(), "{old}");
    }
    let doubling = format!("select 1 group by cube(a{})", ", ()".repeat(100));
    assert!(parse_stored_with(&doubling, Parser::statement).is_err());
}

#[test]
fn typed_strings_are_casts() {
    for (typed, cast) in [
        ("interval(0) '1.5 s'", "'1.5 s'::interval(0)"),
        ("name 'x' || 'y'", "'x'::name || 'y'"),
        ("interval '1' second(2)", "'1'::interval second(2)"),
    ] {
        assert_eq!(*parse_expression(typed).unwrap(), *parse_expression(cast).unwrap());
    }
}

#[test]
fn locking_clauses_are_understood() {
    use LockStrength::{KeyShare, NoKeyUpdate, Share, Update};
    use LockWait::{NoWait, SkipLocked, Wait};
    for (clauses, expected) in [
        ("for update", vec![(Update, vec![], Wait)]),
        ("for share nowait", vec![(Share, vec![], NoWait)]),
        ("for\nkey /* x */ share of a limit 3", vec![(KeyShare, vec!["a"], Wait)]),
        ("limit 3 for key share", vec![(KeyShare, vec![], Wait)]),
        (
            "for no key update of A, \"B\" skip locked for share of a",
            vec![(NoKeyUpdate, vec!["a", "B"], SkipLocked), (Share, vec!["a"], Wait)],
        ),
    ] {
        let query = parse_with(&format!("select 1 from a {clauses}"), Parser::query).unwrap();
        let locks = query.locks.iter().map(|lock| {
            (lock.strength, Vec::from_iter(lock.of.iter().map(|table| table.name.as_str())), lock.wait)
        });
        assert_eq!(Vec::from_iter(locks), expected, "{clauses}");
    }
}
