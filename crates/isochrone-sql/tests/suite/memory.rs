//! What statements hold is counted, bounded, and given back. These have no temporary files; `spill` has.

use super::*;

const SHARE: usize = 24 << 20;

fn small() -> (Arc<Frontend>, Arc<Budget>) {
    let memory = Budget::new(2 * SHARE, SHARE);
    (database_with(TestStore::default().kv(), memory.clone()), memory)
}

/// Each keeps some hundred thousand rows, or some large ones.
const TOO_LARGE: &[&str] = &[
    "select g from generate_series(1, 900000) g order by -g, g",
    "select count(*) from generate_series(1, 900000) g group by g",
    "select distinct g from generate_series(1, 900000) g",
    "select g from generate_series(1, 900000) g union select 1",
    "select 1 intersect select g from generate_series(1, 900000) g",
    "select count(distinct g) from generate_series(1, 900000) g",
    "select array_agg(g) from generate_series(1, 900000) g",
    "select array_agg(g order by -g) from generate_series(1, 900000) g",
    "select string_agg(repeat('x', 1000000), '') from generate_series(1, 60) g",
    "select array_agg(repeat('x', 1000000 + g)) from generate_series(1, 60) g",
    "select string_to_array(repeat('x,', 4000000), ',')",
    "select count(*) from generate_series(1, 900000) a join generate_series(1, 900000) b on a = b + 0",
    "select count(*) from generate_series(1, 2) a left join generate_series(1, 1900000) b on a > b",
    "with w as materialized (select g, 'some text' || g as t from generate_series(1, 900000) g) select count(*) from w a, w b where a.g = 1 and b.g = 1",
    "select 1 where 1000000 in (select g from generate_series(1, 900000) g)",
    "select array(select g from generate_series(1, 900000) g) is null",
    "insert into t select g from generate_series(1, 900000) g returning id, id",
    "declare c cursor with hold for select g, md5(g::text) from generate_series(1, 900000) g",
    "select * from (values (1, repeat('x', 9000000)), (2, repeat('y', 9000000)), (3, repeat('z', 9000000))) v order by 1",
    "select repeat('x', 50000000)",
    "select lpad('x', 60000000)",
    "select format('%30000000s', 'x')",
    "select replace(repeat('x', 1000000), 'x', repeat('y', 50))",
];

#[tokio::test]
async fn what_does_not_fit_is_refused_and_given_back() {
    let (db, memory) = small();
    let mut c = Client::new(&db).await;
    c.ok("create table t (id int primary key)").await;
    for sql in TOO_LARGE {
        let out = c.run(sql).await;
        assert!(out.contains("ERROR 53200 out of memory\nDETAIL "), "{sql}\n{out:.300}");
        assert!(out.contains("--memory"), "{sql}\n{out:.300}");
        assert!(memory.used() < 2 << 20, "{sql}: {} bytes are still held", memory.used());
        assert_eq!(c.rows("select count(*) from t").await, ["0"]);
    }
}

#[tokio::test]
async fn what_passes_through_needs_no_room() {
    let (db, memory) = small();
    let mut c = Client::new(&db).await;
    for (sql, answer) in [
        ("select sum(length(repeat('x', 1000000 + g))) from generate_series(1, 300) g", "300045150"),
        ("select count(x) from (select repeat('x', 1000000 + g) from generate_series(1, 300) g) q(x)", "300"),
        ("select max(repeat('x', 100000 + g)) is null from generate_series(1, 1000) g", "f"),
        ("select count(*) from generate_series(1, 3000000)", "3000000"),
        ("select g from generate_series(1, 900000) g order by -g limit 1", "900000"),
        (
            "select count(*) from (select (select repeat('x', 1000000 + g)) from generate_series(1, 100) g) q",
            "100",
        ),
        ("select count(*) from unnest(array(select g from generate_series(1, 100000) g))", "100000"),
    ] {
        assert_eq!(c.rows(sql).await, [answer], "{sql}");
        assert!(memory.used() < 2 << 20, "{sql}: {} bytes are still held", memory.used());
    }
}

#[tokio::test]
async fn a_session_shows_what_it_holds() {
    let (db, _) = small();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    let held = format!("select memory > 3000000 from isochrone.sessions where pid = {}", a.session.pid());
    assert_eq!(b.rows(&held).await, ["f"]);
    a.ok("declare c cursor with hold for select g, repeat('x', 100) from generate_series(1, 20000) g").await;
    assert_eq!(b.rows(&held).await, ["t"]);
    a.ok("close c").await;
    assert_eq!(b.rows(&held).await, ["f"]);
}

#[tokio::test]
async fn plans_take_a_small_part() {
    let (db, memory) = small();
    let mut c = Client::new(&db).await;
    for i in 0..2_000 {
        c.ok(&format!("select {i} + {i} + {i} + {i} + {i} + {i} + {i} + {i}")).await;
    }
    assert!(db.plans().len() > 100 && memory.used() < 4 << 20, "{} plans, {memory:?}", db.plans().len());
}
