//! Inverted indexes find what a scan of the table finds, and read little for it.

use super::*;

fn document(random: &SplitMix64, depth: u64) -> String {
    let members = |keyed: bool| {
        let member = |_| {
            format!(
                "{}{}",
                if keyed { ["\"a\": ", "\"b\": ", "\"1.0\": "][random.below(3) as usize] } else { "" },
                document(random, depth - 1)
            )
        };
        (0..random.below(3)).map(member).collect::<Vec<_>>().join(", ")
    };
    match random.below(1 + 2 * depth) {
        0 => ["1", "1.0", "10", "0", "-0.0", "\"a\"", "\"1.0\"", "null", "true"][random.below(9) as usize]
            .to_owned(),
        1 | 3 => format!("[{}]", members(false)),
        _ => format!("{{{}}}", members(true)),
    }
}

#[tokio::test]
async fn an_index_finds_what_a_scan_finds() {
    let (mut c, random) = (Client::new(&database()).await, SplitMix64::new(5));
    let json = || format!("'{}'", document(&random, 3));
    let array = || {
        format!(
            "'{{{}}}'",
            Vec::from_iter(
                (0..random.below(4)).map(|_| ["1", "1.0", "2", "3", "null"][random.below(5) as usize])
            )
            .join(",")
        )
    };
    c.ok("create table t (k serial primary key, j jsonb, p jsonb, a numeric[]); create index on t using gin (j, a); insert into t default values").await;
    for _ in 0..100 {
        c.ok(&format!("insert into t (j, p, a) values ({}, {}, {})", json(), json(), array())).await;
    }
    c.ok("create index on t using gin (p jsonb_path_ops)").await;
    c.ok("begin; create index on t using gin ((p -> 'a')) where k > 9; commit").await;
    for round in 0..25 {
        let (j, a) = (json(), array());
        c.ok(&format!("update t set j = p, p = {j}, a = {a}, k = k + {round} % 2 * 1000 where k % 25 = {round}; delete from t where k = 50 + {round}")).await;
        for condition in [
            "j @> J",
            "J <@ p",
            "p -> 'a' @> J and k > 9",
            "j ? 'a'",
            "j ?| '{b,1.0,null}'",
            "j ?& '{a,b,null}'",
            "a @> A",
            "a <@ A",
            "A && a and j @> J",
        ] {
            let condition = condition.replace('J', &j).replace('A', &a);
            let by_index = format!("select k from t where {condition} order by k + 0");
            assert!(round > 0 || c.run(&format!("explain {by_index}")).await.contains("_idx"), "{condition}");
            assert_eq!(
                c.rows(&by_index).await,
                c.rows(&format!("select k from t where ({condition})::int = 1")).await,
                "{condition}"
            );
        }
    }
    let join = "select count(*) from t x join t y on (y.j @> x.p)";
    assert_eq!(c.rows(join).await, c.rows(&format!("{join}::int = 1")).await);
}

#[tokio::test]
async fn a_rare_term_beside_a_frequent_one_reads_little() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t as select jsonb_build_object('all', 1, 'n', g % 600) as j from generate_series(1, 6000) g; create index on t using gin (j)").await;
    let [entries, rows] = read_by(&mut c, r#"select * from t where j @> '{"all": 1, "n": 7}'"#).await;
    assert!(entries < 90 && rows == 10, "{entries} {rows}");
}

/// The entries and the rows that a query reads through an inverted index.
async fn read_by(c: &mut Client, query: &str) -> [u32; 2] {
    let plan = c.run(&format!("explain analyze {query}")).await;
    let line = plan.lines().find(|l| l.contains("index entries")).expect(&plan);
    Vec::from_iter(line.split(' ').filter_map(|w| w.parse::<u32>().ok())).try_into().expect(&plan)
}

