//! Vectors against what pgvector answers, and vector indexes against exact searches.

use isochrone_catalog::vector_index::VectorIndex;
use isochrone_kv::TxnOptions;

use super::*;

const ORIGIN: &str = "'[0.3,-0.2,0.6]'";
const POINT: &str = "array[sin(g), sin(g * 1.7), sin(g * 2.9)]";

async fn with_empty_index(db: &Arc<Frontend>) -> Client {
    let mut c = Client::new(db).await;
    c.ok("create extension vector; create table t (id int primary key, v vector(3))").await;
    c.ok("create index on t using hnsw (v vector_l2_ops)").await;
    c.ok("set enable_seqscan = off").await;
    c
}

fn insert(first: usize, last: usize) -> String {
    format!("insert into t select g, {POINT} from generate_series({first}, {last}) g")
}

/// A function in place of the operator makes the search exact.
async fn assert_exact(c: &mut Client, condition: &str, limit: usize) {
    let query =
        |distance: String| format!("select {distance} from t where {condition} order by 1 limit {limit}");
    let (indexed, exact) = (query(format!("v <-> {ORIGIN}")), query(format!("l2_distance(v, {ORIGIN})")));
    assert!(c.run(&format!("explain {indexed}")).await.contains("Order By"), "{indexed}");
    assert_eq!(c.rows(&indexed).await, c.rows(&exact).await, "{indexed}");
}

#[tokio::test(start_paused = true)]
async fn types_operators_and_definitions() {
    queries::as_recorded("vectors").await;
}

#[tokio::test]
async fn an_index_that_grows_from_nothing_has_every_row_once() {
    let mut c = with_empty_index(&database()).await;
    for round in 0..8 {
        c.ok(&insert(round * 300 + 1, round * 300 + 300)).await;
        c.ok(&format!("delete from t where id % 17 = {round}")).await;
        c.ok(&format!("update t set id = -id, v = v + v where id > 0 and id % 19 = {round}")).await;
        c.ok(&format!("update t set v = null where id % 97 = {round}")).await;
        for step in ["select", "vacuum t"] {
            c.ok(step).await;
            assert_exact(&mut c, "true", 5_000).await;
            assert_exact(&mut c, "id % 50 = 3", 20).await;
            assert_eq!(c.rows("select count(*) from isochrone.index_faults").await, ["0"]);
        }
    }
}

#[tokio::test]
async fn lists_split_where_new_rows_gather() {
    let mut c = with_empty_index(&database()).await;
    c.ok(&format!("{}; update t set v = v + '[50,50,50]'; set hnsw.ef_search = 1", insert(1, 3_000))).await;
    for sql in ["vacuum t", &insert(3_001, 5_500), "vacuum t"] {
        c.ok(sql).await;
    }
    assert_exact(&mut c, "true", 1).await;
    let plan = c.run(&format!("explain analyze select id from t order by v <-> {ORIGIN} limit 1")).await;
    let compared = plan.split(" index entries").next().and_then(|before| before.rsplit(' ').next());
    assert!(compared.unwrap().parse::<usize>().unwrap() < 600, "{plan}");
}

#[tokio::test]
async fn pages_have_every_row_once() {
    let mut c = with_empty_index(&database()).await;
    c.ok("create table p (id int primary key, v vector(24)); set hnsw.ef_search = 1").await;
    let point = "array(select sin(g / 2 * d * d) from generate_series(1, 24) d)";
    c.ok(&format!("insert into p select g, {point} from generate_series(2, 2001) g")).await;
    c.ok("create index on p using hnsw (v vector_l2_ops)").await;
    c.ok("analyze p; reset enable_seqscan").await;
    for (condition, keys, rows) in [("true", "1", 2_000), ("id % 4 > 0", "1, id desc", 1_500)] {
        let query = format!("select v <-> '{:?}', id from p where {condition} order by {keys}", [1; 24]);
        assert!(c.run(&format!("explain {query} limit 7 offset 1400")).await.contains("Order By"));
        c.ok("begin; set local enable_seqscan = off").await;
        let mut seen = std::collections::BTreeSet::new();
        for limit in [7; 12].into_iter().chain([1, 300, 2_000]) {
            let page = c.rows(&format!("{query} limit {limit} offset {}", seen.len())).await;
            assert!(page.is_sorted_by_key(|row| row.split('|').next().unwrap().parse::<f64>().unwrap()));
            assert!(page.into_iter().all(|row| seen.insert(row)), "{query} after {}", seen.len());
        }
        assert_eq!(seen.len(), rows);
        c.ok("commit").await;
    }
}

