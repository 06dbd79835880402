//! Statements that are refused or change nothing keep no lock, at any gateway.

use super::privileges::ask;
use crate::common::cluster::Cluster;

const SETUP: &str = "create role guest; create role maker; create role other;
    create table t (k int); create table mine (k int); create table closed (k int);
    grant select on t to public; alter table mine owner to maker; set lock_timeout = '20s'";
/// Needs the locks of a role and of both tables.
const ADMINISTER: &str = "alter role other nologin; revoke all on t from other; truncate t, mine";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_waits_for_a_refused_or_empty_statement() {
    let cluster = Cluster::start(&[]).await;
    let (root, client) = (cluster.connect(1).await, cluster.connect(2).await);
    root.batch_execute(SETUP).await.unwrap();
    for role in ["guest", "maker"] {
        client.batch_execute(&format!("set role {role}")).await.unwrap();
        for (sql, is_refused) in [
            ("drop role other", true),
            ("create table n ()", true),
            ("truncate mine, closed", true),
            ("lock mine, closed", true),
            ("lock t, closed in access share mode", true),
            ("do 'begin lock mine; drop role other; exception when others then end'", false),
            ("drop function if exists absent", false),
            ("drop schema if exists absent", false),
            ("alter table if exists absent add n int", false),
            ("grant select on t to other", false),
            ("create domain pg_temp.d as int; drop domain pg_temp.d", false),
        ] {
            let answer = ask(&client, &format!("begin; savepoint s; {sql}")).await;
            assert_eq!(
                answer.strip_prefix("(0)").map_or(&*answer, |_| ""),
                if is_refused { "42501" } else { "" },
                "{sql}"
            );
            root.batch_execute(ADMINISTER).await.unwrap_or_else(|e| panic!("{role}: {sql}: {e:?}"));
            client.batch_execute("rollback to s; commit").await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
        }
    }

    // A lock from before the savepoint stays, and a released one can be taken again.
    client.batch_execute("begin; table mine; savepoint s; lock mine; rollback to s").await.unwrap();
    assert_eq!(ask(&root, "table mine").await, "(0)");
    assert_eq!(ask(&root, "set lock_timeout = 100; truncate mine").await, "55P03");
    client.batch_execute("alter table mine add v int; commit").await.unwrap();
    assert_eq!(ask(&root, "select v from mine").await, "(0)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_every_role_may_change_yields_to_an_administrator() {
    let cluster = Cluster::start(&[]).await;
    let (root, guest) = (cluster.connect(1).await, cluster.connect(2).await);
    root.batch_execute(SETUP).await.unwrap();
    guest.batch_execute("set role guest").await.unwrap();
    for (sql, next, changes_the_role) in [
        ("alter role guest password 'pencil'", "commit", true),
        ("alter role guest set lock_timeout = 1", "table t", true),
        ("alter default privileges grant select on tables to other", "lock t in access share mode", false),
    ] {
        for administers_guest in [true, false] {
            guest.batch_execute(&format!("begin; {sql}")).await.unwrap();
            root.batch_execute(ADMINISTER).await.unwrap();
            if administers_guest {
                root.batch_execute(&format!("alter role guest connection limit {}", sql.len()))
                    .await
                    .unwrap();
            }
            assert_eq!(ask(&guest, next).await == "40001", administers_guest && changes_the_role, "{sql}");
            guest.batch_execute("commit").await.unwrap();
        }
    }
    let changed = "select from pg_authid, pg_db_role_setting, pg_default_acl where rolpassword is not null";
    assert_eq!(ask(&root, changed).await.trim(), "(1)");
}
