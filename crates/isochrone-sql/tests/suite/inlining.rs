//! Inlined SQL functions reach indexes, and mean what their calls do.

use super::*;

const SCHEMA: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, customer int, placed int, state text);
    CREATE INDEX by_customer ON orders (customer, placed);
    CREATE INDEX by_state ON orders (state);
    INSERT INTO orders SELECT i, i % 100, -i, CASE WHEN i < 4 THEN 'open' END FROM generate_series(1, 2000) i;
    CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT n + $1';
    CREATE FUNCTION is_open(s text) RETURNS bool IMMUTABLE RETURN s = 'open' AND s IS NOT NULL;
    CREATE FUNCTION orders_of(customer int) RETURNS SETOF orders STABLE LANGUAGE sql
        AS 'SELECT * FROM orders WHERE customer = orders_of.customer;';
    CREATE FUNCTION latest(c int, n int DEFAULT 1) RETURNS TABLE (id bigint) STABLE LANGUAGE sql
        BEGIN ATOMIC SELECT id FROM orders_of(c) ORDER BY placed LIMIT $2; END";

async fn shop(db: &Arc<Frontend>) -> Client {
    let mut c = Client::new(db).await;
    c.ok(SCHEMA).await;
    c.ok("ANALYZE").await;
    c
}

/// With and without inlining, a query gives these rows or this error code.
async fn answers(c: &mut Client, sql: &str, expected: &str) {
    for rules in ["inline_functions", ""] {
        c.ok(&format!("SET disabled_planner_rules = '{rules}'")).await;
        if expected.starts_with("ERROR") {
            let out = c.run(sql).await;
            assert!(out.contains(expected), "{sql} without '{rules}': {out}");
        } else {
            assert_eq!(c.rows(sql).await.join(" "), expected, "{sql} without '{rules}'");
        }
    }
}

async fn uses(c: &mut Client, sql: &str, index: &str) -> bool {
    c.rows(&format!("EXPLAIN {sql}")).await.concat().contains(index)
}

#[tokio::test]
async fn bodies_reach_indexes() {
    let mut c = shop(&database()).await;
    for (sql, index, rows) in [
        ("SELECT sum(placed) FROM orders WHERE is_open(state)", "by_state", "-6"),
        ("SELECT placed FROM orders WHERE id = twice(21)", "orders_pkey", "-42"),
        ("SELECT id FROM orders_of(5) ORDER BY placed LIMIT 3", "by_customer", "1905 1805 1705"),
        ("SELECT * FROM latest(twice(2), 2)", "by_customer", "1904 1804"),
        ("SELECT id FROM (VALUES (1), (2)) v (c), latest(c) ORDER BY 1", "by_customer", "1901 1902"),
        ("UPDATE orders SET customer = customer WHERE is_open(state)", "by_state", ""),
    ] {
        answers(&mut c, sql, rows).await;
        assert!(uses(&mut c, sql, index).await, "{sql}");
    }
    c.ok("SET disabled_planner_rules = 'inline_functions'").await;
    assert!(!uses(&mut c, "SELECT * FROM orders_of(5)", "by_customer").await);
}

