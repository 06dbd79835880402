//! Every operator, cast, function and aggregate that we have, with edge values of each argument, here and on
//! PostgreSQL 15; the binary form of every type; and the statements of `differential/*.sql`.
//!
//!     cargo slow-test -p isochrone --no-capture differential
//!
//! The tests start an installed PostgreSQL 15 in a temporary directory; without one they skip.
//! `DIFFERENTIAL_POSTGRES="host=127.0.0.1 user=postgres"` names a running one instead, of the locale C.UTF-8.
//! `DIFFERENTIAL_ONLY` limits the run to signatures that contain this text.
//!
//! Answers are compared as text, errors by SQLSTATE. A difference fails the test unless `differential_known.txt` has it
//! with a reason; a line there that nothing needs fails it too.

use std::collections::BTreeMap;

use isochrone_types::function::signatures;
use isochrone_types::{CastContext, Packed, Type, aggregate, can_cast};
use tokio_postgres::types::{self as wire, FromSql, IsNull, ToSql, private::BytesMut};
use tokio_postgres::{Client, Config, SimpleQueryMessage};

use crate::common;
use crate::common::Server;
use crate::common::postgres::Postgres;
use crate::common::skip::skip;

/// Most combinations of arguments that a signature is tried with.
const COMBINATIONS_MAX: usize = 250;
/// Questions in one statement.
const BATCH: usize = 32;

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
        Type::Json | Type::Jsonb => &[
            "null",
            "true",
            "1",
            " 1.50e1 ",
            r#""a""#,
            r#""\u00e4\n\"\ud83d\ude00""#,
            "[]",
            "{}",
            r#"["a", 1.0]"#,
            r#"[1,"a", [2, null], {"a":null}]"#,
            r#"{"a":1}"#,
            r#"{"abc":null, "a": 1, "1":{}, "a" : [1, {"a": 2}]}"#,
        ],
        Type::Timetz(_) => &["00:00+00", "01:00+01", "24:00-15:59", "12:34:56.789+05:30"],
        Type::Inet => &[
            "0.0.0.0/0",
            "10.1.2.3",
            "10.1.2.3/8",
            "10.0.0.0/9",
            "::1",
            "::ffff:1.2.3.4",
            "::1.2.3.4",
            "2001:db8:0:0:1::1/33",
        ],
        Type::Cidr => &["10/8", "192.168.1", "10.1.2.3", "2001:db8::/32"],
        Type::Citext => &["", "a", "A", "aBC", "Äb", "B"],
        Type::Range(3904 | 3906) => &["empty", "(,)", "[1,5)", "(1,5]", "[5,)", "(,1]", "[2,2]"],
        Type::Multirange(4451) => &["{}", "{(,)}", "{[1,5)}", "{[0,2),[3,4),[7,)}", "{(,1),[5,6)}"],
        Type::Bit(_) => &["0", "1"],
        Type::Varbit(_) => &["", "0", "10", "101100111"],
        Type::Packed(Packed::Macaddr) => &["08:00:2b:01:02:03", "ffff.ffff.0000"],
        Type::Packed(Packed::Macaddr8) => &["08:00:2b:01:02:03", "01-02-03-04-05-06-07-08"],
        Type::Packed(Packed::Money) => &["0", "-0.01", "$1,234.565"],
        Type::Packed(Packed::PgLsn) => &["0/0", "16/B374D848", "FFFFFFFF/FFFFFFFF"],
        Type::Packed(Packed::Tid) => &["(0,1)", "(4294967295,0)"],
        Type::Packed(Packed::Point) => &["(0,0)", "3,-4"],
        Type::Packed(Packed::Jsonpath) => {
            &["$", "$.a[*]", "strict $[1]", "$.** ? (@ > $a)", "$[*] == 1", "-$.size()"]
        }
        Type::Array(Type::Text) => {
            &["{}", "{a}", "{-1}", "{9}", "{a,1,a}", "{2,-9}", "{a,NULL,\"b c\"}", "{\"\",NULL}"]
        }
        Type::Array(_) => &["{}", "{1}", "{1,2,3}", "{2,NULL,2}", "[0:2]={1,2,3}", "{{1,2,3},{4,5,6}}"],
        _ => &[],
    }
}

