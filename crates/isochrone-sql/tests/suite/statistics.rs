//! Statistics: when they are gathered, how near they come, and what plans make of them.

use super::*;

async fn fill(c: &mut Client, table: &str, values: &str, rows: usize) {
    c.ok(&format!("INSERT INTO {table} SELECT {values} FROM generate_series(1, {rows}) i")).await;
}

async fn plan(c: &mut Client, sql: &str) -> String {
    c.rows(&format!("EXPLAIN {sql}")).await.join("\n")
}

async fn number(c: &mut Client, sql: &str) -> f64 {
    c.rows(sql).await[0].parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn plans_under_statistics_answer_as_postgresql() {
    super::queries::as_recorded("statistics").await;
}

#[tokio::test(start_paused = true)]
async fn a_join_samples_a_large_table_and_a_point_read_does_not() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE TABLE t (a int, b int, g int, PRIMARY KEY (a, b))").await;
    fill(&mut c, "t", "i / 4, i % 4, i % 50", 20_000).await;
    c.ok("SELECT * FROM t WHERE a = 1 AND b = 1").await;
    assert_eq!(c.rows("SELECT count(*) FROM pg_stats").await, ["0"]);
    plan(&mut c, "SELECT 1 FROM t x JOIN t y USING (g)").await;
    let rows = number(&mut c, "SELECT reltuples FROM pg_class WHERE relname = 't'").await;
    assert!((15_000.0..25_000.0).contains(&rows), "{rows}");
    let distinct = |column| format!("SELECT n_distinct FROM pg_stats WHERE attname = '{column}'");
    assert_eq!(number(&mut c, &distinct("g")).await, 50.0);
    // Equal values of `a` are neighbours.
    let part = -number(&mut c, &distinct("a")).await;
    assert!((0.2..0.3).contains(&part), "{part}");
}

#[tokio::test(start_paused = true)]
async fn kept_plans_follow_a_table_that_grows() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE TABLE t (id int PRIMARY KEY, k int, v int); CREATE INDEX ON t (k)").await;
    c.ok("PREPARE q AS SELECT count(v) FROM t WHERE k = 1").await;
    assert!(plan(&mut c, "EXECUTE q").await.contains("t_k_idx"));
    fill(&mut c, "t", "i, least(i, 1) + i / 2990, i", 3000).await;
    // The first run finds the table larger than its plan believed.
    assert_eq!(c.rows("EXECUTE q").await, ["2989"]);
    assert!(plan(&mut c, "EXECUTE q").await.contains("Seq Scan"));
    assert!(plan(&mut c, "SELECT count(v) FROM t WHERE k = 2").await.contains("t_k_idx"));
}

#[tokio::test]
async fn conditions_reach_scans_and_indexes() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE TABLE big (id int PRIMARY KEY, g int); CREATE TABLE small (id int)").await;
    fill(&mut c, "big", "i, i % 10", 2000).await;
    fill(&mut c, "small", "i", 5).await;
    c.ok("ANALYZE").await;
    let semi = plan(&mut c, "SELECT g FROM big WHERE id IN (SELECT id FROM small)").await;
    assert!(semi.contains("Index Scan using big_pkey"), "{semi}");
    let or = "SELECT 1 FROM big x, big y WHERE (x.id = 1 AND y.id = 2) OR (x.id = 3 AND y.id = 4)";
    let or = plan(&mut c, or).await;
    assert!(!or.contains("Seq Scan"), "{or}");
    // What is taken out of an OR never fails for a row that the join drops.
    let guarded = "SELECT count(*) FROM small s JOIN big b USING (id)
        WHERE (s.id = 1 AND 10 / b.g = 10) OR (s.id = 2 AND 10 / b.g = 5)";
    assert_eq!(c.rows(guarded).await, ["2"]);
    let counted = "ANALYZE SELECT (SELECT sum(id) FROM big y WHERE y.g < x.g) FROM big x";
    let counted = plan(&mut c, counted).await;
    assert!(counted.contains("loops=10)"), "{counted}");
}

#[tokio::test(start_paused = true)]
async fn a_table_that_was_made_from_a_query_is_planned_by_its_size_at_once() {
    let mut c = Client::new(&database()).await;
    for kind in ["", "TEMP"] {
        c.ok(&format!("BEGIN; CREATE {kind} TABLE t AS SELECT generate_series(1, 5000) n")).await;
        assert!(plan(&mut c, "SELECT * FROM t").await.contains("rows=5000"), "{kind}");
        c.ok("ROLLBACK").await;
    }
}