#[tokio::test]
async fn calls_keep_their_meaning() {
    let mut c = shop(&database()).await;
    c.ok("CREATE SEQUENCE s; CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE FUNCTION or_zero(n int) RETURNS int STRICT RETURN coalesce(n, 0);
        CREATE FUNCTION one(n int) RETURNS int STRICT RETURN 1;
        CREATE FUNCTION minus(a int, b int) RETURNS int RETURN -b + a;
        CREATE FUNCTION checked(n int) RETURNS positive RETURN n;
        CREATE FUNCTION inverse(n int) RETURNS int RETURN 1 / n;
        CREATE FUNCTION hour() RETURNS int SET timezone = 'Asia/Tokyo'
            RETURN extract(hour FROM to_timestamp(0));
        CREATE FUNCTION fact(n int) RETURNS int IMMUTABLE LANGUAGE sql
            AS 'SELECT CASE WHEN n < 2 THEN 1 ELSE n * fact(n - 1) END';
        CREATE FUNCTION doubled(n int) RETURNS SETOF int STABLE LANGUAGE sql
            AS 'WITH w AS (SELECT n AS x) SELECT a.x + b.x FROM w a, w b';
        SET check_function_bodies = off;
        CREATE FUNCTION broken() RETURNS int LANGUAGE sql AS 'SELECT id'")
        .await;
    for (sql, expected) in [
        ("SELECT or_zero(NULL), one(NULL), minus(5, 3), hour(), fact(5)", "∅|∅|2|9|120"),
        ("SELECT twice(nextval('s')::int) % 2", "0"),
        ("SELECT checked(0)", "ERROR 23514"),
        ("SELECT inverse(0), broken() FROM orders WHERE id = 0", ""),
        ("SELECT broken() FROM orders", "ERROR 42703"),
        ("SELECT count(*) FROM orders GROUP BY is_open(state) HAVING is_open(state)", "3"),
        ("SELECT count(*) FROM generate_series(1, 3) n, latest(1, n)", "6"),
        ("SELECT a, b FROM doubled(4) a, doubled(a) b", "8|16"),
        ("WITH orders AS (SELECT 1) SELECT count(*) FROM orders_of(5)", "20"),
    ] {
        answers(&mut c, sql, expected).await;
    }
    answers(&mut c, &format!("SELECT {}1{}", "twice(".repeat(20), ")".repeat(20)), "1048576").await;
}

#[tokio::test]
async fn a_body_has_the_rights_of_the_current_role() {
    let mut c = shop(&database()).await;
    c.ok("CREATE ROLE ann; CREATE VIEW v AS SELECT id FROM orders_of(5); GRANT SELECT ON v TO ann;
        REVOKE ALL ON FUNCTION twice FROM PUBLIC")
        .await;
    c.ok("SET ROLE ann").await;
    answers(&mut c, "SELECT twice(1)", "ERROR 42501").await;
    answers(&mut c, "SELECT * FROM v", "ERROR 42501").await;
    c.ok("RESET ROLE; GRANT SELECT ON orders TO ann; ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
        CREATE POLICY p ON orders USING (id < 100); SET ROLE ann")
        .await;
    answers(&mut c, "SELECT * FROM v", "5").await;
    c.ok("RESET ROLE; ALTER FUNCTION orders_of SECURITY DEFINER; SET ROLE ann").await;
    answers(&mut c, "SELECT count(*) FROM v", "20").await;
}

#[tokio::test]
async fn plans_follow_definitions_and_the_search_path() {
    let mut c = shop(&database()).await;
    c.ok("CREATE VIEW v AS SELECT twice(2) AS n; PREPARE q AS SELECT n FROM v").await;
    assert_eq!(c.rows("EXECUTE q").await, ["4"]);
    c.ok("CREATE OR REPLACE FUNCTION twice(n int) RETURNS int RETURN n * 3").await;
    assert_eq!(c.rows("EXECUTE q").await, ["6"]);
    answers(&mut c, "DROP FUNCTION twice", "ERROR 2BP01").await;
    c.ok("CREATE SCHEMA o; CREATE TABLE o.orders AS SELECT * FROM orders WHERE id < 10;
        SET search_path = o")
        .await;
    // The recorded body finds its function, whose quoted body finds the other table.
    answers(&mut c, "SELECT * FROM public.latest(5)", "5").await;
}

#[tokio::test]
async fn indexes_over_calls_still_match() {
    let mut c = shop(&database()).await;
    c.ok("ALTER FUNCTION twice IMMUTABLE; CREATE UNIQUE INDEX doubled ON orders (twice(placed));
        CREATE INDEX still_open ON orders (placed) WHERE is_open(state)")
        .await;
    assert!(uses(&mut c, "SELECT * FROM orders WHERE twice(placed) = -4", "doubled").await);
    assert!(uses(&mut c, "SELECT * FROM orders WHERE is_open(state) AND placed = -1", "still_open").await);
    let insert = "INSERT INTO orders VALUES (0, 0, -1) ON CONFLICT (twice(placed)) DO NOTHING RETURNING id";
    answers(&mut c, insert, "").await;
}

#[tokio::test]
async fn the_rows_of_a_function_are_not_locked() {
    let db = database();
    let (mut a, mut b) = (shop(&db).await, Client::new(&db).await);
    a.ok("BEGIN; SELECT * FROM (SELECT f.id FROM orders o, orders_of(5) f WHERE o.id = 1) s FOR UPDATE")
        .await;
    answers(&mut b, "SELECT id FROM orders WHERE id = 5 FOR UPDATE NOWAIT", "5").await;
    answers(&mut b, "SELECT id FROM orders WHERE id = 1 FOR UPDATE NOWAIT", "ERROR 55P03").await;
}
