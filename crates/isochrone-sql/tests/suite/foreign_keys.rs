//! Foreign keys between transactions (FK1 to FK3): at every level, by either kind of key, with and without an index.

use super::*;

const ADD: &str = "insert into c values (1, 1)";
const DELETE: &str = "delete from p where id = 1";

async fn everywhere(action: &str, test: impl AsyncFn(&TestStore, &mut Client, &mut Client)) {
    for level in ["read committed", "repeatable read", "serializable"] {
        for (key, index) in [("id", ""), ("id", "unique"), ("u", ""), ("u", "unique")] {
            println!("{level}, {key}, {index}, {action}");
            let store = TestStore::default();
            let db = database_on(store.clone());
            let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
            a.ok("create table p (id int primary key, u int unique, v int); insert into p values (1, 1, 0), (2, 2, 0)").await;
            a.ok(&format!("create table c (id int primary key, p int {index} references p ({key}) {action}); insert into c values (0, null)")).await;
            for client in [&mut a, &mut b] {
                client.ok(&format!("set default_transaction_isolation = '{level}'")).await;
                client.ok("begin").await;
            }
            test(&store, &mut a, &mut b).await;
            assert_eq!(
                a.rows(&format!("select count(*) from c where p not in (select {key} from p)")).await,
                ["0"]
            );
        }
    }
}

#[tokio::test]
async fn without_locks_the_second_to_commit_fails() {
    for action in ["", "on delete restrict", "on delete cascade on update set null"] {
        for (child, parent) in
            [(ADD, DELETE), ("update c set p = 1 where id = 0", "update p set id = 3, u = 3 where id = 1")]
        {
            for (first, second) in [(child, parent), (parent, child)] {
                everywhere(action, async |store, a, b| {
                    b.ok(second).await;
                    store.lose_locks();
                    a.ok(first).await;
                    a.ok("commit").await;
                    assert!(b.run("commit").await.starts_with("ERROR 40001"), "{second}");
                })
                .await;
            }
        }
    }
}

#[tokio::test]
async fn with_locks_the_second_waits() {
    for (first, second) in [(ADD, DELETE), (DELETE, ADD)] {
        everywhere("", async |_, a, b| {
            let code = match b.rows("show transaction_isolation").await[0].as_str() {
                "repeatable read" if first == DELETE => "40001",
                // SERIALIZABLE moves its snapshot past the commit, since nothing that it has read has changed.
                _ => "23503",
            };
            // The first statement of a block would be run again.
            b.ok("select from p where id = 2").await;
            a.ok(first).await;
            let second = format!("{second}; commit");
            let (out, ()) = tokio::join!(biased; b.run(&second), a.ok("commit"));
            assert!(out.contains(code), "{out}");
            b.ok("rollback").await;
        })
        .await;
    }
}

#[tokio::test]
async fn what_keeps_the_key_or_concerns_another_is_no_conflict() {
    for other in ["update p set v = 1, u = u where id = 1", "delete from p where id = 2"] {
        for (first, second) in [(ADD, other), (other, ADD)] {
            everywhere("", async |_, a, b| {
                b.ok(second).await;
                a.ok(first).await;
                a.ok("commit").await;
                b.ok("commit").await;
            })
            .await;
        }
    }
}

const ADD_PERIOD: &str = "insert into c values ('[1,2)', '[5,15)')";
const SHORTEN: &str = "update p set r = '[0,7)' where v = 1";

/// The child of [`ADD_PERIOD`] needs the first two parents.
async fn with_periods(test: impl AsyncFn(&TestStore, &mut Client, &mut Client)) {
    for level in ["read committed", "repeatable read", "serializable"] {
        for index in ["select", "create index on c (k)"] {
            println!("{level}, {index}");
            let store = TestStore::default();
            let db = database_on(store.clone());
            let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
            a.ok("create table p (k int4range, r int4range, v int primary key, w int, unique (k, r without overlaps))").await;
            a.ok("insert into p select '[1,2)', int4range(10 * v - 10, 10 * v), v from generate_series(1, 3) v").await;
            a.ok("create table c (k int4range, r int4range, foreign key (k, period r) references p (k, period r))").await;
            a.ok(index).await;
            for client in [&mut a, &mut b] {
                client.ok(&format!("set default_transaction_isolation = '{level}'")).await;
                client.ok("begin").await;
            }
            test(&store, &mut a, &mut b).await;
            assert_eq!(
                a.rows("select count(*) from c where not r <@ (select range_agg(r) from p)").await,
                ["0"]
            );
        }
    }
}

#[tokio::test]
async fn without_locks_a_period_stays_covered() {
    for parent in [SHORTEN, "delete from p where v = 2"] {
        for (first, second) in [(ADD_PERIOD, parent), (parent, ADD_PERIOD)] {
            with_periods(async |store, a, b| {
                b.ok(second).await;
                store.lose_locks();
                a.ok(first).await;
                a.ok("commit").await;
                assert!(b.run("commit").await.starts_with("ERROR 40001"), "{second}");
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_child_waits_for_a_change_of_its_periods() {
    for (change, fits) in [(SHORTEN, false), ("update p set r = '[2,10)' where v = 1", true)] {
        with_periods(async |_, a, b| {
            let is_fresh = b.rows("show transaction_isolation").await == ["read committed"];
            b.ok("select from p where v = 3").await;
            a.ok(change).await;
            let add = format!("{ADD_PERIOD}; commit");
            let (out, ()) = tokio::join!(biased; b.run(&add), a.ok("commit"));
            match (is_fresh, fits) {
                (true, true) => assert!(!out.contains("ERROR"), "{out}"),
                (true, false) => assert!(out.contains("23503"), "{out}"),
                (false, _) => assert!(out.contains("40001"), "{out}"),
            }
            b.ok("rollback").await;
        })
        .await;
    }
}

#[tokio::test]
async fn a_child_does_not_conflict_with_other_periods_and_columns() {
    for other in ["update p set w = 1 where v = 1", "delete from p where v = 3"] {
        for (first, second) in [(ADD_PERIOD, other), (other, ADD_PERIOD)] {
            with_periods(async |_, a, b| {
                b.ok(second).await;
                a.ok(first).await;
                a.ok("commit").await;
                b.ok("commit").await;
            })
            .await;
        }
    }
}
