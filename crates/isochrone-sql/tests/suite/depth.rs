//! Statements that are long or deep: every kind of expression, query, join, list and DDL element, inside each other and in
//! a row, is answered or refused. Nothing leaves its stack, which would end the process and this test.

use isochrone_syntax::stack::STACK_BYTES_MIN;

use super::*;

/// A kind of text of any size: `open` n times, `middle`, `close` n times. In `open`, `{}` is the number of the repetition,
/// `{+}` the next one; in `after`, `{}` is n.
struct Shape {
    name: &'static str,
    before: &'static str,
    open: &'static str,
    middle: &'static str,
    close: &'static str,
    after: &'static str,
    /// PostgreSQL, or we, have no such thing at any size.
    refused: Option<&'static str>,
    /// A size near the limits that takes no long time.
    large: usize,
}

const fn shape(
    name: &'static str,
    before: &'static str,
    open: &'static str,
    middle: &'static str,
    close: &'static str,
    after: &'static str,
) -> Shape {
    Shape { name, before, open, middle, close, after, refused: None, large: 1_900 }
}

const fn refused(code: &'static str, shape: Shape) -> Shape {
    Shape { refused: Some(code), ..shape }
}

const fn slow(shape: Shape) -> Shape {
    Shape { large: 300, ..shape }
}

impl Shape {
    fn text(&self, n: usize) -> String {
        let mut out = self.before.to_string();
        for i in 0..n {
            if self.open.contains('{') {
                let next = self.open.replace("{+}", &(i + 1).to_string());
                out.push_str(&next.replace("{}", &i.to_string()));
            } else {
                out.push_str(self.open);
            }
        }
        out.push_str(self.middle);
        out.push_str(&self.close.repeat(n));
        out.push_str(&self.after.replace("{}", &n.to_string()));
        out
    }
}

