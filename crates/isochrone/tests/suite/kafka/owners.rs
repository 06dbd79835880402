//! The matrix of privileges on consumer groups and transactional ids, and how they change hands.

use std::path::Path;

use isochrone_topics::batch::{Batch, Producer};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;

use super::{Client, Node, message, produce, record, text};
use crate::common::queries::{answer, check, run};

const ROLES: [&str; 8] = ["stranger", "reader", "writer", "read_all", "keeper", "heir", "grantee", "boss"];
const SET_UP: &str = "CREATE USER stranger; CREATE USER reader; CREATE USER writer; CREATE USER keeper
    CREATE USER heir IN ROLE keeper; CREATE USER grantee; CREATE USER boss SUPERUSER
    CREATE USER read_all IN ROLE pg_read_all_data
    CREATE TOPIC t; SELECT isochrone.publish('t', 'k', n) FROM generate_series(1, 3) AS n
    GRANT SELECT ON TOPIC t TO reader, keeper, grantee; GRANT INSERT ON TOPIC t TO writer, keeper";

const OWNERS: &str = "keeper heir boss";
const USERS: &str = "keeper heir grantee boss";
const READERS: &str = "reader read_all keeper heir grantee boss";
const WRITERS: &str = "writer keeper heir boss";
/// Calls and statements, each with who may make it for a name that `keeper` has used, for one that it has
/// also granted, and for a new one.
const MATRIX: [(&str, [&str; 3]); 21] = [
    ("OffsetCommit", [OWNERS, USERS, READERS]),
    ("OffsetFetch", [OWNERS, USERS, READERS]),
    ("OffsetDelete", [OWNERS, USERS, READERS]),
    ("ConsumerGroupHeartbeat", [OWNERS, USERS, READERS]),
    ("JoinGroup", [OWNERS, USERS, READERS]),
    ("ConsumerGroupDescribe", [OWNERS, USERS, READERS]),
    ("Heartbeat", [OWNERS, USERS, READERS]),
    ("DescribeGroups", [OWNERS, USERS, READERS]),
    ("ListGroups", [OWNERS, USERS, ""]),
    ("SELECT FROM isochrone.consume('t', $NAME, 0)", [OWNERS, USERS, READERS]),
    ("SELECT isochrone.commit_offset('t', $NAME, 0, 0)", [OWNERS, USERS, READERS]),
    ("ALTER CONSUMER GROUP $NAME OWNER TO CURRENT_USER", [OWNERS, OWNERS, READERS]),
    ("DROP CONSUMER GROUP $NAME", [OWNERS, OWNERS, ""]),
    ("DeleteGroups", [OWNERS, OWNERS, READERS]),
    ("InitProducerId", [OWNERS, USERS, WRITERS]),
    ("AddOffsetsToTxn", [OWNERS, USERS, WRITERS]),
    ("EndTxn", [OWNERS, USERS, WRITERS]),
    ("ListTransactions", [OWNERS, USERS, ""]),
    ("DescribeTransactions", [OWNERS, USERS, ""]),
    ("ALTER TRANSACTIONAL ID $NAME OWNER TO CURRENT_USER", [OWNERS, OWNERS, WRITERS]),
    ("DROP TRANSACTIONAL ID $NAME", [OWNERS, OWNERS, ""]),
];

/// A node that coordinates groups, and a session of root.
async fn start(dir: &Path) -> (Node, tokio_postgres::Client) {
    let node = Node::start(dir, &[]);
    let sql = node.server.connect().await;
    run(&sql, SET_UP).await;
    node.coordinates().await;
    (node, sql)
}

fn join(group: &str) -> JoinGroupRequest {
    let protocols = vec![message!(join_group_request::JoinGroupRequestProtocol { name: text("range") })];
    message!(JoinGroupRequest {
        group_id: text(group),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: text("consumer"),
        protocols: protocols
    })
}

fn init(id: &str) -> InitProducerIdRequest {
    message!(InitProducerIdRequest { transactional_id: Some(text(id)), transaction_timeout_ms: 600_000 })
}