#[tokio::test]
async fn a_search_reads_only_the_rows_that_match() {
    let mut c = Client::new(&database()).await;
    c.ok("create extension btree_gist; create table t as select g / 200 as room, left(md5(n::text), 10) as s,
            ('all w' || n || 'x' || repeat(' most', (n <> 77)::int))::tsvector as w,
            int8range(n * 100, n * 100 + 1 + g % 97) as r, '10.0.0.0/24'::inet + 256 * n as net
        from (select g, g % 200 as n from generate_series(0, 1999) g) x;
        create index on t using gin (w, s gin_trgm_ops); create index on t using gist (r, room, net inet_ops)")
        .await;
    for (rest, entries_max) in [
        ("where w @@ 'all <-> w77x'", 100),
        ("where w @@ 'w77:* | missing'", 10),
        ("where w @@ 'all & !most'", 4000),
        ("where s ilike '%DD2C79%'", 200),
        ("where s ~ '^28d(d2|ff)c'", 400),
        ("where s % '28dd2c795'", 1000),
        ("where r && '[7700,7750)'", 50),
        ("where net >> '10.0.77.9'", 10),
        ("join generate_series(0, 9) g on room = g and r @> (g * 100)::int8", 50),
    ] {
        let [entries, rows] = read_by(&mut c, &format!("select * from t {rest}")).await;
        assert!(entries <= entries_max && rows == 10, "{rest}: {entries} entries, {rows} rows");
    }
    c.ok("set work_mem = 64").await;
    assert_eq!(c.rows("select count(*) from t where w @@ 'w:* & a:* & !most'").await, ["10"]);
}

fn text_query(random: &SplitMix64, depth: u64) -> String {
    const TERMS: [&str; 12] =
        ["m2", "m3", "m7", "m50", "m701", "early", "late", "none", "m7:*", "m2:A", "m2", "m3"];
    let operand = || text_query(random, depth - 1);
    match random.below(if depth == 0 { 1 } else { 9 }) {
        0 | 1 => TERMS[random.below(TERMS.len() as u64) as usize].to_owned(),
        2 => format!("!{}", operand()),
        n => format!("({} {} {})", operand(), ["&", "&", "&", "|", "|", "<->"][n as usize - 3], operand()),
    }
}

#[tokio::test]
async fn long_lists_are_merged_in_both_directions() {
    let (mut c, random) = (Client::new(&database()).await, SplitMix64::new(9));
    c.ok("create extension btree_gin; create table t (k text primary key, n int, w tsvector);
        insert into t select (1000 + g / 9) || repeat('x', g % 9 * 3), g % 2, to_tsvector('simple',
            (select string_agg('m' || m, ' ') from unnest('{2,3,7,50,701}'::int[]) m where g % m = 0)
            || case when g < 700 then ' early' when g > 1500 then ' late' else '' end)
        from generate_series(1, 2500) g; create index on t using gin (n, w)")
        .await;
    for round in 0..90 {
        let condition = format!("w @@ '{}'{}", text_query(&random, 3), ["", "", " and n = 1"][round % 3]);
        let mut all = c.rows(&format!("select k from t where ({condition})::int = 1 order by k")).await;
        let count = c.rows(&format!("select count(*) from t where {condition}")).await;
        assert_eq!(count, [all.len().to_string()], "{condition}");
        for direction in ["asc", "desc"] {
            let limit = [3, 40, 3000][random.below(3) as usize];
            let query = format!("select k from t where {condition} order by k {direction} limit {limit}");
            assert!(c.run(&format!("explain {query}")).await.contains("_idx"), "{query}");
            assert_eq!(c.rows(&query).await, all[..limit.min(all.len())], "{query}");
            all.reverse();
        }
    }
}

#[tokio::test]
async fn many_matches_are_counted_and_paged_without_their_rows() {
    let mut c = Client::new(&database()).await;
    c.ok(
        "create table t (k int primary key, s text); create index on t using gin (to_tsvector('simple', s));
        insert into t select g, 'all m' || g % 2 from generate_series(1, 2000) g; analyze t",
    )
    .await;
    let search = "from t, plainto_tsquery('all m1') q where to_tsvector('simple', s) @@ q";
    assert_eq!(read_by(&mut c, &format!("select count(*) {search}")).await[1], 0);
    assert_eq!(c.rows(&format!("select count(*) {search} and s < 'a'")).await, ["0"]);
    let newest = format!("select k, q {search} order by k desc limit 2");
    let [entries, rows] = read_by(&mut c, &newest).await;
    assert!(entries < 100 && rows == 2, "{entries} {rows}");
    assert_eq!(c.rows(&format!("{newest} for update of t")).await, ["1999|'m1'", "1997|'m1'"]);
}

#[tokio::test]
async fn a_repeated_query_follows_its_syntax_and_configuration() {
    let mut c = Client::new(&database()).await;
    c.ok("create text search configuration own (copy = english)").await;
    let both = "select plainto_tsquery('own', 'red cats'), phraseto_tsquery('own', 'red cats')";
    assert_eq!(c.rows(both).await, ["'red' & 'cat'|'red' <-> 'cat'"]);
    c.ok("alter text search configuration own alter mapping for asciiword with simple").await;
    assert_eq!(c.rows(both).await, ["'red' & 'cats'|'red' <-> 'cats'"]);
}

#[tokio::test]
async fn an_index_says_what_it_does_not_speed_up() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (p point, r int4range)").await;
    assert_eq!(c.run("create index on t using gist (r)").await, "CREATE INDEX\n");
    let out = c.run("create index i on t using gist (r, p)").await;
    assert!(out.contains("index \"i\" does not speed up any operator on column \"p\""), "{out}");
}