const SHAPES: &[Shape] = &[
    // Inside each other.
    shape("brackets", "select ", "(", "1", ")", ""),
    shape("subscripts of jsonb", "select ('[]'::jsonb)", "[0]", "", "", ""),
    slow(shape("fields of rows", "select ", "(row(", "1", ")).f1", "")),
    slow(shape("slices", "select ", "(", "array[1]", ")[1:1]", "")),
    shape("trims", "select ", "trim(from ", "'a'", ")", ""),
    shape("substrings", "select ", "substring(", "'a'", " for 1)", ""),
    slow(shape("collations", "select 'a'", "::text collate \"C\"", "", "", "")),
    slow(shape("values as operands", "select ", "(values (", "1", "))", "")),
    slow(shape("quantifiers", "select ", "true >= any (array[", "true", "])", "")),
    slow(shape("blocks", "do $$ ", "begin ", "null;", " exception when others then end;", " $$")),
    shape("steps", "do $$ declare x int; begin ", "x := {}; ", "", "", "end $$"),
    slow(shape("guarded subqueries", "select ", "coalesce(null, ", "(select 1)", ")", "")),
    shape("brackets and operators", "select ", "1 + (", "1", ")", ""),
    slow(shape("all precedences", "select ", "(true or true and not 1 < 1 + 1 * 1 ^ (", "1", "))::int", "")),
    slow(shape("scalar subqueries", "select ", "(select ", "1", ")", "")),
    shape("subqueries in from", "select * from ", "(select * from ", "(select 1 as x) q", ") q", ""),
    slow(shape("subqueries in where", "select 1 ", "where 1 = (select 1 ", "", ")", "")),
    slow(shape(
        "correlated",
        "select 1 from j ",
        "where exists (select 1 from j k where k.id = j.id) and exists (select 1 from j ",
        "",
        ")",
        "",
    )),
    slow(shape("exists", "select ", "exists (select ", "1", ")", "")),
    slow(shape("not exists", "select ", "not exists (select ", "1", ")", "")),
    slow(shape("in subquery", "select ", "true in (select ", "true", ")", "")),
    slow(shape("any subquery", "select ", "true = any (select ", "true", ")", "")),
    slow(shape("array subquery", "select ", "cardinality(array(select ", "1", "))", "")),
    shape("case conditions", "select ", "case when ", "true", " then true end", ""),
    shape("case results", "select ", "case when true then ", "1", " end", ""),
    shape("case else", "select ", "case when false then 1 else ", "1", " end", ""),
    shape("case operands", "select ", "case ", "1", " when 1 then 1 end", ""),
    shape("functions", "select ", "abs(", "1", ")", ""),
    refused("42803", shape("aggregates", "select ", "sum(", "1", ")", "")),
    shape("aggregates of subqueries", "select ", "(select sum(", "1", "))", ""),
    shape("coalesce", "select ", "coalesce(null, ", "1", ")", ""),
    shape("casts", "select ", "cast(", "1", " as int)", ""),
    refused("54000", shape("arrays", "select ", "array[", "1", "]", "")),
    shape("lists", "select ", "true in (", "true", ")", ""),
    shape("between", "select ", "1 between 0 and (", "1", ")::int", ""),
    refused("42883", shape("rows", "select ", "(1, ", "1", ")", " = (1, 1)")),
    shape("not", "select ", "not ", "true", "", ""),
    shape("signs", "select ", "- ", "1", "", ""),
    shape("prefix operators", "select ", "@ ", "1", "", ""),
    shape("prefix and infix", "select ", "~ 1 + ", "1", "", ""),
    refused("42601", shape("intervals", "select ", "interval ", "'1 day'", "", "")),
    slow(shape("set operations in brackets", "select 1 ", "union (select 1 ", "", ")", "")),
    shape("with in with", "", "with c as (", "select 1 as x", ") select * from c", ""),
    slow(shape("joins in brackets", "select count(*) from ", "(j a{} join ", "j", " on true)", "")),
    slow(shape("joins without brackets", "select count(*) from j ", "join j a{} ", "", "on true ", "")),
    refused("42601", shape("explain", "explain ", "explain ", "select 1", "", "")),
    slow(shape("explain of subqueries", "explain select ", "(select ", "1", ")", "")),
    refused("42601", shape("if", "", "if true then ", "select 1", "; end if", "")),
    slow(shape("lateral subqueries", "select 1 ", "from abs(1) a, lateral (select a as b ", "", ") q", "")),
    slow(shape("windows", "select ", "(select rank() over (order by ", "1", "))", "")),
    slow(shape("sets of sets", "select ", "generate_series(1, ", "1", ")", "")),
    shape("grouping sets", "select 1 group by ", "grouping sets (", "()", ")", ""),
    slow(shape(
        "recursion",
        "",
        "with recursive r(n) as ((",
        "select 1",
        ") union select n from r) table r",
        "",
    )),
    // In a row.
    slow(shape("lateral functions", "select 1 from abs(1) f0", ", abs(f{}) f{+}", "", "", "")),
    slow(shape("many windows", "select 1", ", rank() over (order by {})", "", "", "")),
    shape("sum", "select 1", " + 1", "", "", ""),
    shape("sum of a column", "select count(*) from generate_series(1, 3) g where g > g", " + 1", "", "", ""),
    shape("concatenation", "select 'a'", " || 'a'", "", "", ""),
    shape("and", "select count(*) from j where id = 1", " and id = 1", "", "", ""),
    shape("or", "select count(*) from j where id = 1", " or id = 1", "", "", ""),
    shape("and or", "select count(*) from j where id = 1", " and id = 1 or id = {}", "", "", ""),
    shape("or in brackets", "select count(*) from j where id = 1", " or (id = 1 and id < {})", "", "", ""),
    shape("and not", "select true", " and not false", "", "", ""),
    shape("minus a sign", "select 1", " - -1", "", "", ""),
    shape("comparisons of tests", "select 1", " is null", "", "", ""),
    shape("isnull", "select 1", " isnull", "", "", ""),
    shape("in", "select true", " in (true)", "", "", ""),
    shape("casts in a row", "select 1", "::int", "", "", ""),
    shape("long type names", "select 1", "::double precision", "", "", ""),
    shape("time zones", "select now()", " at time zone 'UTC'", "", "", ""),
    shape("array types", "select null::int", "[]", "", "", ""),
    refused("54000", shape("subscripts", "select ('{1}'::int[])", "[1]", "", "", "")),
    shape("collations in a row", "select 'a'", " collate \"C\"", "", "", ""),
    slow(shape("quantifiers and tests", "select true", " < any ('{t}') is null", "", "", "")),
    refused("42601", shape("reserved words", "select 1", " + where", "", "", "")),
    refused("42601", shape("reserved collations", "select 'a'", " collate where", "", "", "")),
    shape("union all", "select 1", " union all select 1", "", "", ""),
    shape("union", "select 1", " union select 1", "", "", ""),
    slow(shape("except and intersect", "select 1", " except select 2 intersect select 1", "", "", "")),
    shape(
        "with queries",
        "with c0 as (select 1 as x)",
        ", c{+} as (select x from c{})",
        "",
        "",
        " select x from c{}",
    ),
    slow(shape("left joins", "select count(*) from j", " left join j a{} on a{}.id = j.id", "", "", "")),
    slow(shape("inner joins", "select count(*) from j", " join j a{} on a{}.id = j.id", "", "", "")),
    slow(shape("tables", "select 1 from j", ", j a{}", "", "", "")),
    refused("42601", shape("dots", "select a", ".a", "", "", "")),
    // Lists.
    shape("in list", "select 1 in (1", ", {}", "", "", ")"),
    shape("in list of expressions", "select id in (1", ", id + 1", "", "", ") from j"),
    shape("values", "select count(*) from (values (1)", ", ({})", "", "", ") v"),
    shape("insert", "insert into many values (1)", ", (1)", "", "", ""),
    shape("array", "select cardinality(array[1", ", 1", "", "", "])"),
    shape("whens", "select case", " when false then 1", "", "", " end"),
    shape("arguments", "select coalesce(null", ", null", "", "", ")"),
    shape("targets", "select 1", ", 1", "", "", ""),
    shape("wide rows", "select (1", ", 1", ") < (1", ", 1", ")"),
    shape("group by", "select count(*) from j group by id", ", id + {}", "", "", ""),
    shape("order by", "select count(*) from j order by 1", ", 1", "", "", ""),
    shape("empty statements", "select 1", " ;", "", "", ""),
    // DDL.
    shape("columns", "create table x (a int", ", a{} int", "", "", "); drop table x"),
    shape("default", "create table x (a int default 1", " + 1", "", "", "); drop table x"),
    shape("nested default", "create table x (a int default ", "abs(", "1", ")", "); drop table x"),
    shape("check", "create table x (a int check (a > 0", " and a > 0", "", "", ")); drop table x"),
    slow(shape(
        "generated",
        "create table x (a int, b int generated always as (a",
        " + a",
        "",
        "",
        ") stored); insert into x values (0); drop table x",
    )),
    slow(shape(
        "index key",
        "create table x (a int); create index on x ((a",
        " + a",
        "",
        "",
        ")); insert into x values (0); delete from x where a = 0; drop table x",
    )),
    slow(shape(
        "conflict target",
        "create table x (a int unique); insert into x values (0) on conflict (a) where 0 = a",
        " + a",
        "",
        "",
        " do nothing; drop table x",
    )),
    slow(shape("checks", "create table x (a int", ", check (a > {})", "", "", "); drop table x")),
    slow(shape("keys", "create table x (a int", ", unique (a)", "", "", "); drop table x")),
    slow(shape("as", "create table x as select ", "(select ", "1", ")", " as x; drop table x")),
    slow(shape("schema elements", "begin; create schema s", " create sequence q{}", "", "", "")),
    shape("drop", "drop table if exists x", ", x{}", "", "", ""),
    shape("prepare", "prepare p as select ", "(", "1", ")", "; execute p; deallocate p"),
    shape("cursor", "begin; declare c cursor for select 1", " + 1", "", "", "; fetch c; rollback"),
    shape("copy", "copy (select ", "(", "1", ")", ") to stdout"),
];