#[tokio::test]
async fn further_keys_break_ties() {
    let mut c = with_empty_index(&database()).await;
    c.ok(&format!("{}; update t set v = {ORIGIN} where id <= 100", insert(1, 500))).await;
    let query = format!("select id from t order by v <-> {ORIGIN}, id desc limit 2");
    assert!(c.run(&format!("explain {query}")).await.contains("Order By"));
    assert_eq!(c.rows(&query).await, ["100", "99"]);
}

#[tokio::test]
async fn sparse_elements_that_cancel_in_their_hash_are_found() {
    let mut c = with_empty_index(&database()).await;
    c.ok("create table s (id int primary key, v sparsevec(3000))").await;
    c.ok("insert into s select g, format('{%s:1,2053:1}/3000', 301 - g)::sparsevec from generate_series(1, 300) g").await;
    c.ok("create index on s using hnsw (v sparsevec_cosine_ops)").await;
    assert_eq!(c.rows("select id from s order by v <=> '{2:1,2053:1}/3000' limit 1").await, ["299"]);
}

#[tokio::test]
async fn equal_vectors_do_not_split_for_ever() {
    let mut c = with_empty_index(&database()).await;
    for first in [0, 1_000, 2_000] {
        c.ok(&format!("insert into t select {first} + g, '[1,1,1]' from generate_series(1, 600) g")).await;
        c.ok("vacuum t").await;
    }
    assert_exact(&mut c, "true", 2_000).await;
}

#[tokio::test]
async fn maintenance_aborts_no_transaction_and_changes_no_snapshot() {
    for level in ["read committed", "repeatable read", "serializable"] {
        let db = database();
        let (mut c, mut other) = (with_empty_index(&db).await, Client::new(&db).await);
        c.ok(&insert(1, 400)).await;
        c.ok(&format!("begin isolation level {level}")).await;
        c.ok(&format!("update t set v = {ORIGIN} where id = 7; delete from t where id = 8")).await;
        assert_exact(&mut c, "true", 500).await;
        other.ok("vacuum t").await;
        assert_exact(&mut c, "true", 500).await;
        c.ok("commit").await;
        assert_exact(&mut c, "true", 500).await;
    }
}

#[tokio::test]
async fn an_old_snapshot_does_not_evict_the_newest_lists() {
    let db = database();
    let mut c = with_empty_index(&db).await;
    let catalog = db.catalog().current();
    let index = catalog.tables().find_map(|table| VectorIndex::of(table, table.indexes.first()?)).unwrap();
    let mut readers = Vec::new();
    for first in [1, 401] {
        c.ok(&insert(first, first + 399)).await;
        c.ok("vacuum t").await;
        readers.push(db.store().begin(TxnOptions::default()));
    }
    let mut read = async |n: usize| db.vectors.directory(&index, &mut *readers[n]).await.unwrap();
    let (new, old) = (read(1).await, read(0).await);
    assert_eq!((old.rows(), new.rows()), (400, 800));
    assert!(Arc::ptr_eq(&new, &read(1).await) && Arc::ptr_eq(&old, &read(0).await));
    (0..2).for_each(|_| db.vectors.sweep(|_| true));
    assert_eq!([&old, &new].map(Arc::strong_count), [1, 2]);
}

#[tokio::test]
async fn a_serializable_search_conflicts_with_a_new_row() {
    let db = database();
    let (mut c, mut other) = (with_empty_index(&db).await, Client::new(&db).await);
    for (id, session) in [(1, &mut c), (2, &mut other)] {
        session.ok("begin; set local enable_seqscan = off").await;
        session.ok(&format!("select id from t order by v <-> {ORIGIN} limit 1")).await;
        session.ok(&insert(id, id)).await;
    }
    assert!((c.run("commit").await + &other.run("commit").await).contains("40001"));
}

#[tokio::test]
async fn a_search_goes_on_past_the_rows_that_a_policy_hides() {
    let mut c = with_empty_index(&database()).await;
    c.ok(&insert(1, 600)).await;
    c.ok("vacuum t").await;
    c.ok("create role reader; grant select on t to reader; alter table t enable row level security").await;
    c.ok("create policy few on t using (id % 100 = 0); set role reader").await;
    assert_exact(&mut c, "true", 10).await;
}
