//! Consumers that stay away.

use super::*;

#[tokio::test]
async fn a_slot_keeps_history_up_to_its_limits_and_then_says_what_is_gone() {
    let (_dir, _server, client) = start().await;
    run(
        &client,
        "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'first')
        SET max_slot_retention = '1s'
        SELECT pg_create_logical_replication_slot('by_time', 'test_decoding')
        UPDATE t SET v = 'second'
        RESET max_slot_retention; SET max_slot_retention_size = '1MB'
        SELECT pg_create_logical_replication_slot('by_size', 'test_decoding')
        UPDATE t SET v = 'third'
        ALTER TABLE t CONFIGURE ZONE USING gc.ttlseconds = 1",
    )
    .await;
    let status = "SELECT wal_status FROM pg_replication_slots ORDER BY slot_name";
    let peek = |slot| format!("SELECT data FROM pg_logical_slot_peek_changes('{slot}', NULL, NULL)");
    until(&client, status, "reserved\nlost").await;
    assert!(answer(&client, &peek("by_size")).await.contains("third"));

    // One row: only its old versions grow.
    let growing = async {
        while answer(&client, status).await.starts_with("reserved") {
            run(&client, "UPDATE t SET v = repeat(md5(v), 4000)").await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(PATIENCE, growing).await.unwrap();
    until(&client, status, "lost\nlost").await;
    for slot in ["by_size", "by_time"] {
        assert_eq!(answer(&client, &peek(slot)).await, "55000");
        let message = refusal(&client, &peek(slot)).await;
        assert!(message.contains("changes are gone") && message.contains("threshold"), "{message}");
    }
}
