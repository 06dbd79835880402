//! Who may read a backup's files, and who may use a restored database.

use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::common::skip::lacks;

const ACCESS: &str = "SELECT datdba::regrole, datacl FROM pg_database WHERE datname = current_database()";

async fn ask(server: &Server, user: &str, database: &str, sql: &str) -> String {
    match common::connect(server.config().user(user).dbname(database)).await {
        Ok(client) => answer(&client, sql).await,
        Err(e) => e.code().unwrap().code().to_owned(),
    }
}

/// Returns the warnings.
fn restore(server: &Server, database: &str, from: &str) -> String {
    let sql = format!("RESTORE DATABASE {database} FROM {from}");
    let out = std::process::Command::new("psql").args(["-X", &url(server.sql), "-c", &sql]).output();
    let out = out.expect("this test needs psql");
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stderr).unwrap()
}

#[tokio::test]
async fn files_are_private_to_the_server() {
    let (dir, _server, client) = start().await;
    let mode = |path: &std::path::Path| path.metadata().unwrap().permissions().mode() & 0o777;
    run(&client, &format!("BACKUP INTO '{}/a/b'", dir.path().display())).await;
    for name in ["a", "a/b", "data", "data/wal", "data/store"] {
        assert_eq!(mode(&dir.path().join(name)), 0o700, "{name}");
    }
    let files = std::fs::read_dir(dir.path().join("a/b")).unwrap();
    assert_eq!(Vec::from_iter(files.map(|file| mode(&file.unwrap().path()))), [0o600; 2]);
}

#[tokio::test]
async fn a_closed_database_stays_closed() {
    if lacks(&["psql"]) {
        return;
    }
    let (dir, server, client) = start().await;
    let from = &format!("'{}'", dir.path().join("backups").display());
    let setup = "CREATE ROLE boss; CREATE USER ann; CREATE USER stranger
        CREATE DATABASE d OWNER boss
        REVOKE ALL ON DATABASE d FROM PUBLIC; GRANT CONNECT ON DATABASE d TO ann
        ALTER DATABASE d SET search_path = app; ALTER ROLE ann IN DATABASE d SET lock_timeout = '7s'
        ALTER ROLE ann IN DATABASE postgres SET lock_timeout = '9s'";
    run(&client, setup).await;
    ask(&server, "root", "d", &format!("BACKUP INTO {from}")).await;
    let (access, settings) = ("boss|{boss=CTc/boss,ann=c/boss}", "SHOW search_path; SHOW lock_timeout");

    assert_eq!(restore(&server, "copy", from), "");
    server.kill();
    let server = Server::start(&dir.path().join("data"));
    assert_eq!(ask(&server, "root", "copy", ACCESS).await, access);
    assert_eq!(ask(&server, "ann", "copy", settings).await, "app\n7s");
    assert_eq!(ask(&server, "stranger", "copy", settings).await, "42501");

    let prepare = "CREATE DATABASE prepared OWNER ann\nALTER DATABASE prepared SET search_path = own";
    run(&server.connect().await, prepare).await;
    assert!(restore(&server, "prepared", from).contains("keeps the owner"));
    assert_eq!(ask(&server, "ann", "prepared", ACCESS).await, "ann|{ann=CTc/ann}");
    assert_eq!(ask(&server, "ann", "prepared", settings).await, "own\n7s");

    // A new role under an old name gets nothing.
    run(&server.connect().await, "DROP DATABASE prepared\nDROP OWNED BY ann; DROP ROLE ann; CREATE USER ann")
        .await;
    assert!(restore(&server, "later", from).contains("NOLOGIN: \"ann_"));
    assert_eq!(ask(&server, "ann", "later", settings).await, "42501");

    let (_dir, empty, _) = start().await;
    assert!(restore(&empty, "isochrone", from).contains("NOLOGIN: \"boss\", \"ann\"\n"));
    assert_eq!(ask(&empty, "root", "isochrone", ACCESS).await, access);
    assert_eq!(ask(&empty, "root", "isochrone", settings).await, "app\n0");

    // Nor does another role that has an old oid.
    let (_dir, other, client) = start().await;
    run(&client, "CREATE USER x; CREATE USER y").await;
    assert!(restore(&other, "d", from).contains("NOLOGIN: \"boss\", \"ann\"\n"));
    assert_eq!(ask(&other, "root", "d", ACCESS).await, access);
    assert_eq!(
        answer(&client, "SELECT setrole::regrole FROM pg_db_role_setting WHERE setrole <> 0").await,
        "ann"
    );
    assert_eq!(restore(&other, "again", &format!("{from} WITH match_roles")), "");
    assert_eq!(ask(&other, "root", "again", ACCESS).await, access);
}

