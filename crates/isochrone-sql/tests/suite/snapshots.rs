//! What routines, triggers and cursors see (NE2, NE4, NE5, CU1). The scripts hold PostgreSQL 15's answers.
//!
//! `a> sql` runs in session `a`, and is followed by its rows, notices and SQLSTATE, or by `(waits)`. A later `a>`
//! without SQL is followed by the answer that was waited for.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;

/// The rows, notices and SQLSTATE in what [`Client::run`] has printed.
fn essentials(out: &str) -> impl Iterator<Item = String> {
    out.lines().filter_map(|line| match line.split_once(' ').unwrap_or((line, "")) {
        ("NOTICE", rest) => Some(format!("NOTICE {}", &rest[6..])),
        ("ERROR", rest) => Some(format!("ERROR {}", &rest[..5])),
        ("columns:" | "(InBlock)" | "(Failed)", _) => None,
        (word, _) if word.bytes().all(|b| b.is_ascii_uppercase()) => None,
        _ => Some(line.to_owned()),
    })
}

async fn as_recorded(file: &str, level: &str) {
    for layout in LAYOUTS {
        as_recorded_on(layout, file, level).await;
    }
}

async fn as_recorded_on(layout: Layout, file: &str, level: &str) {
    let fixture = layout.start(1).await;
    let (mut idle, mut busy) = (BTreeMap::new(), BTreeMap::new());
    for name in ["a", "b"] {
        let mut client = fixture.client(0).await;
        client.ok(&format!("SET default_transaction_isolation = '{level}'")).await;
        idle.insert(name, client);
    }
    let (script, mut wrong) = (read_script(&format!("snapshots/{file}")), String::new());
    let is_step = |line: &&str| line.starts_with("a>") || line.starts_with("b>");
    let mut lines = script.lines().filter(|line| !line.starts_with('#')).peekable();
    while let Some(step) = lines.next() {
        let (name, sql) = (&step[..1], step[2..].to_owned());
        if !sql.is_empty() {
            let mut client = idle.remove(name).expect("the session does not wait");
            busy.insert(name, tokio::spawn(async move { (client.run(&sql).await, client) }));
        }
        // Time stands still while anything can run.
        let out = match tokio::time::timeout(Duration::from_millis(500), busy.get_mut(name).unwrap()).await {
            Ok(ended) => {
                let (out, client) = ended.unwrap();
                idle.insert(name, client);
                out
            }
            Err(_) => "(waits)".to_owned(),
        };
        let want = Vec::from_iter(std::iter::from_fn(|| lines.next_if(|line| !is_step(line))));
        if Vec::from_iter(essentials(&out)) != want {
            writeln!(wrong, "{step}\nwant {want:?}\ngot\n{out}").unwrap();
        }
    }
    assert!(wrong.is_empty(), "{layout:?} at {level}:\n{wrong}");
}

#[tokio::test(start_paused = true)]
async fn volatile_routines_see_the_rows_so_far_and_stable_ones_the_start() {
    for level in ["read committed", "repeatable read", "serializable"] {
        as_recorded("own_writes", level).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_volatile_routines_see_later_commits() {
    as_recorded("read_committed", "read committed").await;
}

#[tokio::test(start_paused = true)]
async fn cursors_keep_their_snapshot_and_lock_rows_as_they_are_fetched() {
    as_recorded("cursors", "read committed").await;
}

#[tokio::test]
async fn the_rows_of_copy_share_one_start() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE TABLE t (id int, stable bigint, volatile bigint);
        CREATE FUNCTION s() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM t';
        CREATE FUNCTION v() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t';
        ALTER TABLE t ALTER stable SET DEFAULT s(), ALTER volatile SET DEFAULT v();
        CREATE FUNCTION sees_none() RETURNS trigger STABLE LANGUAGE plpgsql AS 'BEGIN ASSERT s() = 0; RETURN NULL; END';
        CREATE TRIGGER a AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION sees_none()")
        .await;
    assert_eq!(c.copy("COPY t (id) FROM STDIN", b"1\n2\n3\n", 2).await, "COPY 3");
    assert_eq!(c.rows("SELECT * FROM t ORDER BY id").await, ["1|0|0", "2|0|1", "3|0|2"]);
}

#[tokio::test]
async fn a_suspended_portal_keeps_what_it_sees() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 3000)").await;
    a.ok("BEGIN ISOLATION LEVEL READ COMMITTED").await;
    let (query, mut sink) = (a.session.parse("SELECT id FROM t", &[]).await.unwrap(), Printer::default());
    let mut portal = a.session.bind(&query, vec![]).unwrap();
    assert_eq!(a.session.execute(&mut portal, 1, false, &mut sink).await.unwrap(), Outcome::Suspended);
    b.ok("DELETE FROM t WHERE id = 3000").await;
    a.ok("DELETE FROM t WHERE id > 2990").await;
    let rest = a.session.execute(&mut portal, 0, false, &mut sink).await.unwrap();
    assert_eq!(rest, Outcome::Complete("SELECT 2999".into()));
}
