//! Restores of pinned rows where their pins cannot hold.

use super::*;

#[tokio::test]
async fn pinned_rows_leave_their_region_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let from = format!("'{}'", dir.path().join("backups").display());
    let home = Server::start_with(&dir.path().join("home"), &["--locality", "region=eu"]);
    let setup = format!(
        "ALTER DATABASE isochrone PRIMARY REGION eu
        CREATE TABLE t (id int PRIMARY KEY) LOCALITY REGIONAL BY ROW; INSERT INTO t VALUES (1)
        SELECT lo_from_bytea(77, 'large')
        BACKUP INTO {from}
        RESTORE DATABASE beside FROM {from}"
    );
    run(&home.connect().await, &setup).await;

    let (_dir, elsewhere, client) = start().await;
    assert_eq!(answer(&client, &format!("RESTORE DATABASE d FROM {from}")).await, "55000");
    run(&client, &format!("RESTORE DATABASE d FROM {from} WITH unpin")).await;
    let client = common::connect(elsewhere.config().dbname("d")).await.unwrap();
    assert_eq!(answer(&client, "SELECT id, crdb_region, length(lo_get(77)) FROM t").await, "1|eu|5");
    assert_eq!(answer(&client, "INSERT INTO t VALUES (1)").await, "23505");
}

#[tokio::test]
async fn a_pinned_table_is_not_restored_into_a_database_without_zones() {
    let dir = tempfile::tempdir().unwrap();
    let from = format!("'{}'", dir.path().join("backups").display());
    let server = Server::start_with(&dir.path().join("data"), &["--locality", "region=eu"]);
    let setup = format!(
        "CREATE TABLE t (id int PRIMARY KEY)
        ALTER TABLE t CONFIGURE ZONE USING constraints = '[+region=eu]'
        BACKUP INTO {from}
        CREATE DATABASE scratch"
    );
    run(&server.connect().await, &setup).await;
    let client = common::connect(server.config().dbname("scratch")).await.unwrap();
    assert_eq!(answer(&client, &format!("RESTORE TABLE t FROM {from}")).await, "55000");
}
