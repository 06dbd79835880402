//! Statements that leave a row's large columns alone (ADR 104).

use super::*;

/// The second table has the same rows, but for short texts.
const SET_UP: &str = "
    create function long(text) returns text language sql immutable as 'select repeat(md5($1), 300)';
    create table large (id int primary key, n int check (n < 1000), k int unique, a text not null, b text);
    create index on large (n);
    create table small (like large including all);
    insert into large select i, 0, -i, long('a' || i), long('b' || i) from generate_series(1, 12) i;
    insert into small select i, 0, -i, md5('a' || i), md5('b' || i) from generate_series(1, 12) i";

/// `TABLE`, `TEXT` and `$` stand for the table, the function that makes its texts, and a number.
const STEPS: [&str; 19] = [
    "update TABLE set n = n + 1 where id = $",
    "update TABLE set n = n + 1 where id > $ returning id, n",
    "update TABLE set k = k - 100 where k = -$",
    "update TABLE set n = n + 2 where n < $ returning id, left(b, 32)",
    "update TABLE set a = TEXT('x$') where id = $",
    "update TABLE set a = coalesce(b, a), b = a where id <= $",
    "update TABLE set b = null where id = $",
    "update TABLE set id = id + 20 where id = $",
    "update TABLE t set n = (select count(*) from TABLE o where o.a < t.a) where id = $",
    "update TABLE set n = 1000 where id = $",
    "with u as (update TABLE set n = n + 1 where id = $) select left(a, 32) from TABLE where id = $",
    "insert into TABLE values ($, 0, null, TEXT('y'), TEXT('z$')) on conflict (id) do update set n = TABLE.n + 1",
    "delete from TABLE where id = $ and n > 6 returning left(a, 32)",
    "select id, n, left(a, 32), right(b, 32) from TABLE order by id desc",
    "select left(a, 32) from TABLE where n = $ order by id",
    "select right(a, 32) from TABLE where id = $ for update",
    "select sum(n) from TABLE",
    "savepoint s",
    "rollback to s",
];

/// The lines of an answer in order, without the detail of an error.
fn lines(answer: String) -> Vec<String> {
    let lines = answer.lines().filter(|line| !line.starts_with("DETAIL"));
    let mut lines = Vec::from_iter(lines.map(|line| line.replace("large", "small")));
    lines.sort();
    lines
}

#[tokio::test(start_paused = true)]
async fn large_columns_behave_like_small_ones() {
    for (seed, layout) in (0..).zip(LAYOUTS) {
        let (fixture, random) = (layout.start(2).await, SplitMix64::new(seed));
        let mut clients = [fixture.client(0).await, fixture.client(1).await];
        clients[0].ok(SET_UP).await;
        for round in 0..60 {
            let level = ["read committed", "repeatable read", "serializable", ""][round % 4];
            let mut steps = Vec::from_iter((0..6).map(|_| {
                STEPS[random.below(STEPS.len() as u64) as usize]
                    .replace('$', &(1 + random.below(12)).to_string())
            }));
            if !level.is_empty() {
                steps.insert(0, format!("begin isolation level {level}; savepoint s"));
                steps.push("commit".into());
            }
            steps.push("select id, n, k, left(a, 32), left(b, 32) from TABLE".into());
            let (client, mut answers) = (&mut clients[random.below(2) as usize], [Vec::new(), Vec::new()]);
            for ((table, text), answers) in
                [("large", "long"), ("small", "md5")].into_iter().zip(&mut answers)
            {
                for step in &steps {
                    answers
                        .push(lines(client.run(&step.replace("TABLE", table).replace("TEXT", text)).await));
                }
            }
            assert_eq!(answers[0], answers[1], "{layout:?}: {steps:#?}");
            let is_whole = "select bool_and(a = repeat(left(a, 32), 300)) is not false from large";
            assert_eq!(client.rows(is_whole).await, ["t"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_of_small_columns_buffers_no_large_one() {
    let mut c = Client::new(&database_with(TestStore::default().kv(), Budget::new(1 << 30, 4 << 20))).await;
    c.ok("create table t (id int primary key, n int, doc text)").await;
    for id in 0..40 {
        c.ok(&format!("insert into t values ({id}, 0, repeat('x', 200000))")).await;
    }
    // The statement may take 4 MiB, and its WITH query keeps it from writing in rounds.
    c.ok("begin; with u as (update t set n = n + 1 returning n) select sum(n) from u").await;
    assert_eq!(c.rows("select n, length(doc) from t where id = 7").await, ["1|200000"]);
    c.ok("commit").await;
    assert_eq!(c.rows("select sum(n), sum(length(doc)) from t").await, ["40|8000000"]);
}

#[tokio::test(start_paused = true)]
async fn a_row_is_unchanged_whichever_columns_its_scan_and_its_lock_omit() {
    for layout in LAYOUTS {
        let fixture = layout.start(2).await;
        let mut clients = [fixture.client(0).await, fixture.client(1).await];
        let rows = "select i, 0, repeat('x', i / 3000 * 9000) from generate_series(1, 3020) i";
        clients[0].ok("create table t (id int primary key, n int, doc text); create sequence s").await;
        clients[0].ok(&format!("insert into t {rows}")).await;
        for client in &mut clients {
            client.ok("begin isolation level read committed").await;
            client.ok("update t set n = nextval('s') where n >= 0 and id % 2 = 0; commit").await;
            let drawn = "select max(n) - min(n) + 1, sum(length(doc)) from t where id % 2 = 0";
            assert_eq!(client.rows(drawn).await, ["1510|99000"], "{layout:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn errors_history_and_undo_have_whole_rows() {
    let mut c = Client::new(&database()).await;
    c.ok(SET_UP).await;
    let start = c.rows("select left(a, 64) from large where id = 1").await.remove(0);
    for condition in ["id = 1", "id < 2"] {
        let said = c.run(&format!("update large set n = 1000 where {condition}")).await;
        assert!(said.contains(&format!("DETAIL Failing row contains (1, 1000, -1, {start}..., ")), "{said}");
    }
    let digest = "select md5(string_agg(large::text, '' order by id)) from large";
    let (before, rows) = (c.rows("select cluster_timestamp()").await.remove(0), c.rows(digest).await);
    c.ok("update large set n = 5, b = long('new')").await;
    let changes = format!("from isochrone.changes('{before}')");
    assert_eq!(c.rows(&format!("select distinct length(new->>'a') {changes}")).await, ["9600"]);
    let txn = c.rows(&format!("select distinct txn {changes}")).await.remove(0);
    c.ok(&format!("select isochrone.revert('{txn}', '{before}')")).await;
    assert_eq!(c.rows(digest).await, rows);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_s_ddl_sees_the_columns_that_its_updates_have_omitted() {
    let mut c = Client::new(&database()).await;
    c.ok(SET_UP).await;
    let changes = [
        "create index on large (md5(a))",
        "alter table large alter n type bigint",
        "alter table large drop b",
        "alter table large add c text generated always as (right(a, 32)) stored",
    ];
    for (n, change) in (1..).zip(changes) {
        c.ok(&format!("begin; update large set n = n + 1; {change}; update large set n = n + 1; commit"))
            .await;
        let alike =
            "select count(*), min(l.n) from large l join small s using (id) where l.a = repeat(s.a, 300)";
        assert_eq!(c.rows(alike).await, [format!("12|{}", 2 * n)], "{change}");
    }
}
