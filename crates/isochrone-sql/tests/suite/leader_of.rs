//! The arguments and privileges of `isochrone.leader_of`. Its answers are tested on real nodes.

use super::*;

async fn assert_answers(client: &mut Client, cases: &[(&str, &str)]) {
    for (arguments, expected) in cases {
        let out = client.run(&format!("select isochrone.leader_of({arguments})")).await;
        let answer = out.lines().find_map(|line| line.strip_prefix("ERROR ")?.get(..5));
        assert_eq!(answer.or(out.lines().nth(1)), Some(*expected), "{arguments}: {out}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_takes_the_leading_columns_of_a_key() {
    let mut client = Client::new(&database()).await;
    client
        .ok("create table t (tenant uuid, day date, primary key (tenant, day)); create table plain (n int);
            create view v as select 1; create sequence s;
            create table p (a int, b int, primary key (a, b)) partition by list (b);
            create table p1 partition of p for values in (1)")
        .await;
    let cases = [
        ("'t'", "1"),
        ("'t', gen_random_uuid()", "1"),
        ("'t', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', current_date", "1"),
        ("'t', null", "\u{2205}"),
        ("null, 1", "\u{2205}"),
        ("'t', 7", "22P02"),
        ("'t', gen_random_uuid(), current_date, 1", "22023"),
        ("'plain'", "1"),
        ("'plain', 1", "22023"),
        ("'p', 5, 1", "1"),
        ("'p', 5", "22023"),
        ("'p', 5, 2", "22023"),
        ("'v'", "42809"),
        ("'s'", "42809"),
        ("'pg_class'", "42809"),
        ("'none'", "42P01"),
    ];
    assert_answers(&mut client, &cases).await;
}

#[tokio::test(start_paused = true)]
async fn it_needs_the_right_to_read_all_keys() {
    let mut client = Client::new(&database()).await;
    client.ok("create table t (k int primary key, v int); create role r").await;
    for (change, expected) in [
        ("grant insert, select (v) on t to r", "42501"),
        ("grant select (k) on t to r", "1"),
        ("alter table t enable row level security", "42501"),
        ("alter role r bypassrls", "1"),
    ] {
        client.ok(&format!("reset role; {change}; set role r")).await;
        assert_answers(&mut client, &[("'t', 1", expected)]).await;
    }
}
