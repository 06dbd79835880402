//! The sessions of several gateways as one list: seeing them, signalling them, and a gateway that does not
//! answer.

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_gateway::sessions::forward_cancel;
use tokio::task::JoinHandle;

use super::*;

pub struct Cluster {
    pub stores: Vec<TestStore>,
    pub gateways: Vec<Arc<Frontend>>,
}

impl Cluster {
    pub fn new() -> Cluster {
        Cluster::on(TestStore::cluster(3))
    }

    pub fn on(stores: Vec<TestStore>) -> Cluster {
        Cluster { gateways: stores.iter().map(|store| database_on(store.clone())).collect(), stores }
    }

    /// A session at READ COMMITTED.
    pub async fn client(&self, node: usize) -> Client {
        let mut client = Client::new(&self.gateways[node]).await;
        client.ok("set default_transaction_isolation = 'read committed'").await;
        client
    }

    async fn login(&self, node: usize, user: &str, database: &str) -> Client {
        Client::login(&self.gateways[node], user, database).await
    }
}

/// Runs a statement that must wait. The runtime's time passes only once it does.
pub async fn start(mut client: Client, sql: &str) -> JoinHandle<(Client, String)> {
    let text = sql.to_string();
    let task = tokio::spawn(async move {
        let out = client.run(&text).await;
        (client, out)
    });
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert!(!task.is_finished(), "{sql} does not wait: {}", task.await.unwrap().1);
    task
}

#[tokio::test(start_paused = true)]
async fn every_gateway_lists_all_sessions_under_pids_of_their_own() {
    let cluster = Cluster::new();
    let mut clients = Vec::new();
    for n in 0..9 {
        clients.push(cluster.client(n % 3).await);
    }
    let pids = BTreeSet::from_iter(clients.iter().map(|client| client.session.pid()));
    assert_eq!(pids.len(), 9);
    let pids = Vec::from_iter(pids.iter().map(i32::to_string));
    clients[1].ok("set application_name = 'far'; begin; select 'é'").await;
    for client in [0, 2] {
        let client = &mut clients[client];
        for view in ["pg_stat_activity", "pg_stat_ssl", "isochrone.sessions"] {
            assert_eq!(client.rows(&format!("select pid from {view} order by 1")).await, pids, "{view}");
        }
        let far = "select node, a.state, a.query from pg_stat_activity a join isochrone.sessions using (pid)
            where a.application_name = 'far'";
        assert_eq!(client.rows(far).await, ["2|idle in transaction|select 'é'"]);
        assert_eq!(client.rows("select sum(numbackends) from pg_stat_database").await, ["9"]);
    }
}

#[tokio::test(start_paused = true)]
async fn signals_reach_another_gateway() {
    let cluster = Cluster::new();
    let (mut here, far) = (cluster.client(0).await, cluster.client(1).await);
    let pid = far.session.pid();
    far.session.activity().set_cancel_secret(&[77; 4]);

    let sleeping = start(far, "select pg_sleep(100)").await;
    assert_eq!(here.rows(&format!("select pg_cancel_backend({pid})")).await, ["t"]);
    let (far, out) = sleeping.await.unwrap();
    assert!(out.contains("ERROR 57014"), "{out}");

    let sleeping = start(far, "select pg_sleep(100)").await;
    let db = &cluster.gateways[2];
    assert!(!forward_cancel(db, pid, &[78; 4]).await && !forward_cancel(db, pid + 1, &[77; 4]).await);
    assert!(!forward_cancel(db, here.session.pid(), &[0; 4]).await, "a session without a secret");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!sleeping.is_finished());
    assert!(forward_cancel(db, pid, &[77; 4]).await);
    let (far, out) = sleeping.await.unwrap();
    assert!(out.contains("ERROR 57014"), "{out}");

    far.session.activity().set_cancel_secret(&[77; 32]);
    let sleeping = start(far, "select pg_sleep(100)").await;
    for wrong in [&[77; 4][..], &[77; 33], &[78; 32]] {
        assert!(!forward_cancel(db, pid, wrong).await);
    }
    assert!(forward_cancel(db, pid, &[77; 32]).await);
    let (far, out) = sleeping.await.unwrap();
    assert!(out.contains("ERROR 57014"), "{out}");

    let terminate = format!("select pg_terminate_backend({pid}, 100)");
    let out = here.run(&terminate).await;
    assert!(out.contains("\nf\n") && out.contains("did not terminate within 100 milliseconds"), "{out}");
    assert_eq!(far.session.terminated().await.sqlstate.code(), "57P01");
    let terminating = start(here, &terminate).await;
    drop(far);
    let (mut here, out) = terminating.await.unwrap();
    assert!(out.contains("\nt\n"), "{out}");
    let out = here.run(&terminate).await;
    assert!(out.contains("\nf\n") && out.contains("is not a PostgreSQL backend process"), "{out}");
    assert_eq!(here.rows("select pg_cancel_backend(null), pg_blocking_pids(-1)").await, ["∅|{}"]);
}

