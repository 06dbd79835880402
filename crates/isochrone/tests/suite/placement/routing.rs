//! Clients find the node that leads their data.

use super::Nodes;

#[tokio::test]
async fn every_node_names_the_leader_of_a_key() {
    let nodes = Nodes::start(4).await;
    for statement in [
        "CREATE TABLE orders (tenant int, id int, PRIMARY KEY (tenant, id))",
        // Three nodes remain for three replicas, so the balancer has no choice.
        "ALTER TABLE orders CONFIGURE ZONE USING constraints = '[-zone=z1]'",
        "INSERT INTO orders VALUES (1, 1), (2, 1), (2, 2)",
        "ALTER TABLE orders SPLIT AT VALUES (2, 1)",
        "CREATE TABLE parts (tenant text PRIMARY KEY) PARTITION BY LIST (tenant)",
        "CREATE TABLE first PARTITION OF parts FOR VALUES IN ('a')",
        "CREATE TABLE second PARTITION OF parts DEFAULT",
        "CREATE TOPIC events WITH (partitions = 2)",
    ] {
        nodes.sql(1, statement).await;
    }
    // Each has one replica, so most nodes know of it only by hearsay.
    for (table, zone) in [("first", 2), ("second", 3), ("topics.events", 4)] {
        let zone = format!("num_replicas = 1, constraints = '[+zone=z{zone}]'");
        nodes.sql(1, &format!("ALTER TABLE {table} CONFIGURE ZONE USING {zone}")).await;
    }
    let leaders = "SELECT isochrone.leader_of('parts', 'a'), isochrone.leader_of('parts', 'b'), \
                   isochrone.leader_of('topics.events', 1)";
    for node in 1..=4 {
        nodes.until(node, leaders, "2|3|4").await;
    }

    // The tenant's prefix lies before the split, and all its rows behind it.
    let right = "FROM isochrone.placement WHERE start_key LIKE '%/2/1'";
    nodes.until(1, &format!("SELECT state, voters {right}"), "in place|{2,3,4}").await;
    let shard = nodes.sql(1, &format!("SELECT shard {right}")).await;
    for voter in 2..=4 {
        // Each attempt repeats the transfer, which a move that was planned before may undo.
        let both = format!(
            "ALTER SHARD {shard} TRANSFER LEADER TO {voter};
             SELECT isochrone.leader_of('orders', 2), isochrone.leader_of('orders', 2, 9)"
        );
        for node in 1..=4 {
            nodes.until(node, &both, &format!("{voter}|{voter}")).await;
        }
    }
}