/// Whether a call passes the checks of privileges, or shows the name.
fn is_allowed(client: &mut Client, call: &str, name: &str) -> bool {
    let (group, id): (GroupId, TransactionalId) = (text(name), text(name));
    let code = match call {
        "OffsetCommit" => {
            let partitions = vec![message!(OffsetCommitRequestPartition { committed_offset: 1 })];
            let topics = vec![message!(OffsetCommitRequestTopic { name: text("t"), partitions: partitions })];
            client.call(message!(OffsetCommitRequest { group_id: group, topics: topics })).topics[0]
                .partitions[0]
                .error_code
        }
        "OffsetFetch" => client.call(message!(OffsetFetchRequest { group_id: group })).error_code,
        "OffsetDelete" => client.call(message!(OffsetDeleteRequest { group_id: group })).error_code,
        "ConsumerGroupHeartbeat" => {
            client
                .call(message!(ConsumerGroupHeartbeatRequest { group_id: group, member_epoch: 1 }))
                .error_code
        }
        "ConsumerGroupDescribe" => {
            client.call(message!(ConsumerGroupDescribeRequest { group_ids: vec![group] })).groups[0]
                .error_code
        }
        "JoinGroup" => client.call(join(name)).error_code,
        "Heartbeat" => client.call(message!(HeartbeatRequest { group_id: group })).error_code,
        "DescribeGroups" => {
            client.call(message!(DescribeGroupsRequest { groups: vec![group] })).groups[0].error_code
        }
        "DeleteGroups" => {
            client.call(message!(DeleteGroupsRequest { groups_names: vec![group] })).results[0].error_code
        }
        "ListGroups" => {
            return client
                .call(ListGroupsRequest::default())
                .groups
                .iter()
                .any(|each| each.group_id == group);
        }
        "InitProducerId" => client.call(init(name)).error_code,
        "AddOffsetsToTxn" => {
            client.call(message!(AddOffsetsToTxnRequest { transactional_id: id })).error_code
        }
        "EndTxn" => client.call(message!(EndTxnRequest { transactional_id: id })).error_code,
        "DescribeTransactions" => {
            let request = message!(DescribeTransactionsRequest { transactional_ids: vec![id] });
            client.call(request).transaction_states[0].error_code
        }
        "ListTransactions" => {
            let all = client.call(ListTransactionsRequest::default()).transaction_states;
            return all.iter().any(|each| each.transactional_id == id);
        }
        _ => panic!("{call} is no call"),
    };
    match code {
        // The calls name no real member or producer, and perhaps no group.
        0 | 25 | 49 | 69 | 79 => true,
        29 | 30 | 53 | 105 => false,
        _ => panic!("{call} {name}: error {code}"),
    }
}