#[tokio::test(start_paused = true)]
async fn privileges_hold_across_gateways() {
    let cluster = Cluster::new();
    let mut root = cluster.client(1).await;
    root.ok("create user ann createdb; create user bob; create user guard in role pg_signal_backend").await;
    let mut ann = cluster.login(0, "ann", "isochrone").await;
    ann.ok("create database shop").await;
    let (mut far_ann, mut bob) =
        (cluster.login(2, "ann", "shop").await, cluster.login(2, "bob", "shop").await);
    far_ann.ok("select 'own'").await;
    bob.ok("select 'secret'").await;
    let seen = "select usename, state, query from pg_stat_activity where datname = 'shop' order by 1";
    assert_eq!(ann.rows(seen).await, ["ann|idle|select 'own'", "bob|∅|<insufficient privilege>"]);

    let mut guard = cluster.login(0, "guard", "isochrone").await;
    for function in ["pg_cancel_backend", "pg_terminate_backend"] {
        let of = |client: &Client| format!("select {function}({})", client.session.pid());
        assert!(ann.run(&of(&bob)).await.contains("ERROR 42501"));
        assert!(guard.run(&of(&root)).await.contains("ERROR 42501"));
    }
    assert!(ann.run("drop database shop with (force)").await.contains("ERROR 42501"));
    bob.ok("select 1").await;
    root.ok("select 1").await;
    assert_eq!(ann.rows(&format!("select pg_terminate_backend({})", far_ann.session.pid())).await, ["t"]);
    assert_eq!(guard.rows(&format!("select pg_terminate_backend({})", bob.session.pid())).await, ["t"]);
    assert!(bob.run("select 1").await.contains("ERROR 57P01"));
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_does_not_answer_is_named() {
    let cluster = Cluster::new();
    let (mut here, _near, far) = (cluster.client(0).await, cluster.client(1).await, cluster.client(2).await);
    let pid = far.session.pid();
    cluster.stores[2].set_reachable(false);
    for (sql, answer) in [
        ("select count(*) from pg_stat_activity".to_string(), "2"),
        ("select count(*) from pg_locks where locktype = 'advisory'".to_string(), "0"),
        (format!("select pg_blocking_pids({pid})"), "{}"),
        (format!("select pg_terminate_backend({pid})"), "f"),
    ] {
        let out = here.run(&sql).await;
        assert!(out.contains(&format!("\n{answer}\n")), "{sql}\n{out}");
        assert_eq!(out.matches("node 3 did not answer").count(), 1, "{sql}\n{out}");
    }
    cluster.stores[2].set_reachable(true);
    assert_eq!(here.rows("select count(*) from pg_stat_activity").await, ["3"]);
}

#[tokio::test(start_paused = true)]
async fn no_other_gateway_is_asked_during_an_upgrade() {
    let cluster = Cluster::on(TestStore::upgrading(3));
    let (mut here, _far) = (cluster.client(0).await, cluster.client(1).await);
    assert_eq!(here.rows("select count(*) from pg_stat_activity").await, ["1"]);
}