/// What an argument of a function means more by than by the edge values of its type, parted by `|`.
fn words(function: &str, at: usize, ty: Type) -> Option<&'static str> {
    Some(match (function, at, ty) {
        ("extract" | "date_part" | "date_trunc", 0, _) => {
            "microseconds|ms|second|minute|hour|DAY|week|month|quarter|year|decade|century|millennium|dow|isodow|doy|\
             isoyear|epoch|julian|timezone|timezone_hour|timezone_minute|x"
        }
        ("timezone", 0, Type::Text) | ("date_trunc", 2, _) => "UTC|America/New_York|MSK|+05:30|abc3|nowhere",
        ("encode" | "decode", 1, _) => "hex|base64|escape|x",
        ("convert_from" | "convert_to", 1, _) => "UTF8|x",
        ("to_char", 1, _) => {
            "|YYYY-MM-DD HH24:MI:SS.US|FMDay DDth Mon IW|999,990.99|FM0009.90|S9.9|9.99EEEE|RN"
        }
        ("format", 0, _) => "|%s|%I %%|%L|%5s.|%-5s.|%1$s%1$L|%2$s|%|%x",
        // PostgreSQL takes seconds to repeat nothing two billion times.
        ("repeat", 1, _) => "0|1|-1|5",
        ("to_date" | "to_timestamp", 0, Type::Text) => {
            "|2024-02-29|2023-02-29| 2024/1/5  13:04:05.25 -03:30|20240105|05 Dec 00|1 4 99|2024-03-31T02:30|12:30 am|x|-44 3 15|99999999999"
        }
        ("to_date" | "to_timestamp", 1, _) => {
            "|YYYY-MM-DD|YYYYMMDD|YYYY-MM-DD HH24:MI:SS.MS TZH:TZM|YYYY MM DD HH24 MI SS FF1|DD Mon YY|MM/DD/YYY|HH:MI PM|YYYY-MM-DD\"T\"HH24:MI|FXYYYY MM|IYYY IW ID|YYYY DDD|YYYY WW|IYYY MM|J|CC YY|SSSS"
        }
        ("to_number", 0, _) => "|12|-12.345|1,234.50|$1,234.5|<5>|12.5-| 4 2|1234567|.5|x",
        ("to_number", 1, _) => "|999|9,999.99|L9G999D99|999PR|99.9S|99.9MI|S99.99|FM0000|99th",
        // PostgreSQL 15 wraps around on overflow, where we refuse.
        ("make_interval", 6, _) => "0|-2.5|0.0000015|NaN",
        ("make_interval", ..) => "0|1|-1|13|100000",
        _ => return None,
    })
}

fn quoted<'a>(values: impl Iterator<Item = &'a str>, ty: Type) -> Vec<String> {
    values.map(|v| format!("'{}'::{ty}", v.replace('\'', "''"))).chain([format!("NULL::{ty}")]).collect()
}

/// The edge values as literals, and NULL.
fn literals(ty: Type) -> Vec<String> {
    quoted(values(ty).iter().copied(), ty)
}

fn types() -> Vec<Type> {
    let arrays = [Type::Int4, Type::Text].into_iter().filter_map(Type::array_of);
    Type::all_scalar().chain(arrays).filter(|t| !values(*t).is_empty()).collect()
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
    "{{1},{2,3}}",
    "[2]={1,2}",
    "[2:1]={1}",
    "{1,}",
    "{N\\ULL, a b }",
    "{{{{{{{1}}}}}}}",
    "{{}}",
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
    "[1,]",
    "[1 2]",
    "01",
    r#"{"a":1,}"#,
    r#"{"a"}"#,
    r#""a\""#,
    r#""\u0000""#,
    r#""\ud83d""#,
    r#""\x""#,
    "1.2.3.4/33",
    "1.2.3.4/8",
    "1.2/16",
    "1::2::3",
];