/// 54000, 54001 and 54011: too long, too deep, too many columns.
const LIMITS: [&str; 3] = ["54000", "54001", "54011"];

async fn try_shapes(shapes: &[Shape]) {
    // A budget would refuse the longest texts before they reach the parser.
    let db = super::database_with(super::TestStore::default().kv(), super::Budget::unlimited());
    let mut client = Client::new(&db).await;
    client.ok("create table j (id int primary key); create table many (a int)").await;
    for shape in shapes {
        for n in [100, shape.large, 10_000, 100_000] {
            let out = client.run(&shape.text(n)).await;
            let code = out.lines().find_map(|l| l.strip_prefix("ERROR ")).map(|l| &l[..5]);
            let expected = match code {
                None => shape.refused.is_none(),
                Some(c) if shape.refused == Some(c) => true,
                Some(c) => n > 100 && LIMITS.contains(&c),
            };
            assert!(expected, "{} {n}: {}", shape.name, out.chars().take(300).collect::<String>());
            client.run("rollback; deallocate all; drop table if exists x").await;
            assert_eq!(client.rows("select 1").await, ["1"], "{} {n}", shape.name);
        }
    }
}

#[test]
fn long_and_deep_statements_are_answered_or_refused() {
    let parts = SHAPES.chunks(SHAPES.len().div_ceil(4)).map(|shapes| {
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.expect("a runtime").block_on(try_shapes(shapes));
        };
        // The smallest stack that a thread has which runs statements.
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES_MIN).spawn(run);
        thread.expect("a thread")
    });
    let parts: Vec<_> = parts.collect();
    for part in parts {
        part.join().expect("every statement of this part is answered or refused");
    }
}

#[tokio::test]
async fn a_statement_may_be_shallower_than_what_it_runs() {
    let mut client = Client::new(&database()).await;
    let sum = "1".to_string() + &" + 1".repeat(5_000);
    client
        .ok(&format!("create table t (id int primary key, a int default {sum}, check (a < {sum} + 1))"))
        .await;
    client.ok("insert into t (id) values (1); insert into t values (2, default), (3, 4)").await;
    assert_eq!(client.rows("select * from t order by id").await, ["1|5001", "2|5001", "3|4"]);
    assert!(client.run("insert into t values (4, 6000)").await.contains("ERROR 23514"));
    client.ok(&format!("prepare p as select {sum} + $1::int")).await;
    assert_eq!(client.rows("execute p(1)").await, ["5002"]);
}
