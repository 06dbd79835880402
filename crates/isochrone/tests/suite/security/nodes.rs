//! The cluster port: tokens, mutual TLS, revocation.

use std::io::{Read, Write};
use std::time::Duration;

use isochrone_cli::local::{NodeProcess, reserve_ports};
use isochrone_net::{Security, Trust, certs};

use super::{certified, refused, run, sql};
use crate::common;
use crate::common::cluster::PATIENCE;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_trusts_nobody() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), reserve_ports(3).unwrap());
    let at: Vec<String> = ports.iter().map(|port| port.address().to_string()).collect();
    let [certs, foreign, stranger] = ["0/certs", "foreign", "stranger"].map(|name| dir.path().join(name));
    let start = |n: usize, token: &str| {
        let data = dir.path().join(n.to_string());
        let audit = data.with_extension("audit");
        let args = [
            "--no-trust",
            "--audit",
            audit.to_str().unwrap(),
            "--data",
            data.to_str().unwrap(),
            "--sql",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
            "--cluster",
            &at[n],
            "--join",
            &at.join(","),
            "--token",
            token,
        ];
        NodeProcess::start(&common::executable(), &args.map(String::from), &data.with_extension("log"))
            .unwrap()
    };
    let tool = |words: &[&str], certs| run(&[words, &["--cluster", &at[0]]].concat(), certs);
    run(&["cert", "authority", certs.to_str().unwrap()], None).unwrap();
    let first = start(0, "");
    let answers = async {
        while tool(&["node", "token"], Some(&*certs)).is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, answers).await.unwrap();
    let tokens = [(); 3].map(|()| tool(&["node", "token"], Some(&certs)).unwrap());
    let nodes = [first, start(1, &tokens[0]), start(2, &tokens[1])];
    assert!(tool(&["init"], Some(&certs)).unwrap().contains("0/certs/ca.crt"));
    let (root, mut gateways) = (certified(&certs, "root", 1), Vec::new());
    for node in &nodes {
        gateways.push(node.ready(PATIENCE).await.unwrap().sql);
    }
    sql(gateways[1], &root, "create table t as select repeat('x', 3000000) v").unwrap();
    assert!(sql(gateways[2], &root, "select length(v) from t").unwrap().contains("3000000"));

    let joiner = Security::new(Trust::Nobody, stranger.clone(), Vec::new(), None);
    let enrol = async |token: &str| {
        joiner.enrol(&at[0], &token.parse().unwrap()).await.map(|()| String::new()).map_err(|e| e.to_string())
    };
    refused(enrol(&tokens[0]).await, "the token is used");
    refused(enrol(&tokens[2].replace(&tokens[2][5..69], &"0".repeat(64))).await, "UnknownIssuer");
    // NET8: its secret was not sent.
    enrol(&tokens[2]).await.unwrap();

    let list = |certs| tool(&["node", "ls"], certs);
    list(Some(&stranger)).unwrap();
    refused(list(None), "needs a node's certificate");
    certs::issue_node(&stranger, &[], 0).unwrap();
    list(Some(&stranger)).unwrap_err();
    tool(&["cert", "revoke", stranger.join("node.crt").to_str().unwrap()], Some(&certs)).unwrap();
    joiner.refresh().unwrap();
    list(Some(&stranger)).unwrap_err();
    certs::create_authority(&foreign).and_then(|()| certs::issue_node(&foreign, &[], 1)).unwrap();
    std::fs::copy(certs.join("ca.crt"), foreign.join("ca.crt")).unwrap();
    list(Some(&foreign)).unwrap_err();
    for kind in ["crt", "key"] {
        std::fs::copy(certs.join("root1").with_extension(kind), foreign.join("node").with_extension(kind))
            .unwrap();
    }
    refused(list(Some(&foreign)), "not a node's");

    tool(&["cert", "revoke", certs.join("root1.crt").to_str().unwrap()], Some(&certs)).unwrap();
    refused(sql(gateways[2], &root, "select 1"), "cannot connect");
    sql(gateways[2], &certified(&certs, "root", 2), "insert into t values ('y')").unwrap();

    let (http, file) = (nodes[2].ready(PATIENCE).await.unwrap().http, dir.path().join("token"));
    let get = |path: &str, token: &str| {
        let (mut socket, mut answer) = (std::net::TcpStream::connect(http).unwrap(), String::new());
        write!(socket, "GET {path} HTTP/1.0\r\nAuthorization: Bearer {}\r\n\r\n", token.trim()).unwrap();
        socket.read_to_string(&mut answer).unwrap();
        if answer[9..].starts_with("200") { Ok(answer) } else { Err(answer) }
    };
    let [token, other] =
        [&certs, &foreign].map(|dir| run(&["cert", "monitor", "scraper"], Some(dir)).unwrap());
    get("/metrics", &token).unwrap();
    refused(get("/changes", &token), "for monitoring only");
    refused(get("/metrics", &joiner.monitor_token("old", 0).unwrap()), "expired");
    for wrong in [&other, &token[..20], &token[..token.len() - 5], &token.replace('\n', "=")] {
        refused(get("/metrics", wrong), "not of this cluster");
    }
    std::fs::write(&file, &token).unwrap();
    tool(&["cert", "revoke", file.to_str().unwrap()], Some(&certs)).unwrap();
    refused(get("/metrics", &token), "revoked");

    tool(&["upgrade", "finish"], Some(&certs)).unwrap();
    sql(
        gateways[0],
        &certified(&certs, "root", 3),
        &format!("create /*{}*/ role behind_padding", "é".repeat(9_000)),
    )
    .unwrap();
    let audit =
        ["0.audit", "2.audit"].map(|name| std::fs::read_to_string(dir.path().join(name)).unwrap()).concat();
    let init = format!(
        r#""admin","client":"127.0.0.1","key":"{}","request":"Init""#,
        certs::key_id(&certs.join("node.crt")).unwrap()
    );
    for words in [&init, "NodeList", "Upgrade { finish: true }", r#""token":"scraper""#, "behind_padding"] {
        assert!(audit.contains(words) && !audit.contains(token.trim()), "{words}: {audit}");
    }
    let log = std::fs::read_to_string(dir.path().join("0.log")).unwrap();
    for why in ["token is used", "certificate expired", "revoked", "UnknownIssuer", "not a node's"] {
        assert!(log.contains(why) && !log.contains(tokens[0][70..].trim()), "{why}: {log}");
    }
}
