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
