//! Which threads carry a stream, and which write to it.

use bytes::Bytes;
use isochrone_net::{Config, Lane, Network};

use crate::common::{PATIENCE, hello, node, node_at, soon};

#[test]
fn sessions_get_a_stream_of_their_own_runtimes_once_the_lane_is_open() {
    let [main, sessions] = ["main", "session"].map(|name| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(name)
            .enable_all()
            .build()
            .unwrap()
    });
    let config = Config { sessions: Some(sessions.handle().clone()), ..Config::default() };
    main.block_on(async {
        let mut a = node_at("127.0.0.1:0", hello(1), config.clone()).await;
        let b = node_at("127.0.0.1:0", hello(2), config).await;
        a.joins(&b).await;
        let served_by = async |runtime: &tokio::runtime::Runtime, lane| {
            let (net, to) = (a.net.clone(), b.id);
            runtime
                .spawn(async move { net.call(to, lane, "thread".into(), PATIENCE).await })
                .await
                .unwrap()
                .unwrap()
        };
        assert_eq!(served_by(&sessions, Lane::Session).await, "main");
        a.net.open_session_lane();
        soon("the stream", async { while served_by(&sessions, Lane::Session).await != "session" {} }).await;
        assert_eq!(served_by(&sessions, Lane::Main).await, "main");
        assert_eq!(served_by(&main, Lane::Session).await, "main");
        a.net.shutdown().await;
        b.net.shutdown().await;
    });
}

/// The receiver does not read meanwhile, so the socket fills up and the writer has to take over (NET2).
#[tokio::test]
async fn messages_of_a_thread_outside_the_runtime_keep_their_order() {
    let (mut a, mut b) = (node(1).await, node(2).await);
    a.joins(&b).await;
    let message = |n: usize| Bytes::from(vec![n as u8; if n.is_multiple_of(500) { 100_000 } else { 8_000 }]);
    std::thread::scope(|scope| {
        scope.spawn(|| (1..=2_000).for_each(|n| assert!(a.net.send(b.id, message(n)))));
    });
    for n in 1..=2_000 {
        assert!(b.message().await == (a.id, message(n)), "message {n}");
    }
}
