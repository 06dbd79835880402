//! Plans and the rows that they read, against the recordings in `plans/`.
//!
//! A case is a line `# title`, a line `> statement`, and its plan. `ISOCHRONE_RECORD=1` writes the plans anew.

use isochrone_types::planner::{Method, Rule};

use super::*;

const EXPLAIN: &str = "EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF)";
/// Leaves nothing but whole scans, sorts and hash tables.
const NAIVE: &str = "SET LOCAL disabled_planner_rules = 'all'; SET LOCAL enable_indexscan = off;
    SET LOCAL enable_bitmapscan = off; SET LOCAL enable_nestloop = off;
    SET LOCAL plan_cache_mode = force_generic_plan";

async fn shop(layout: Layout) -> Client {
    let mut c = layout.client().await;
    c.ok(&read_script("plans/tables")).await;
    c.ok("ANALYZE").await;
    c
}

/// The rows of a statement, which is rolled back.
async fn try_out(c: &mut Client, settings: &str, sql: &str) -> Vec<String> {
    c.ok(&format!("BEGIN; {settings}")).await;
    let mut rows = c.rows(sql).await;
    c.ok("ROLLBACK").await;
    if !sql.starts_with("EXPLAIN") && !sql.rsplit(')').next().is_some_and(|end| end.contains("ORDER BY")) {
        rows.sort();
    }
    rows
}

/// Each case must also give the rows of a naive plan. Where its title begins with the name of a rule or of a
/// setting, turning that off must change the plan.
async fn as_recorded(file: &str) -> Vec<String> {
    let (script, mut c) = (read_script(&format!("plans/{file}")), shop(Layout::Plain).await);
    let mut tiny = shop(Layout::Tiny).await;
    let (mut recording, mut titles) = (String::new(), Vec::new());
    for case in script.split("\n\n") {
        let [title, sql] = [0, 1].map(|n| &case.lines().nth(n).expect(case)[2..]);
        let (explain, name) = (format!("{EXPLAIN} {sql}"), title.split(':').next().unwrap_or_default());
        let (plan, rows) = (try_out(&mut c, "", &explain).await, try_out(&mut c, "", sql).await);
        assert_eq!(rows, try_out(&mut c, NAIVE, sql).await, "{sql}");
        assert_eq!(rows, try_out(&mut tiny, "", sql).await, "on tiny shards: {sql}");
        let off = match name.starts_with("enable_") {
            true => Some(format!("SET LOCAL {name} = off")),
            false => Rule::parse_list(name).map(|_| format!("SET LOCAL disabled_planner_rules = '{name}'")),
        };
        if let Some(off) = off {
            assert_ne!(plan, try_out(&mut c, &off, &explain).await, "{title}");
            assert_eq!(rows, try_out(&mut c, &off, sql).await, "{title}");
        }
        recording += &format!("# {title}\n> {sql}\n{}\n\n", plan.join("\n"));
        titles.push(name.to_owned());
    }
    recording.pop();
    if std::env::var_os("ISOCHRONE_RECORD").is_some() {
        std::fs::write(format!("tests/suite/plans/{file}.txt"), &recording).unwrap();
        return titles;
    }
    for (got, want) in recording.split("\n\n").zip(script.split("\n\n")) {
        assert!(got == want, "got:\n{got}\nwant:\n{want}");
    }
    titles
}

#[tokio::test(start_paused = true)]
async fn each_rule_changes_a_plan_and_no_answer() {
    let titles = as_recorded("rules").await;
    Rule::ALL.iter().for_each(|(_, name)| assert!(titles.iter().any(|title| title == name), "{name}"));
}

#[tokio::test(start_paused = true)]
async fn each_setting_changes_a_plan_and_no_answer() {
    let titles = as_recorded("settings").await;
    Method::ALL.iter().for_each(|(_, name)| assert!(titles.iter().any(|title| title == name), "{name}"));
}

#[tokio::test(start_paused = true)]
async fn conditions_give_spans() {
    as_recorded("spans").await;
}

#[tokio::test(start_paused = true)]
async fn stable_calls_give_keys_and_subqueries_run_early() {
    as_recorded("calls").await;
}

#[tokio::test(start_paused = true)]
async fn first_rows_come_without_the_others() {
    as_recorded("order").await;
}

#[tokio::test(start_paused = true)]
async fn values_of_parameters_choose_their_plan() {
    as_recorded("values").await;
}

#[tokio::test(start_paused = true)]
async fn rewrites_keep_guards_and_orders() {
    super::queries::as_recorded("rewrites").await;
}

/// Half of all rows belong to tenant 1, which is the session's. The others have 10 persons and 20 jobs.
async fn tenants(db: &Arc<Frontend>) -> Client {
    let mut c = Client::new(db).await;
    c.ok(&read_script("plans/policies")).await;
    c.ok("ANALYZE").await;
    c.ok("SET app.tenant = 1").await;
    c
}

