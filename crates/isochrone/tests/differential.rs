//! Every operator, cast and function that we have, with edge values of each argument, here and on PostgreSQL 15:
//!
//!     DIFFERENTIAL_POSTGRES="host=127.0.0.1 port=5432 user=postgres dbname=postgres" \
//!         cargo test -p isochrone --test differential -- --nocapture
//!
//! Without that address the test says so and passes. Answers are compared as text, errors by SQLSTATE. A difference fails
//! the test unless `differential_known.txt` has it with a reason; a line there that nothing needs fails it too.
//! `DIFFERENTIAL_ONLY` limits the run to signatures that begin so.

mod common;

use std::collections::BTreeMap;

use common::Server;
use isochrone_types::function::signatures;
use isochrone_types::{CastContext, Type, can_cast};
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

/// Most combinations of arguments that a signature is tried with.
const COMBINATIONS_MAX: usize = 250;
/// Questions in one statement. One that fails is asked again in parts.
const BATCH: usize = 64;
const CONNECTIONS: usize = 4;

/// Edge values of a type.
fn values(ty: Type) -> &'static [&'static str] {
    match ty.base() {
        Type::Bool => &["t", "f"],
        Type::Int2 => &["0", "1", "-1", "7", "32767", "-32768"],
        Type::Int4 => &["0", "1", "-1", "2", "5", "31", "2147483647", "-2147483648"],
        Type::Int8 => &["0", "1", "-1", "12", "9223372036854775807", "-9223372036854775808"],
        Type::Float4 => &["0", "-0", "1.5", "-2.5", "3.4028235e38", "1e-45", "NaN", "Infinity", "-Infinity"],
        Type::Float8 => &[
            "0",
            "-0",
            "1.5",
            "-2.5",
            "0.1",
            "1e15",
            "1.7976931348623157e308",
            "5e-324",
            "NaN",
            "Infinity",
            "-Infinity",
        ],
        Type::Numeric(_) => &[
            "0",
            "1",
            "-1",
            "2.5",
            "-2.50",
            "0.1",
            "123456789012345678901234567890.123456789",
            "1e-20",
            "NaN",
            "Infinity",
            "-Infinity",
        ],
        Type::Text | Type::Varchar(_) | Type::Name => {
            &["", "a", "abc", " aBc  ", "äß€😀", "a%b_c", "1", "-12.5", "day", "YYYY-MM-DD HH24:MI", "hex"]
        }
        Type::Char(_) => &["", "a", "ab  ", "ä"],
        Type::InternalChar => &["", "a", "z"],
        Type::Bytea => &["", "\\x00", "\\x616263", "\\xff00", "\\xc3a4"],
        Type::Date => &[
            "2000-01-01",
            "1999-12-31",
            "2024-02-29",
            "0044-03-15 BC",
            "5874897-12-31",
            "infinity",
            "-infinity",
        ],
        Type::Time(_) => &["00:00", "24:00", "12:34:56.789012", "23:59:59.999999"],
        Type::Timestamp(_) => &[
            "2000-01-01 00:00",
            "1999-12-31 23:59:59.999999",
            "2024-02-29 12:34:56.789",
            "0044-03-15 01:02:03 BC",
            "294276-12-31 23:59:59.999999",
            "infinity",
            "-infinity",
        ],
        Type::Timestamptz(_) => &[
            "2000-01-01 00:00+00",
            "2024-03-31 01:30+00",
            "2024-10-27 01:30+00",
            "0044-03-15 01:02:03+00 BC",
            "294276-12-30 00:00+00",
            "infinity",
            "-infinity",
        ],
        Type::Interval(_) => &[
            "0",
            "1 month",
            "-1 day",
            "1 year 2 mons 3 days 04:05:06.789",
            "-1 mons +2 days -03:00",
            "36:00",
            "178956970 years 7 mons 2147483647 days",
            "-2147483648 days",
        ],
        Type::Uuid => &["00000000-0000-0000-0000-000000000000", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
        Type::Oid => &["0", "25", "4294967295"],
        Type::Array(Type::Text) => &["{}", "{a}", "{a,NULL,\"b c\"}", "{\"\",NULL}"],
        Type::Array(_) => &["{}", "{1}", "{1,2,3}", "{2,NULL,2}"],
        _ => &[],
    }
}

/// A literal, and NULL.
fn literals(ty: Type) -> Vec<String> {
    let name = ty.sql_name();
    let quoted = values(ty).iter().map(|v| format!("'{}'::{name}", v.replace('\'', "''")));
    quoted.chain([format!("NULL::{name}")]).collect()
}

/// Texts that some type reads, or refuses.
const INPUTS: &[&str] = &[
    "",
    " ",
    "0",
    " 12 ",
    "-0",
    "+5",
    "1.5",
    ".5",
    "5.",
    "1e3",
    "1e400",
    "1e-400",
    "0x1f",
    "99999999999999999999",
    "nan",
    "inf",
    "-Infinity",
    "t",
    "yes",
    "of",
    "off",
    "tru",
    "\\x4g",
    "\\x41 42",
    "\\141",
    "{1,2}",
    "{1, \"2\" ,NULL}",
    "{{1},{2}}",
    "{1",
    "now-",
    "epoch",
    "today x",
    "2024-13-01",
    "2024-02-30",
    "01/02/03",
    "13/01/2003",
    "Jan 8 99 BC",
    "J2451187",
    "2001-008",
    "y2001m02d04",
    "24:00:01",
    "12:34 PM",
    "040506",
    "04:05:06+02",
    "2024-01-01T04:05:06.789Z",
    "2024-01-01 04:05 Europe/Berlin",
    "2024-01-01 04:05 MSK",
    "2024-01-01 04:05+16",
    "1 day",
    "1 2:03:04",
    "P1Y2M3DT4H5M6S",
    "-1-2",
    "1.5 weeks ago",
    "a0eebc999c0b4ef8bb6d6bb9bd380a11",
    "{a0eebc99-9c0b4ef8-bb6d6bb9-bd380a11}",
    "äöü",
];

/// A question: the signature it belongs to, and the expression.
type Question = (String, String);

fn combinations(args: &[Type]) -> Vec<Vec<String>> {
    let lists: Vec<Vec<String>> = args.iter().map(|t| literals(*t)).collect();
    let all: usize = lists.iter().map(Vec::len).product();
    // A stride that has no factor in common with the lengths meets every value.
    let step = if all > COMBINATIONS_MAX { (all / COMBINATIONS_MAX) | 1 } else { 1 };
    let pick = |mut n: usize| lists.iter().map(|l| (l[n % l.len()].clone(), n /= l.len()).0).collect();
    (0..all).step_by(step).map(pick).collect()
}

fn questions() -> Vec<Question> {
    let mut out = Vec::new();
    let named = |types: &[Type]| types.iter().map(|t| t.sql_name()).collect::<Vec<_>>().join(", ");
    for s in signatures() {
        let special = |t: &Type| matches!(t, Type::Regclass | Type::Regproc | Type::Regtype);
        // Without arguments it tells of the session or the time.
        if s.args.is_empty() || s.args.iter().any(special) {
            continue;
        }
        for values in combinations(&s.args) {
            let call = match (s.operator, values.as_slice()) {
                (true, [a, b]) => format!("({a}) {} ({b})", s.name),
                (true, _) => format!("{} ({})", s.name, values.join(", ")),
                _ => format!("pg_catalog.{}({})", s.name, values.join(", ")),
            };
            let kind = if s.operator { "operator " } else { "" };
            out.push((format!("{kind}{}({})", s.name, named(&s.args)), call));
        }
    }
    let types: Vec<Type> = Type::all_scalar().filter(|t| !values(*t).is_empty()).collect();
    for from in &types {
        for to in types.iter().filter(|to| *to != from && can_cast(from, to, CastContext::Explicit)) {
            for value in literals(*from) {
                out.push((format!("cast {from} to {to}"), format!("({value})::{}", to.sql_name())));
            }
        }
        for text in INPUTS {
            let text = text.replace('\'', "''");
            out.push((format!("input {from}"), format!("'{text}'::{}", from.sql_name())));
        }
    }
    out
}

/// The answers of one statement; `Err` is the SQLSTATE.
async fn ask(client: &Client, questions: &[Question]) -> Result<Vec<String>, String> {
    // As text, in one type for all.
    let list: Vec<String> = questions.iter().map(|q| format!("({})::text", q.1)).collect();
    let messages = client.simple_query(&format!("SELECT {}", list.join(", "))).await;
    match messages {
        Ok(messages) => {
            let row = messages.into_iter().find_map(|m| match m {
                SimpleQueryMessage::Row(r) => Some(r),
                _ => None,
            });
            let row = row.expect("a row");
            Ok((0..row.len()).map(|i| row.get(i).unwrap_or("<NULL>").to_owned()).collect())
        }
        Err(e) => Err(e
            .code()
            .unwrap_or_else(|| panic!("the connection broke at {questions:?}: {e}"))
            .code()
            .to_owned()),
    }
}

async fn answers(config: Config, questions: Vec<Question>) -> Vec<String> {
    let (client, connection) = config.connect(NoTls).await.expect("a connection");
    tokio::spawn(connection);
    client.batch_execute("SET TIME ZONE 'Europe/Berlin'").await.expect("a setting");
    let mut out = Vec::with_capacity(questions.len());
    let mut parts: Vec<&[Question]> = questions.chunks(BATCH).rev().collect();
    while let Some(part) = parts.pop() {
        match ask(&client, part).await {
            Ok(more) => out.extend(more),
            Err(code) if part.len() == 1 => out.push(format!("!{code}")),
            Err(_) => {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
    }
    out
}

async fn all_answers(config: &Config, questions: &[Question]) -> Vec<String> {
    let size = questions.len().div_ceil(CONNECTIONS).max(1);
    let tasks: Vec<_> =
        questions.chunks(size).map(|c| tokio::spawn(answers(config.clone(), c.to_vec()))).collect();
    let mut out = Vec::with_capacity(questions.len());
    for t in tasks {
        out.extend(t.await.expect("the answers"));
    }
    out
}

/// Signature, PostgreSQL's answer, ours, and the reason; `*` stands for anything.
fn known() -> Vec<[&'static str; 4]> {
    include_str!("differential_known.txt")
        .lines()
        .filter(|l| !l.starts_with('#') && !l.is_empty())
        .map(|l| {
            let fields: Vec<&str> = l.split('\t').collect();
            fields.try_into().unwrap_or_else(|_| panic!("four fields: {l}"))
        })
        .collect()
}

fn fits(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((head, tail)) => {
            text.len() >= head.len() + tail.len() && text.starts_with(head) && text.ends_with(tail)
        }
    }
}

#[test]
fn answers_are_postgresqls_or_known_to_differ() {
    let Ok(address) = std::env::var("DIFFERENTIAL_POSTGRES") else {
        println!("skipped: DIFFERENTIAL_POSTGRES names no server");
        return;
    };
    let dir = tempfile::tempdir().expect("a directory");
    let server = Server::start(dir.path());
    let only = std::env::var("DIFFERENTIAL_ONLY").unwrap_or_default();
    let questions: Vec<Question> = questions().into_iter().filter(|q| q.0.starts_with(&only)).collect();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (want, got) = runtime.block_on(async {
        let postgres: Config = address.parse().expect("an address");
        let ours = server.config();
        tokio::join!(all_answers(&postgres, &questions), all_answers(&ours, &questions))
    });
    let known = known();
    let mut needed = vec![false; known.len()];
    let mut wrong: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (((signature, question), want), got) in
        questions.iter().zip(&want).zip(&got).filter(|((_, w), g)| w != g)
    {
        let reason = known.iter().position(|k| fits(k[0], signature) && fits(k[1], want) && fits(k[2], got));
        match reason {
            Some(i) => needed[i] = true,
            None => wrong.entry(signature).or_default().push(format!("{question}\t{want}\t{got}")),
        }
    }
    println!("{} questions, {} signatures differ", questions.len(), wrong.len());
    for (signature, cases) in &wrong {
        println!("{signature}: {} differ", cases.len());
        cases.iter().take(12).for_each(|c| println!("    {c}"));
    }
    let idle: Vec<_> =
        known.iter().zip(&needed).filter(|(_, n)| !**n && only.is_empty()).map(|k| k.0).collect();
    assert!(wrong.is_empty(), "answers differ");
    assert!(idle.is_empty(), "nothing needs these lines any more: {idle:?}");
}
