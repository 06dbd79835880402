//! OP5: what goes through temporary files gives what it gives in memory.

use isochrone_kv::TempSpace;

use super::*;

const SHARE: usize = 4 << 20;
/// 30,000 rows. `k` repeats and has NULLs; `hot` has one value in the later two thirds.
const TABLES: &str = "create type mood as enum ('sad', 'glad');
    create table t (id int primary key, k int, hot int, s text);
    insert into t select g, nullif(g * 7919 % 20011, 0) * nullif(sign(g % 5), 0), least(g, 10000), md5(g::text) || repeat('x', 80)
    from generate_series(1, 30000) g";

const SAMPLE_STEPS_MAX: usize = 10_000;

/// Queries whose rows come in a certain order. Each needs the disk in a share.
const ORDERED: &[&str] = &[
    "select id, s from t order by k desc nulls last",
    "select id, s from t order by hot % 3, -k nulls first limit 20000 offset 7",
    "select * from (select id, k, repeat(s, 1000) from t where id < 70 offset 0) q order by k",
    "select * from (select k, s, id::numeric / 7, id::float4, array[[k, id]], array[s], to_jsonb(id), 'glad'::mood, array['sad'::mood], int4range(0, id),
         id::bit(9), point(id, 1), '10.0.0.0/8'::cidr, 'a'::char(3), make_interval(id), 't'::regclass, null, id::money
     from t where id < 9000 offset 0) q order by k",
    "select s, to_jsonb(r), rs from (select * from (select k, s, case when id % 99 = 0 then q end r, case when id % 98 = 0 then array[row(id, k)] end rs
         from (select id, k, s from t) q offset 0) i order by k) o",
    "select distinct on (k, hot) id, s from t order by k, hot, s",
    "select distinct s from (select s from t union all select s || (id % 2) from t union all select s || '1' from t) u",
    "select s, k from t union select s, hot from t union select s, k from t",
    "select s from t except select s from t where id < 50",
    "select a.id, b.s from t a left join t b on a.k = b.k + 0 and b.id % 3 > 0 order by a.id",
    "select id, sum(k) over (partition by s order by id) from t",
];

/// Those whose rows may come in any.
const UNORDERED: &[&str] = &[
    "select k, count(*), min(s), array_agg(id), string_agg(left(s, 2), '' order by s), count(distinct hot) from t where k > 0 group by k",
    "select hot + 0, sum(id) filter (where id % 2 = 0), max(s) from t group by 1",
    "select k, hot, grouping(k, hot), count(*) from t group by cube (k, hot)",
    "select a.s, b.s from t a join t b on a.k + 0 = b.k + 0",
    "select a.id, b.s from t a full join t b on a.k = b.k + 15000",
    "select a.id, b.s from (select * from t where id < 0) a full join t b on a.k = b.k",
    "select g, (select count(*) from (select distinct s || g from t) d) from generate_series(1, 3) g",
    // The hash table of the lookups is given up midway, over groups whose order depends on the memory that was free.
    "select g, (select sum(id) || ' ' || count(s) from (select id % 16 p, id, s, count(*) from t group by id + 0, id, s offset 0) q where q.p = g)
     from generate_series(0, 3) g",
];

async fn spilling(disk_bytes: u64) -> (Client, Arc<Budget>, Arc<TempSpace>) {
    let (memory, temp) =
        (Budget::new(4 * SHARE, SHARE), TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), disk_bytes));
    let store = TestStore::with(Options { temp: Some(temp.clone()), ..Options::default() });
    let mut c = Client::new(&database_with(store.kv(), memory.clone())).await;
    c.ok(TABLES).await;
    (c, memory, temp)
}

#[tokio::test]
async fn rows_are_the_same_as_in_memory() {
    let (mut large, (mut small, memory, temp)) = (Client::new(&database()).await, spilling(u64::MAX).await);
    large.ok(TABLES).await;
    let at_rest = memory.used() + (1 << 20);
    for sql in ORDERED.iter().chain(UNORDERED) {
        let (mut expected, mut got) = (large.rows(sql).await, small.rows(sql).await);
        if UNORDERED.contains(sql) {
            expected.sort();
            got.sort();
        }
        assert!(
            !got.is_empty() && got == expected,
            "{sql}: {:?}",
            got.iter().zip(&expected).find(|(a, b)| a != b)
        );
        let plan = small.run(&format!("explain analyze {sql}")).await;
        assert!(plan.contains("Disk Usage"), "{plan}");
        // A sample that the statement has started in the background holds memory until it ends.
        for _ in (0..SAMPLE_STEPS_MAX).take_while(|_| memory.used() >= at_rest) {
            tokio::task::yield_now().await;
        }
        assert!(temp.bytes() == 0 && memory.used() < at_rest, "{sql}: {temp:?} {memory:?}");
    }
}

