//! Loads and index builds that sort: in memory, in several rounds, and through temporary files.

use isochrone_env::fake::MemDisk;
use isochrone_kv::TempSpace;

use super::*;

const FAULTS: &str = "select count(*) from isochrone.index_faults";

/// With little memory, and so many bytes for temporary files.
async fn client(disk_bytes: u64) -> Client {
    let temp = Some(TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), disk_bytes));
    let store = TestStore::with(Options { temp, ..Options::default() });
    Client::new(&database_with(store.kv(), Budget::new(64 << 20, 4 << 20))).await
}

#[tokio::test]
async fn b1_a_duplicate_is_named_wherever_its_twin_waits() {
    let rows: String = (0..6_000).map(|n| format!("{}\t{}.0\n", n * 7_919 % 6_000, n * 31 % 6_000)).collect();
    for disk_bytes in [0, 400_000, u64::MAX] {
        let mut c = client(disk_bytes).await;
        c.ok("create table t (id int primary key, u numeric unique); create index on t (u desc)").await;
        for begin in ["begin", "begin; truncate t"] {
            for (last, said) in
                [("0\t-1\n", "(id)=(0)"), ("-1\t31.00\n", "(u)=(31.00)"), ("-1\t\\N\n-2\t\\N\n", "COPY 6002")]
            {
                c.ok(begin).await;
                let answer = c.copy("copy t from stdin", [&rows, last].concat().as_bytes(), 8_000).await;
                assert!(answer.contains(said), "{disk_bytes}, {begin}: {answer}");
                c.ok("commit").await;
            }
            assert_eq!(c.rows("select count(*), count(u) from t").await, ["6002|6000"]);
            assert_eq!(c.rows(FAULTS).await, ["0"]);
            c.ok("truncate t").await;
        }
    }
}

#[tokio::test]
async fn a_unique_index_is_refused_wherever_the_twins_lie() {
    for disk_bytes in [0, u64::MAX] {
        let mut c = client(disk_bytes).await;
        c.ok("create table t (id int primary key, u int); insert into t select g, -g from generate_series(1, 6000) g").await;
        for twin in [1, 300, 5_999] {
            c.ok(&format!("update t set u = -{twin} where id = 6000")).await;
            for build in ["create unique index on t (u)", "alter table t add unique (u)"] {
                let answer = c.run(build).await;
                assert!(answer.contains(&format!("(u)=(-{twin}) is duplicated")), "{build}: {answer}");
            }
        }
        c.ok("create unique index on t (u) where id < 6000").await;
        assert_eq!(c.rows(FAULTS).await, ["0"]);
    }
}

#[tokio::test]
async fn bf2_a_twin_that_goes_takes_no_entry_along() {
    let db = database();
    let (mut c, mut writer) = (Client::new(&db).await, Client::new(&db).await);
    c.ok("create table t (id int primary key, u int); insert into t select g, g % 20000 from generate_series(1, 20001) g").await;
    let write = async {
        while writer
            .rows("select 1 from pg_stat_progress_create_index where tuples_done > 1000")
            .await
            .is_empty()
        {
            tokio::task::yield_now().await;
        }
        // BF1 too: row 500 has been read.
        writer.ok("delete from t where id in (500, 20001)").await;
    };
    tokio::join!(c.ok("create unique index on t (u)"), write);
    assert_eq!(c.rows("select id from t where u in (1, 500)").await, ["1"]);
    assert_eq!(c.rows(FAULTS).await, ["0"]);
}

#[tokio::test]
async fn a_long_copy_leaves_no_gap_in_its_sequence() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create table t (id serial primary key, v int)").await;
    c.copy("copy t (v) from stdin", "7\n".repeat(10_000).as_bytes(), 8_000).await;
    assert_eq!(Client::new(&db).await.rows("insert into t (v) values (7) returning id").await, ["10001"]);
}
