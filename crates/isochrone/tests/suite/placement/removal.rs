//! Commands that remove capacity check each shard first.

use isochrone_api::{Request, Response};
use isochrone_base::NodeId;

use super::Nodes;

async fn three() -> Nodes {
    let nodes = Nodes::start(3).await;
    nodes.until(1, "SELECT DISTINCT voters, state FROM isochrone.placement", "{1,2,3}|in place").await;
    nodes
}

#[tokio::test]
async fn a_node_that_died_a_moment_ago_does_not_count() {
    let mut nodes = three().await;
    nodes.kill(3);
    let loss = "shards 1, 2 would lose the majority, with 1 of 3 voters left; node 3 does not answer";
    let said = nodes.command(1, "node drain 2").unwrap_err();
    assert!(said.contains(loss) && said.contains("--force") && !said.contains("can be stopped"), "{said}");
    let (address, of_old_tool) = (nodes.addresses(2)[2].to_string(), Request::Drain { node: NodeId(2) });
    let answer = isochrone_cli::admin::call(&address, &of_old_tool).await.unwrap();
    assert!(matches!(&answer, Response::Error { message } if message.contains("majority")), "{answer:?}");
    nodes.until(1, "SELECT count(*) FROM isochrone.nodes WHERE draining AND node = 2", "0").await;

    let said = nodes.command(1, "node drain 2 --force").unwrap();
    assert!(
        said.contains("majority") && said.contains("by force") && !said.contains("can be stopped"),
        "{said}"
    );
    nodes.up(3).await;
    assert!(nodes.command(1, "node drain 2").unwrap().contains("it can be stopped"));
    nodes.kill(2);
    nodes.until(1, "CREATE TABLE IF NOT EXISTS t (k int)", "").await;
}

#[tokio::test]
async fn of_two_concurrent_drains_one_is_approved() {
    let nodes = &three().await;
    let answers = std::thread::scope(|scope| {
        [2, 3]
            .map(|node| scope.spawn(move || nodes.command(node, &format!("node drain {node}"))))
            .map(|drain| drain.join().unwrap())
    });
    let ([Ok(_), Err(said)] | [Err(said), Ok(_)]) = &answers else { panic!("{answers:?}") };
    assert!(said.contains("is draining"), "{said}");
    nodes.until(1, "SELECT count(*) FROM isochrone.nodes WHERE draining", "1").await;
}

#[tokio::test]
async fn the_only_replica_is_not_given_up() {
    let mut nodes = Nodes::start(1).await;
    nodes.sql(1, "SET CLUSTER SETTING num_replicas = 1").await;
    nodes.up(2).await;
    nodes.until(1, "SELECT replicas FROM isochrone.nodes", "1; 1").await;
    let holder = nodes.sql(1, "SELECT leader FROM isochrone.shards WHERE shard = 2").await;
    let holder: usize = holder.parse().unwrap();
    let other = 3 - holder;
    let said = nodes.command(other, &format!("node drain {holder}")).unwrap_err();
    assert!(said.contains("shard 2 would lose the only replica"), "{said}");
    nodes.command(other, &format!("node drain {holder} --force")).unwrap();
    nodes.kill(holder);
    let said = nodes.command(other, &format!("node decommission {holder}")).unwrap_err();
    assert!(said.contains("may hold the last one"), "{said}");
}

#[tokio::test]
async fn a_move_needs_a_destination_and_a_majority() {
    let mut nodes = three().await;
    nodes.sql(1, "SET CLUSTER SETTING constraints = '[-zone=z4]'").await;
    nodes.up(4).await;
    nodes.kill(4);
    let said = nodes.command(1, "node decommission 2").unwrap_err();
    assert!(said.contains("no node can take now; node 4 does not answer"), "{said}");
    assert!(!nodes.command(1, "node ls").unwrap().contains("decommissioning"));
    let said = nodes.command(1, "node decommission 2 --force --wait 1").unwrap_err();
    assert!(said.contains("left to move"), "{said}");
    nodes.command(1, "node recommission 2").unwrap();

    nodes.up(4).await;
    nodes.kill(2);
    nodes.kill(3);
    let said = nodes.command(4, "node replace 3 4 --wait 0").unwrap_err();
    assert!(said.contains("shards 1, 2 cannot move without a majority"), "{said}");
}