#[tokio::test]
async fn a_join_whose_order_nobody_needs_does_not_keep_its_output() {
    let (mut c, ..) = spilling(32 << 20).await;
    let sql = "select count(*), max(a.s) = max(b.s) from t a join t b on a.id % 2000 = b.id % 2000";
    assert_eq!(c.rows(sql).await, ["450000|t"]);
}

#[tokio::test]
async fn many_runs_are_merged_in_passes() {
    let (mut c, ..) = spilling(u64::MAX).await;
    let sql = "select count(*), count(*) filter (where g <> (n - 1) % 400 * 1000 + (n - 1) / 400)
        from (select g, nextval('n') n from (select g from generate_series(0, 399999) g order by g % 1000 offset 0) s) q";
    c.ok("create sequence n cache 100000").await;
    assert_eq!(c.rows(sql).await, ["400000|0"]);
}

#[tokio::test]
async fn the_disk_has_a_bound_and_a_cursor_that_is_closed_gives_it_back() {
    let (mut c, _, temp) = spilling(8 << 20).await;
    c.ok("begin; declare c cursor for select s from t order by k; fetch 1 from c").await;
    assert!(temp.bytes() > 1 << 20, "{temp:?}");
    c.ok("close c; commit").await;
    assert_eq!(temp.bytes(), 0);
    assert!(c.run("select s || g from t, generate_series(1, 9) g order by 1").await.contains("ERROR 53100"));
    assert_eq!(temp.bytes(), 0);
}

/// Each keeps more rows than a share holds, and gives few.
const KEPT: &[&str] = &[
    "select sum(n), max(s), max(l) from (select s, row_number() over () n, lag(s, 9000) over () l from t) q",
    "select sum(m), max(s) from (select s, sum(id) over (order by id rows between 9 preceding and 9 following) m from t) q",
    "with l as (select *, row(id, s) r from t) select (select count(*) from l), max(s), max(to_jsonb(r)->>'f2') from l",
    "select count(distinct s), count(distinct s || id % 2), sum(distinct id), count(distinct (k, s)) from t",
    "select id % 3, count(distinct left(s, 4) || repeat('y', 200)) from t group by 1 order by 1",
    "create function walk() returns bigint language plpgsql as
     $$ declare r record; n bigint := 0; begin for r in select * from t loop n := n + r.id + length(r.s); end loop; return n; end $$",
    "select walk()",
    "begin",
    "declare held scroll cursor with hold for select * from t order by id",
    "commit",
    "fetch last from held",
    "fetch absolute 15000 from held",
    "fetch backward 2 from held",
    "close held",
    "with u as (update t set k = id returning *) select sum(k), max(s) from u",
    "create table seen (n bigint, s text)",
    "create function see() returns trigger language plpgsql as
     $$ begin if new.id % 9000 = 0 then insert into seen values (new.k - old.k, new.s); end if; return null; end $$",
    "create function see_all() returns trigger language plpgsql as
     $$ begin insert into seen select sum(k), max(s) from changed; return null; end $$",
    "create trigger a after update on t for each row execute function see()",
    "create trigger b after update on t referencing new table changed for each statement execute function see_all()",
    "update t set k = 2 * k",
    "select * from seen order by n",
];

/// Runs the statements with much memory and with little. One that must fail has its code in a comment.
async fn agree(statements: &[&str]) {
    let (mut large, (mut small, _, temp)) = (Client::new(&database()).await, spilling(u64::MAX).await);
    large.ok(TABLES).await;
    for sql in statements {
        let (expected, got) = (large.run(sql).await, small.run(sql).await);
        let error = sql.split_once("-- ").map(|(_, code)| format!("ERROR {code}"));
        assert!(error.map_or(!got.contains("ERROR"), |error| got.contains(&error)), "{sql}: {got}");
        assert_eq!(got, expected, "{sql}");
    }
    assert_eq!(temp.bytes(), 0);
}

#[tokio::test]
async fn rows_that_are_kept_for_later_spill_too() {
    agree(KEPT).await;
}

