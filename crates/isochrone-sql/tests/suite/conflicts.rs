//! What a serialization failure tells its client.

use super::*;

async fn error_of(client: &mut Client, sql: &str) -> Error {
    let step = client.session.script(sql).unwrap().remove(0);
    client.session.step(step, true, &mut Printer::default()).await.unwrap_err()
}

/// The error of a block that begins so, and updates a row that has changed since it read it.
async fn lost_update(db: &Arc<Frontend>, begin: &str) -> Error {
    let (mut a, mut b) = (Client::new(db).await, Client::new(db).await);
    a.ok(begin).await;
    a.ok("select n from shop.stock where id = 1").await;
    b.ok("update shop.stock set n = n + 1 where id = 1").await;
    error_of(&mut a, "update shop.stock set n = 0 where id = 1").await
}

#[tokio::test]
async fn a_conflict_names_its_table_and_hints_at_a_level_that_nobody_chose() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create schema shop; create table shop.stock (id int primary key, n int); create table log (id int primary key)")
        .await;
    a.ok("insert into shop.stock values (1, 0)").await;
    let hints = |e: &Error| e.hint.as_ref().is_some_and(|hint| hint.contains("--default-isolation"));

    let e = lost_update(&db, "begin isolation level repeatable read").await;
    assert_eq!(e.message, "could not serialize access due to concurrent update");
    assert_eq!((e.schema.as_deref(), e.table.as_deref()), (Some("shop"), Some("stock")));
    assert!(e.detail.as_ref().unwrap().contains("changed a row of table \"stock\"") && !hints(&e), "{e:?}");

    assert!(hints(&lost_update(&db, "begin").await));
    for chosen in
        ["begin isolation level serializable", "set default_transaction_isolation = serializable; begin"]
    {
        assert!(!hints(&lost_update(&db, chosen).await), "{chosen}");
    }

    // At COMMIT, it is the table that was read.
    a.ok("begin; select sum(n) from shop.stock; insert into log values (1)").await;
    b.ok("insert into shop.stock values (2, 2)").await;
    let e = error_of(&mut a, "commit").await;
    assert!(e.table.as_deref() == Some("stock") && hints(&e), "{e:?}");
}
