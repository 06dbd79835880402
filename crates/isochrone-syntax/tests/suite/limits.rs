//! The limits of `docs/reference/limits.md` on length, depth and time (PS1).

use std::sync::mpsc;
use std::time::Duration;

use isochrone_base::limits::STATEMENT_BYTES_MAX;
use isochrone_syntax::compile::bounded;
use isochrone_syntax::parser::parse_statement;
use isochrone_syntax::script;
use isochrone_syntax::stack::STACK_BYTES_MIN;
use isochrone_types::{Settings, SqlState};

/// Linear work on the texts here takes about a second, and quadratic work takes many minutes.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Parses, prints, copies and drops a statement on the smallest stack. Gives the state of its error.
fn refusal(text: String) -> Option<SqlState> {
    let (start, (sender, receiver)) = (String::from_iter(text.chars().take(60)), mpsc::channel());
    let work = move || {
        script::split(&text);
        sender.send(parse_statement(&text).map(|tree| tree.clone().to_string()).err().map(|e| e.sqlstate))
    };
    std::thread::Builder::new().stack_size(STACK_BYTES_MIN).spawn(work).unwrap();
    receiver.recv_timeout(TIME_MAX).expect(&start)
}

/// Repeats the parts of a pattern that stand between bars.
fn repeated(pattern: &str, times: usize) -> String {
    pattern.split('|').enumerate().map(|(n, part)| part.repeat(if n % 2 == 1 { times } else { 1 })).collect()
}

#[test]
fn the_published_depths_parse_and_far_more_is_refused() {
    for (pattern, limit) in [
        ("select |(|1|)|", 2_700),
        ("|(|select 1|)|", 2_700),
        ("select |(select |1|)|", 2_700),
        ("select from |(select from |t|) a|", 2_700),
        ("|with a as (|select|) select|", 2_700),
        ("select |f(|1|)|", 2_700),
        ("select array|[|1|]|", 2_700),
        ("select |case when a then |1| end|", 2_700),
        ("select |not |a", 2_700),
        ("select |- |a", 2_700),
        ("select group by |grouping sets (|a|)|", 2_700),
        ("explain declare c cursor for select |(|1|)|", 2_700),
        ("create table t (a int check |(|a|)|)", 2_700),
        ("select 1| + 1|", 30_000),
        ("select a| or a|", 30_000),
        ("select a|::int|", 5_000),
        ("select a|[1]|", 5_000),
        ("select a| is null|", 5_000),
        ("select| union select|", 8_000),
        ("select from t| cross join t|", 2_000),
        ("select from t| join t|| on true|", 1_000),
        ("|create procedure p() begin atomic |select|; end|", 1_000),
    ] {
        assert_eq!(refusal(repeated(pattern, limit)), None, "{pattern}");
        assert_eq!(
            refusal(repeated(pattern, 10 * limit)),
            Some(SqlState::STATEMENT_TOO_COMPLEX),
            "{pattern}"
        );
    }
}

#[test]
fn only_the_length_of_the_text_limits_lists() {
    for pattern in ["select 1 in (1|,1|)", "values (1)|,(1)|", "select coalesce(1|,1|)", "select 'a'|\n'a'|"]
    {
        assert_eq!(refusal(repeated(pattern, 200_000)), None, "{pattern}");
    }
    let of_length = |bytes| repeated("select '|a|'", bytes - "select ''".len());
    assert_eq!(refusal(of_length(STATEMENT_BYTES_MAX)), None);
    assert_eq!(refusal(of_length(STATEMENT_BYTES_MAX + 1)), Some(SqlState::PROGRAM_LIMIT_EXCEEDED));
}

#[test]
fn bad_texts_are_refused_in_linear_time() {
    for pattern in [
        "select |(|",
        "select |+-|",
        "select |/*|",
        "select 1|+@|",
        "select from |t desc, |desc.",
        "select $b$|$a|",
        "select |a.|",
        "select |cast(|",
        "select |u&'' |",
        "select from |(|t",
        "|explain |",
        "alter table |a.|",
        "create table t (a int| null|",
        "create schema s| create schema s|",
    ] {
        assert!(refusal(repeated(pattern, 300_000)).is_some(), "{pattern}");
    }
}

#[test]
fn parsing_can_be_cancelled() {
    let (text, settings) = (repeated("values (1)|,(1)|", 10_000), Settings::default());
    settings.interrupt.ask();
    let error = bounded(&text, &settings, || parse_statement(&text)).unwrap_err();
    assert_eq!(error.sqlstate, SqlState::QUERY_CANCELED);
}