#[tokio::test]
async fn a_cluster_comes_back_whatever_roles_have_its_oids() {
    let (dir, server, client) = start().await;
    let from = &format!("'{}'", dir.path().join("backups").display());
    let setup = format!(
        "CREATE TABLE t (k serial PRIMARY KEY); INSERT INTO t VALUES (DEFAULT), (DEFAULT)
        CREATE ROLE staff; CREATE USER ann IN ROLE staff; CREATE USER bob PASSWORD 'pw'
        ALTER ROLE ann SET lock_timeout = '7s'; GRANT SELECT ON t TO staff
        ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t TO staff USING (k = 2)
        COMMENT ON ROLE root IS 'first'; COMMENT ON ROLE staff IS 'new'
        BACKUP CLUSTER INTO {from}
        CREATE DATABASE d OWNER ann"
    );
    run(&client, &setup).await;
    ask(&server, "ann", "d", "CREATE TABLE u AS SELECT lo_from_bytea(0, 'x') AS o").await;
    check(&client, &format!("BACKUP CLUSTER INTO LATEST IN {from}\nBACKUP INTO {from} => 22023")).await;

    let (target, other, admin) = start().await;
    run(&admin, &String::from_iter((0..12).map(|n| format!("CREATE USER r{n};")))).await;
    let restores = format!(
        "RESTORE CLUSTER FROM {from}
        RESTORE CLUSTER FROM {from} => 42P04
        RESTORE DATABASE e FROM {from} => 3D000
        RESTORE DATABASE e FROM {from} WITH database = 'd', match_roles
        RESTORE TABLE t AS copy FROM {from}
        DROP ROLE r0; ALTER ROLE r1 CREATEDB"
    );
    check(&admin, &restores).await;
    other.kill();
    let other = Server::start(&target.path().join("data"));
    assert_eq!(ask(&other, "ann", "isochrone", "TABLE t; SHOW lock_timeout").await, "2\n7s");
    assert_eq!(
        ask(&other, "root", "d", "SELECT description FROM pg_shdescription ORDER BY 1").await,
        "first\nnew"
    );
    for database in ["d", "e"] {
        assert_eq!(ask(&other, "ann", database, "SELECT lo_get(o) FROM u").await, "\\x78");
    }
    for n in 1..12 {
        assert_eq!(ask(&other, &format!("r{n}"), "isochrone", "TABLE t").await, "42501");
    }
    common::connect(other.config().user("bob").password("pw")).await.unwrap();
    let after =
        "INSERT INTO t DEFAULT VALUES RETURNING k > 2; SELECT count(*) FROM pg_roles WHERE rolname ~ '^r\\d'";
    assert_eq!(ask(&other, "root", "isochrone", after).await, "t\n11");
}

#[tokio::test]
async fn settings_are_those_of_the_restored_moment() {
    if lacks(&["psql"]) {
        return;
    }
    let (dir, server, client) = start().await;
    let from = format!("'{}'", dir.path().join("backups").display());
    run(&client, &format!("ALTER DATABASE isochrone SET lock_timeout = '1min'\nBACKUP INTO {from}")).await;
    let mut moments = Vec::new();
    for (sql, expected) in [
        ("SELECT", "1min"),
        ("ALTER DATABASE isochrone SET lock_timeout = '2min'", "2min"),
        ("ALTER DATABASE isochrone RESET ALL", "0"),
        ("ALTER ROLE root IN DATABASE isochrone SET lock_timeout = '3min'", "3min"),
    ] {
        run(&client, sql).await;
        moments.push((answer(&client, "SELECT cluster_timestamp()").await, expected));
    }
    run(&client, &format!("BACKUP INTO LATEST IN {from}")).await;
    for (moment, expected) in moments {
        let name = format!("d{moment}");
        assert_eq!(restore(&server, &name, &format!("{from} AS OF SYSTEM TIME {moment}")), "");
        assert_eq!(ask(&server, "root", &name, "SHOW lock_timeout").await, expected);
    }
}