fn use_name(client: &mut Client, name: &str) -> [bool; 2] {
    ["OffsetCommit", "InitProducerId"].map(|call| is_allowed(client, call, name))
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_transactional_ids_are_open_only_to_the_roles_of_the_matrix() {
    let dir = tempfile::tempdir().unwrap();
    let ((node, sql), mut clients, mut wrong) = (start(dir.path()).await, Vec::new(), Vec::new());
    for role in ROLES {
        clients.push(node.client_of(dir.path(), role).await);
    }
    let keeper = ROLES.iter().position(|role| *role == "keeper").unwrap();
    for (at, role) in ROLES.into_iter().enumerate() {
        let [used, granted] = ["used", "granted"].map(|kind| format!("{kind}_{role}"));
        assert_eq!([&used, &granted].map(|name| use_name(&mut clients[keeper], name)), [[true; 2]; 2]);
        for kind in ["CONSUMER GROUP", "TRANSACTIONAL ID"] {
            run(&sql, &format!("GRANT USAGE ON {kind} {granted} TO grantee")).await;
        }
        for (line, (action, allowed)) in MATRIX.into_iter().enumerate() {
            for (name, allowed) in [&used, &granted, &format!("new_{role}_{line}")].into_iter().zip(allowed) {
                let passes = if action.contains("$NAME") {
                    let statement = action.replace("$NAME", &format!("'{name}'"));
                    let found = answer(&sql, &format!("BEGIN; SET LOCAL ROLE {role}; {statement}")).await;
                    run(&sql, "ROLLBACK").await;
                    assert!(["", "42501", "42704"].contains(&&*found), "{statement}: {found}");
                    found.is_empty()
                } else {
                    is_allowed(&mut clients[at], action, name)
                };
                if passes != allowed.split(' ').any(|each| each == role) {
                    wrong.push(format!("{role}: {action} for {name}: {passes}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_offsets_and_open_transactions_follow_their_owner() {
    let dir = tempfile::tempdir().unwrap();
    let (node, sql) = start(dir.path()).await;
    let (mut old, mut new) =
        (node.client_of(dir.path(), "keeper").await, node.client_of(dir.path(), "stranger").await);
    assert_eq!(use_name(&mut old, "n"), [true; 2]);
    let member = old.call(join("n")).member_id;
    let generation = old.call(join("n").with_member_id(member.clone())).generation_id;
    let heartbeat =
        message!(HeartbeatRequest { group_id: text("n"), generation_id: generation, member_id: member });
    let given = old.call(init("n"));
    let producer = Producer { id: given.producer_id.0, epoch: given.producer_epoch };
    let mut request = produce("t", &Batch::from_producer(&[record("open")], -1, producer, 0, true));
    (request.transactional_id, old.version) = (Some(text("n")), 12);
    assert_eq!(old.call(request).responses[0].partition_responses[0].error_code, 0);

    run(&sql, "BEGIN; REASSIGN OWNED BY keeper TO stranger; ROLLBACK").await;
    assert_eq!([&mut new, &mut old].map(|client| client.call(heartbeat.clone()).error_code), [30, 0]);
    run(&sql, "REASSIGN OWNED BY keeper TO stranger").await;
    assert_eq!([&mut new, &mut old].map(|client| client.call(heartbeat.clone()).error_code), [0, 30]);
    assert_eq!(use_name(&mut old, "n"), [false; 2]);
    check(
        &sql,
        "DROP OWNED BY keeper; DROP ROLE keeper
        TABLE isochrone.kafka_privileges => consumer group|n|stranger|;transactional id|n|stranger|
        SELECT next_offset FROM isochrone.consumer_offsets => 1
        SELECT stable_offset, end_offset FROM isochrone.topic_partitions => 3|4
        DROP ROLE stranger => 2BP01
        DROP CONSUMER GROUP n => 55006
        DROP OWNED BY stranger; DROP ROLE stranger
        SELECT count(*) FROM isochrone.kafka_privileges => 0
        SELECT count(*) FROM isochrone.consumer_offsets => 0
        SELECT stable_offset, (SELECT count(*) FROM topics.t) FROM isochrone.topic_partitions => 5|3",
    )
    .await;
}

#[tokio::test]
async fn grants_follow_the_rules_of_sql_and_are_in_backups() {
    let dir = tempfile::tempdir().unwrap();
    let ((node, sql), into) = (start(&dir.path().join("data")).await, dir.path().join("backups"));
    let script = "REVOKE USAGE ON CONSUMER GROUP g FROM reader => 42704
        GRANT SELECT ON CONSUMER GROUP g TO reader => 0LP01
        GRANT USAGE ON CONSUMER GROUP '' TO reader => 22023
        ALTER CONSUMER GROUP g OWNER TO nobody => 42704
        ALTER CONSUMER GROUP g RENAME TO h => 0A000
        SET ROLE stranger; GRANT USAGE ON TRANSACTIONAL ID g TO stranger => 42501
        SET ROLE keeper; SELECT value_text FROM isochrone.consume('t', 'g', 1) => 1
        ALTER CONSUMER GROUP g OWNER TO reader => 42501
        SET ROLE reader; GRANT USAGE ON CONSUMER GROUP g TO reader => 42501
        SET ROLE keeper; GRANT USAGE ON CONSUMER GROUP g TO grantee WITH GRANT OPTION
        SET ROLE grantee; GRANT USAGE ON CONSUMER GROUP g TO reader, stranger
        SET ROLE reader; SELECT value_text FROM isochrone.consume('t', 'g', 1) => 2
        RESET ROLE
        DROP ROLE stranger => 2BP01
        DROP OWNED BY stranger; DROP ROLE stranger
        REVOKE GRANT OPTION FOR USAGE ON CONSUMER GROUP g FROM grantee CASCADE
        REASSIGN OWNED BY keeper TO writer; DROP OWNED BY keeper; DROP ROLE keeper
        SELECT owner FROM isochrone.consumer_groups => writer
        BACKUP INTO '$INTO'
        RESTORE DATABASE copy FROM '$INTO'";
    check(&sql, &script.replace("$INTO", into.to_str().unwrap())).await;
    let copy = crate::common::connect(node.server.config().dbname("copy")).await.unwrap();
    for (sql, dropping) in [(&sql, "DROP CONSUMER GROUP g"), (&copy, "DROP OWNED BY writer")] {
        let script =
            "TABLE isochrone.kafka_privileges => consumer group|g|writer|{writer=U/writer,grantee=U/writer}
            SET ROLE reader; SELECT FROM isochrone.consume('t', 'g', 1) => 42501
            SET ROLE grantee; SELECT value_text FROM isochrone.consume('t', 'g', 1) => 3
            RESET ROLE; $DROP
            SET ROLE reader; SELECT value_text FROM isochrone.consume('t', 'g', 1) => 1";
        check(sql, &script.replace("$DROP", dropping)).await;
    }
}