/// A question: the signature it belongs to, and the expression.
type Question = (String, String);

fn combinations(function: &str, args: &[Type]) -> Vec<Vec<String>> {
    let list =
        |(i, t): (usize, &Type)| words(function, i, *t).map_or(literals(*t), |w| quoted(w.split('|'), *t));
    let lists: Vec<Vec<String>> = args.iter().enumerate().map(list).collect();
    let all: usize = lists.iter().map(Vec::len).product();
    let pick = |mut n: usize| lists.iter().map(|l| (l[n % l.len()].clone(), n /= l.len()).0).collect();
    // A prime stride meets every value of every argument.
    (0..all.min(COMBINATIONS_MAX)).map(|i| pick(i * 2_654_435_761 % all)).collect()
}

fn questions() -> Vec<Question> {
    let mut out = Vec::new();
    let named = |types: &[Type]| types.iter().map(|t| t.sql_name()).collect::<Vec<_>>().join(", ");
    for s in signatures() {
        // Without arguments it tells of the session or the time. The others are keywords, not functions.
        if s.args.is_empty()
            || matches!(
                s.name,
                "trim" | "current_timestamp" | "current_time" | "localtime" | "localtimestamp"
            )
        {
            continue;
        }
        for (i, values) in combinations(s.name, &s.args).into_iter().enumerate() {
            let call = match (s.operator, values.as_slice()) {
                (true, [a, b]) => format!("({a}) {} ({b})", s.name),
                (true, _) => format!("{} ({})", s.name, values.join(", ")),
                _ if s.name == "hstore" || s.args.contains(&Type::Packed(Packed::Hstore)) => {
                    format!("{}({})", s.name, values.join(", "))
                }
                _ => format!("pg_catalog.{}({})", s.name, values.join(", ")),
            };
            let kind = if s.operator { "operator " } else { "" };
            let signature = format!("{kind}{}({})", s.name, named(&s.args));
            if i == 0 {
                out.push((signature.clone(), type_of(&call)));
            }
            out.push((signature, call));
        }
    }
    let types = types();
    for from in &types {
        aggregates(*from, &mut out);
        for to in types.iter().filter(|to| *to != from) {
            let tried = if can_cast(from, to, CastContext::Explicit) { usize::MAX } else { 1 };
            for value in literals(*from).into_iter().take(tried) {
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

/// The type of an expression, which is not evaluated.
fn type_of(expression: &str) -> String {
    format!("pg_typeof(CASE WHEN false THEN {expression} END)")
}

/// Every aggregate over runs of one, two and four edge values.
fn aggregates(ty: Type, out: &mut Vec<Question>) {
    let rows: Vec<String> = literals(ty).iter().map(|v| format!("({v})")).collect();
    for name in aggregate::NAMES {
        let two = *name == "string_agg" || name.ends_with("object_agg") || aggregate::takes_pairs(name);
        let (args, types) = if two { ("v, v", vec![ty, ty]) } else { ("v", vec![ty]) };
        let over =
            |rows: &[String]| format!("(SELECT {name}({args}) FROM (VALUES {}) t(v))", rows.join(", "));
        let signature = format!("aggregate {name}({ty})");
        out.push((signature.clone(), type_of(&over(&rows))));
        if aggregate::aggregate(name, &types).is_ok() {
            out.extend([1, 2, 4].iter().flat_map(|n| rows.windows(*n)).map(|r| (signature.clone(), over(r))));
        }
    }
}

async fn connect(config: &Config) -> Client {
    let client = common::connect(config).await.expect("a connection");
    client.batch_execute("SELECT pg_advisory_xact_lock(1); CREATE EXTENSION IF NOT EXISTS citext; CREATE EXTENSION IF NOT EXISTS hstore SCHEMA public; SET TIME ZONE 'Europe/Berlin'").await.expect("a setting");
    client
}

/// The values of all rows; `Err` is the SQLSTATE behind a `!`.
async fn ask(client: &Client, statement: &str) -> Result<Vec<String>, String> {
    let messages = client.simple_query(statement).await.map_err(|e| {
        format!("!{}", e.code().unwrap_or_else(|| panic!("the connection broke at {statement}: {e}")).code())
    })?;
    let mut out = Vec::new();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            out.extend((0..row.len()).map(|i| row.get(i).unwrap_or("<NULL>").to_owned()));
        }
    }
    Ok(out)
}

async fn their_answers(client: &Client, questions: &[Question]) -> Vec<String> {
    let function = "CREATE FUNCTION pg_temp.answer(q text, OUT a text) LANGUAGE plpgsql AS $$ BEGIN
        EXECUTE 'SELECT CASE WHEN num_nulls(v) = 0 THEN concat(v) ELSE ''<NULL>'' END FROM (SELECT ' || q || ') t(v)' INTO a;
        EXCEPTION WHEN OTHERS THEN a := '!' || SQLSTATE; END $$";
    client.batch_execute(function).await.expect("a function");
    let mut out = Vec::new();
    for part in questions.chunks(1_000) {
        let texts: Vec<&str> = part.iter().map(|q| q.1.as_str()).collect();
        let rows = client.query("SELECT pg_temp.answer(q) FROM unnest($1::text[]) q", &[&texts]).await;
        out.extend(rows.expect("answers").iter().map(|r| r.get::<_, String>(0)));
    }
    out
}

/// What is to succeed is asked in batches; a batch that fails is asked again, one by one.
async fn our_answers(client: &Client, questions: &[Question], want: &[String]) -> Vec<String> {
    let (failing, fine): (Vec<usize>, Vec<usize>) = (0..want.len()).partition(|i| want[*i].starts_with('!'));
    let mut parts: Vec<&[usize]> = fine.chunks(BATCH).chain(failing.chunks(1)).collect();
    let mut out = vec![String::new(); want.len()];
    while let Some(part) = parts.pop() {
        let list: Vec<&str> = part.iter().map(|i| questions[*i].1.as_str()).collect();
        match ask(client, &format!("SELECT {}", list.join(",\n"))).await {
            Ok(answers) => part.iter().zip(answers).for_each(|(i, a)| out[*i] = a),
            Err(code) if part.len() == 1 => out[part[0]] = code,
            Err(_) => parts.extend(part.chunks(1)),
        }
    }
    out
}

/// Runs a test with connections to PostgreSQL and to a new node.
fn with_both(test: impl AsyncFnOnce(Client, Client)) {
    let Some(postgres) = Postgres::start() else {
        return skip("PostgreSQL 15 is not installed");
    };
    let dir = tempfile::tempdir().expect("a directory");
    let server = Server::start(dir.path());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { test(connect(&postgres.config).await, connect(&server.config()).await).await });
}

/// Question, PostgreSQL's answer, ours, and the reason; `*` stands for anything.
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

/// Further such lines, for bugs that PostgreSQL 15.20 no longer has. Each holds where its query gives true.
const MENDED: [(&str, [&str; 4]); 2] = [
    (
        "SELECT '1'::jsonb @? '$a'",
        ["*::jsonb) @* ('*$a)'::jsonpath)", "*", "!42704", "It takes an undefined variable for null."],
    ),
    (
        "SELECT right('a', '-2147483648') = 'a'",
        ["*.right(*'-2147483648'*", "*", "", "It overflows when it negates the count, and cuts nothing off."],
    ),
];

fn fits(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((head, tail)) => {
            let Some(rest) = text.strip_prefix(head) else { return false };
            (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| fits(tail, rest))
        }
    }
}