/// The rows that a statement reads. It must give those of a naive plan.
async fn rows_read(c: &mut Client, sql: &str) -> usize {
    assert_eq!(try_out(c, "", sql).await, try_out(c, NAIVE, sql).await, "{sql}");
    let plan = try_out(c, "", &format!("{EXPLAIN} {sql}")).await;
    plan.iter().filter_map(|line| line.trim().strip_prefix("Rows Read: ")?.parse::<usize>().ok()).sum()
}

async fn check_rows_read(c: &mut Client, cases: &[(usize, &str)]) {
    for (rows, sql) in cases {
        assert_eq!(rows_read(c, sql).await, *rows, "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_setting_chooses_its_plan_like_a_parameter() {
    let db = database();
    let (mut large, mut small) = (tenants(&db).await, Client::new(&db).await);
    small.ok("SET app.tenant = 3").await;
    let page = "SELECT id FROM job ORDER BY price LIMIT 3";
    for c in [&mut large, &mut small] {
        c.ok("SET ROLE member").await;
        c.ok(&format!("PREPARE page AS {page}")).await;
    }
    for sql in [page, "EXECUTE page"] {
        assert_eq!(rows_read(&mut large, sql).await, 6, "{sql}");
        assert_eq!(rows_read(&mut small, sql).await, 20, "{sql}");
    }
    large.ok("SET app.tenant = 3").await;
    assert_eq!(rows_read(&mut large, "EXECUTE page").await, 20);
    small.ok("RESET ROLE; SET app.tenant = 1").await;
    let own = "SELECT id FROM job WHERE tenant = current_setting('app.tenant')::int ORDER BY price LIMIT 3";
    assert_eq!(rows_read(&mut small, own).await, 6);
}

#[tokio::test(start_paused = true)]
async fn tables_with_policies_are_looked_up_and_ordered() {
    let mut c = tenants(&database()).await;
    c.ok("SET ROLE member").await;
    let cases = [
        (0, "SELECT id FROM job WHERE tenant = 3"),
        (6, "SELECT id FROM job WHERE tenant = 1 AND tenant IN (1, 2) ORDER BY price LIMIT 3"),
        (6, "SELECT id FROM person ORDER BY lower(email) LIMIT 3"),
        (390, "SELECT email FROM job j JOIN person p ON p.id = price WHERE j.id < 260"),
        (
            390,
            "SELECT email FROM job j JOIN (SELECT * FROM person) p ON p.id = price
                WHERE j.id < 260 AND kind LIKE '%d_'",
        ),
        (12, "SELECT id FROM person p WHERE id < 9 AND EXISTS (SELECT FROM job WHERE job.id = p.boss)"),
        (
            18,
            "WITH w AS (SELECT * FROM job)
                SELECT (SELECT max(price) FROM w WHERE w.person = p.id + 1) FROM person p WHERE id < 9",
        ),
        (
            6,
            "UPDATE job SET price = 0 FROM person p
                WHERE p.id = job.person AND p.id IN (SELECT unnest('{2, 4}'::int[])) RETURNING job.id",
        ),
    ];
    check_rows_read(&mut c, &cases).await;
}

/// `spy` and the divisions fail for a hidden row (RL1).
#[tokio::test(start_paused = true)]
async fn no_plan_shows_a_hidden_row_to_what_can_leak() {
    let mut c = tenants(&database()).await;
    c.ok("CREATE INDEX ON job ((1 / (2 - least(tenant, 2))), id) WHERE tenant = 1; SET ROLE member").await;
    let statements = [
        "SELECT j.id FROM job j JOIN person p ON p.id = j.id / 2 WHERE j.id < 60 AND LEAK",
        "SELECT j.id FROM job j LEFT JOIN person p ON p.id = j.id / 2 AND LEAK WHERE j.id < 60",
        "SELECT j.id FROM job j, (SELECT *, LEAK AS told FROM person p) p WHERE p.id = j.person AND told",
        "SELECT id FROM job j WHERE id < 60 AND EXISTS (SELECT FROM person p WHERE p.id = j.person AND LEAK)",
        "SELECT id FROM job j WHERE id < 60 AND true IN (SELECT LEAK FROM person p WHERE p.id = j.person)",
        "SELECT j.id FROM job j JOIN person p ON p.id = j.person
            WHERE (LEAK)::int IN (SELECT id / 2 FROM job)",
        "SELECT j.id FROM job j, LATERAL (SELECT FROM person p WHERE p.id = j.person AND LEAK) l
            WHERE j.id < 60",
        "SELECT id FROM person p WHERE id = 2 OR id < 9 AND LEAK
            AND EXISTS (SELECT FROM job WHERE id = boss)",
        "SELECT id FROM job p ORDER BY 1 / (2 - least(tenant, 2)), LEAK, id LIMIT 3",
        "UPDATE job p SET price = 0 FROM person q WHERE p.id = q.boss AND q.id < 60 AND LEAK RETURNING p.id",
        "DELETE FROM person p USING job j WHERE p.id = j.person AND j.id < 60 AND LEAK RETURNING p.id",
    ];
    for leak in ["spy(p.tenant)", "1 / (2 - least(p.tenant, 2)) = 1"] {
        for sql in statements {
            let sql = sql.replace("LEAK", leak);
            let rows = try_out(&mut c, NAIVE, &sql).await;
            for settings in ["", "SET LOCAL enable_hashjoin = off", "SET LOCAL enable_nestloop = off"] {
                assert_eq!(try_out(&mut c, settings, &sql).await, rows, "{settings}: {sql}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn conditions_imply_others() {
    let mut c = tenants(&database()).await;
    let cases = [
        (0, "SELECT id FROM job WHERE kind = 'kind1'::varchar AND kind = lower(current_setting('TimeZone'))"),
        (0, "SELECT id FROM job WHERE person = kept(1) AND person = kept(2)"),
        (40, "SELECT b.id FROM job a LEFT JOIN job b ON b.tenant = a.tenant WHERE a.tenant = 3"),
        (2011, "SELECT j.id FROM job j JOIN person p ON boss = j.id WHERE boss > 500 ORDER BY j.id LIMIT 3"),
        (
            20,
            "SELECT id FROM job WHERE id = 1
                OR price < 9 AND EXISTS (SELECT FROM person WHERE boss = job.person AND id = job.id)",
        ),
    ];
    check_rows_read(&mut c, &cases).await;
    // A derived test of a call does not run before a guard.
    let guarded =
        "SELECT id FROM job WHERE current_user = '' AND price = kept(1 / (tenant() - 1)) AND price > 0";
    assert_eq!(rows_read(&mut c, guarded).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_condition_that_tells_equal_values_apart_stays_with_its_column() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE EXTENSION citext; CREATE TABLE a (x citext PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL);
        INSERT INTO a SELECT 'k' || g FROM generate_series(1, 3000) g; INSERT INTO b SELECT upper(x) FROM a")
        .await;
    c.ok("ANALYZE").await;
    let sql = "SELECT b.x FROM a JOIN b ON a.x = b.x WHERE b.x::text < 'L' ORDER BY a.x LIMIT 2";
    assert_eq!(c.rows(sql).await, ["K1", "K10"]);
}

#[tokio::test(start_paused = true)]
async fn the_owner_of_a_table_with_policies_has_all_its_statistics() {
    let sql =
        "SELECT p.id FROM person p JOIN (SELECT * FROM job UNION ALL SELECT * FROM job) j ON j.person = p.id
        WHERE lower(email) = ANY ('{person1,person2,a,b,c,d,e,f,g}')";
    assert_eq!(rows_read(&mut tenants(&database()).await, sql).await, 10);
}

#[tokio::test]
async fn estimates_do_not_spell_out_hidden_rows() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE TABLE t AS SELECT g, 'secret'::text v FROM generate_series(1, 1000) g;
        CREATE VIEW shown WITH (security_barrier) AS SELECT * FROM t WHERE g + 0 < 0")
        .await;
    c.ok("ANALYZE").await;
    let right = c.rows("EXPLAIN SELECT * FROM shown WHERE v LIKE '%cr%'").await;
    assert_eq!(right[0], c.rows("EXPLAIN SELECT * FROM shown WHERE v LIKE '%qq%'").await[0]);
}

#[tokio::test]
async fn explain_has_the_figures_that_tools_read() {
    let mut c = Client::new(&database()).await;
    assert_eq!(c.rows("EXPLAIN SELECT 1").await, ["Result  (cost=0.00..0.02 rows=1 width=4)"]);
    let json =
        c.run("EXPLAIN (ANALYZE, FORMAT JSON) SELECT g FROM generate_series(1, 3) g ORDER BY g DESC").await;
    let json: String = json.split_whitespace().collect();
    for part in [r#""SortKey":["gDESC"]"#, r#""ParentRelationship":"Outer""#, r#""PlanRows":3,"PlanWidth":4"#]
    {
        assert!(json.contains(part), "{json}");
    }
    assert!(c.run("SET disabled_planner_rules = 'no_such_rule'").await.contains("22023"));
}

/// Local times near a change of the offset do not have the order of the moments that they stand for.
#[tokio::test]
async fn an_index_of_local_times_finds_all_rows_for_a_moment() {
    let mut c = Client::new(&database()).await;
    c.ok("SET TIME ZONE 'Europe/Berlin'; CREATE TABLE t (at timestamp PRIMARY KEY);
        INSERT INTO t SELECT day + g * interval '20 min' FROM generate_series(0, 15) g,
            (VALUES (timestamp '2025-03-30'), ('2025-10-26')) v (day)")
        .await;
    for op in ["<", "<=", "=", ">=", ">"] {
        let count = |key| format!("(SELECT count(*) FROM t WHERE {key} {op} m.at AT TIME ZONE 'UTC')");
        let differing =
            format!("SELECT count(*) FROM t m WHERE {} <> {}", count("at"), count("at + interval '0'"));
        assert_eq!(c.rows(&differing).await, ["0"], "{op}");
    }
}
