//! What `isochrone.revert` does to generated columns.

use super::*;

fn multiply_by(factor: i32) -> String {
    format!("create or replace function f(int) returns int language sql immutable as 'select $1 * {factor}'")
}

/// Makes a mistake in a table with this primary key. Gives the statement that reverts it.
async fn make_mistake(c: &mut Client, key: &str, mistake: &str) -> String {
    c.ok(&multiply_by(2)).await;
    let columns = "k int, n int, g int generated always as (f(k)) stored";
    c.ok(&format!("create table t ({columns}, primary key ({key}))")).await;
    c.ok("insert into t (k, n) values (1, 0), (2, 0)").await;
    let before = c.rows("select cluster_timestamp()").await.remove(0);
    c.ok(mistake).await;
    let txn = c.rows(&format!("select distinct txn from isochrone.changes('{before}')")).await.remove(0);
    format!("select isochrone.revert('{txn}', '{before}')")
}

const MISTAKES: [&str; 2] = ["delete from t", "update t set n = 1"];

#[tokio::test]
async fn a_generated_column_that_gets_other_values_draws_one_warning() {
    for mistake in MISTAKES {
        let db = database();
        let mut c = Client::new(&db).await;
        let revert = make_mistake(&mut c, "k", mistake).await;
        c.ok(&multiply_by(3)).await;
        let said = c.run(&revert).await;
        let warning = "WARNING 01000 generated column g of public.t gets other values than it had";
        assert_eq!(said.matches(warning).count(), 1, "{mistake}: {said}");
        assert_eq!(c.rows("select * from t order by k").await, ["1|0|3", "2|0|6"]);
    }
}

#[tokio::test]
async fn another_generated_key_is_refused() {
    for mistake in MISTAKES {
        let db = database();
        let mut c = Client::new(&db).await;
        let revert = make_mistake(&mut c, "g", mistake).await;
        c.ok(&multiply_by(3)).await;
        let said = c.run(&revert).await;
        assert!(said.contains("ERROR P0001") && said.contains("another generated key"), "{mistake}: {said}");
        c.ok(&multiply_by(2)).await;
        let said = c.run(&revert).await;
        assert!(!said.contains("ERROR") && !said.contains("WARNING"), "{mistake}: {said}");
        assert_eq!(c.rows("select * from t order by k").await, ["1|0|2", "2|0|4"]);
    }
}

#[tokio::test]
async fn a_virtual_column_follows_the_reverted_row() {
    for mistake in MISTAKES {
        let db = database();
        let mut c = Client::new(&db).await;
        c.ok("create table t (n int, v int generated always as (n + 1) not null); insert into t values (5)")
            .await;
        let before = c.rows("select cluster_timestamp()").await.remove(0);
        c.ok(mistake).await;
        let txn = c.rows(&format!("select distinct txn from isochrone.changes('{before}')")).await.remove(0);
        let said = c.run(&format!("select isochrone.revert('{txn}', '{before}')")).await;
        assert!(!said.contains("ERROR") && !said.contains("WARNING"), "{mistake}: {said}");
        assert_eq!(c.rows("table t").await, ["5|6"]);
    }
}