#[tokio::test]
async fn the_sets_of_routines_spill() {
    agree(&[
        "create function words(n int) returns setof text language plpgsql immutable as
         $$ begin for i in 1..n loop return next i || repeat('x', 200); end loop; end $$",
        "create function whole() returns setof t language plpgsql as
         $$ begin return query select * from t order by id; return next null; return query table t; end $$",
        "create function pairs(out id int, out a t[]) returns setof record language sql as 'select id, array[t] from t'",
        "select count(*), sum(n), count(*) filter (where w = n || repeat('x', 200)) from words(30000) with ordinality f(w, n)",
        "select count(distinct a), count(b) from (select words(30000) a, words(20000) b) q",
        "select count(*), count(id), sum(k), max(s) from whole()",
        "select * from whole() offset 29999 limit 3",
        "select g, (select count(*) from words(g * 10000)) from generate_series(0, 3) g",
        "select sum(id), max(a[1].s) from pairs()",
    ])
    .await;
}

#[tokio::test]
async fn deferred_triggers_spill_and_keep_their_order() {
    agree(&[
        "create table seen (n serial, name text, id int, s text)",
        "create function see() returns trigger language plpgsql as
         $$ begin if new.id % 6000 < 2 then insert into seen (name, id, s) values (tg_name, new.id, old.s); end if; return null; end $$",
        "create constraint trigger a after update on t initially deferred for each row execute function see()",
        "create constraint trigger b after update on t deferrable for each row execute function see()",
        "begin",
        "update t set k = 1 where id <= 15000",
        "savepoint p",
        "update t set k = 2 where id > 20000",
        "set constraints a immediate",
        "select name, id, s from seen order by n",
        "rollback to p",
        "update t set k = 3 where id between 17000 and 19000",
        "commit",
        "select name, id, s from seen order by n",
    ])
    .await;
}

#[tokio::test]
async fn long_upserts_and_merges_know_the_rows_that_they_have_changed() {
    agree(&[
        "create table u (s text primary key, n int)",
        "insert into u select s, id from t on conflict (s) do update set n = 0",
        "insert into u select s, id from t on conflict (s) do update set n = u.n + excluded.n",
        "insert into u select s, id from t union all select s, 0 from t where id = 25000
         on conflict (s) do update set n = 0 -- 21000",
        "insert into u select s, id from t union all select s, 0 from t where id = 5
         on conflict (s) do update set n = 0 -- 21000",
        "merge into u using t on u.s = t.s when matched and id % 9 = 0 then delete when matched then update set n = n + 1",
        "merge into u using (select s from t union all select s from t where id = 5) t on u.s = t.s
         when matched then update set n = 0 -- 21000",
        "with first as (update u set n = -n returning 1) delete from u where n > 100",
        "select count(*), sum(n) from u",
    ])
    .await;
}

#[tokio::test]
async fn the_arguments_of_aggregates_spill() {
    agree(&[
        "select md5(string_agg(left(s, 3), '' order by s desc)), md5(array_agg(id order by k nulls first, s)::text) from t",
        "select percentile_disc(array[0, 0.37, 1]) within group (order by s), mode() within group (order by hot || right(s, 80)),
             percentile_cont(0.123) within group (order by k desc) from t",
        "select id % 3, percentile_disc(0.5) within group (order by s), md5(string_agg(distinct left(s, 3), '')) from t group by 1 order by 1",
        "select sum(hashtext(a)), sum(hashtext(b)) from
             (select string_agg(s, '' order by s) a, string_agg(s, '') b from (select * from t order by id offset 0) t group by id % 100) q",
        "select sum(hashtext(a::text)) from (select array_agg(s) a from (select * from t order by id offset 0) t group by id % 100) q",
        "create function mix(text, text) returns text language plpgsql as 'begin return md5($1 || $2); end'",
        "create aggregate mixed(text) (sfunc = mix, stype = text, initcond = '')",
        "select id % 2, mixed(s order by k, id) from t group by 1 order by 1",
    ])
    .await;
}

#[tokio::test]
async fn the_rows_of_subqueries_spill() {
    agree(&[
        "select count(*), count(*) filter (where s in (select s from t where id % 7 > 0)) from t where id % 9 = 0",
        "select count(*) from t where id % 9 = 0 and s not in (select s from t where id % 7 > 0)",
        "select (k, s) in (select k, s from t where id % 7 > 0), count(*) from t where id % 151 = 0 group by 1 order by 1",
        "select null::text in (select s from t), 'x' not in (select nullif(s, md5('30000') || repeat('x', 80)) from t)",
        "select id, s < all (select s from t where id > 9), s <= any (select s from t) from t where id < 4 order by id",
        "select (select s from t) -- 21000",
    ])
    .await;
}
