//! Cursors, implicit blocks, styles, encodings and the options of COPY. In `sessions.txt` each `> message` is followed by what
//! PostgreSQL 15 answered; `<<` gives a COPY its lines.

use super::*;

#[tokio::test(start_paused = true)]
async fn as_postgresql() {
    let mut wrong = String::new();
    for layout in LAYOUTS {
        let mut c = layout.client().await;
        for step in format!("\n{}", read_script("sessions")).split("\n> ").skip(1) {
            let (sql, want) = step.split_once('\n').unwrap();
            let out = match sql.split_once(" << ") {
                Some((copy, data)) => c.copy(copy, data.replace(" << ", "\n").as_bytes(), 3).await,
                None => c.run(sql).await,
            };
            let lines = out
                .lines()
                .filter(|l| !["columns: ", "(", "DETAIL", "WARNING"].iter().any(|p| l.starts_with(p)));
            if !lines.map(|l| if l.starts_with("ERROR") { &l[..11] } else { l }).eq(want.lines()) {
                writeln!(wrong, "{layout:?}> {step}\n--- got\n{out}").unwrap();
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[tokio::test]
async fn a_cursor_keeps_its_snapshot_and_little_memory() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table t (k int primary key); insert into t select generate_series(1, 4000)").await;
    a.ok("begin isolation level read committed; declare c cursor for select k from t; fetch c").await;
    b.ok("delete from t where k = 4000").await;
    a.ok("delete from t where k > 3000").await;
    assert_eq!(a.rows("fetch absolute 3999 c").await, ["3999"]);
    assert_eq!(a.rows("fetch last c").await, ["4000"]);
    assert_eq!(a.rows("select max(k) from t").await, ["3000"]);
    assert!(a.run("fetch first c").await.contains("55000"));
}