#[test]
fn answers_are_postgresqls_or_known_to_differ() {
    with_both(compare_answers);
}

async fn compare_answers(theirs: Client, ours: Client) {
    let only = std::env::var("DIFFERENTIAL_ONLY").unwrap_or_default();
    let questions: Vec<Question> = questions().into_iter().filter(|q| q.0.contains(&only)).collect();
    let want = their_answers(&theirs, &questions).await;
    let got = our_answers(&ours, &questions, &want).await;
    let mut known = known();
    for (probe, line) in MENDED {
        if ask(&theirs, probe).await.is_ok_and(|answer| answer == ["t"]) {
            known.push(line);
        }
    }
    let mut needed = vec![false; known.len()];
    let mut wrong: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (((signature, question), want), got) in
        questions.iter().zip(&want).zip(&got).filter(|((_, w), g)| w != g)
    {
        let reason = known.iter().position(|k| fits(k[0], question) && fits(k[1], want) && fits(k[2], got));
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

/// A value of any type in its binary form.
#[derive(Debug, PartialEq)]
struct Binary(Vec<u8>);

type WireError = Box<dyn std::error::Error + Sync + Send>;

impl FromSql<'_> for Binary {
    fn from_sql(_: &wire::Type, raw: &[u8]) -> Result<Binary, WireError> {
        Ok(Binary(raw.to_vec()))
    }

    fn accepts(_: &wire::Type) -> bool {
        true
    }
}

impl ToSql for Binary {
    fn to_sql(&self, _: &wire::Type, out: &mut BytesMut) -> Result<IsNull, WireError> {
        out.extend_from_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &wire::Type) -> bool {
        true
    }

    wire::to_sql_checked!();
}

#[test]
fn binary_forms_are_postgresqls() {
    with_both(async |theirs, ours| {
        let mut wrong = Vec::new();
        let row = "SELECT ROW(1, NULL::text, ARRAY[true])";
        let [want, got] = [theirs.query_one(row, &[]).await, ours.query_one(row, &[]).await]
            .map(|r| r.expect(row).get::<_, Binary>(0));
        assert_eq!(got, want);
        // A statement takes a label that was added after it was prepared.
        ours.batch_execute("CREATE TYPE e AS ENUM ('a')").await.expect("a type");
        let (echo, label) = (ours.prepare("SELECT $1::e").await.expect("a statement"), Binary(b"b".to_vec()));
        ours.batch_execute("ALTER TYPE e ADD VALUE 'b'").await.expect("a label");
        assert_eq!(ours.query_one(&echo, &[&label]).await.expect("the label").get::<_, Binary>(0), label);
        for ty in types() {
            for value in literals(ty) {
                let row = theirs.query_one(&format!("SELECT {value}"), &[]).await.expect(&value);
                let want: Option<Binary> = row.get(0);
                let row = ours.query_one(&format!("SELECT {value}, $1::{ty}"), &[&want]).await.expect(&value);
                let got: [Option<Binary>; 2] = [row.get(0), row.get(1)];
                if got.iter().any(|g| *g != want) {
                    wrong.push(format!("{value}\t{want:?}\t{got:?}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

/// A line of a script is a statement when it ends in a semicolon, else expressions that are parted by ` ; `.
#[test]
fn scripts_answer_as_postgresql_does() {
    with_both(async |theirs, ours| {
        let dir =
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/differential")).expect("scripts");
        let mut wrong = Vec::new();
        for path in
            dir.map(|f| f.expect("a file").path()).filter(|p| p.extension().is_some_and(|e| e == "sql"))
        {
            let script = std::fs::read_to_string(path).expect("a script");
            for line in script.lines().filter(|l| !l.is_empty() && !l.starts_with("--")) {
                for part in line.split(" ; ") {
                    let statement =
                        if line.ends_with(';') { part.to_owned() } else { format!("SELECT {part}") };
                    let (want, got) = (ask(&theirs, &statement).await, ask(&ours, &statement).await);
                    if want != got {
                        wrong.push(format!("{statement}\n  {want:?}\n  {got:?}"));
                    }
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}
