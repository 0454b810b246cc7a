//! The controller listener and the HTTP listener close connections whose peer says nothing.

use std::time::Duration;

use strandline_quorum::PREFACE;
use strandline_tests::{TestCluster, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Sends the bytes, and then only reads.
async fn is_closed_after(address: &str, bytes: &[u8]) -> bool {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut received = Vec::new();
    let reading = stream.read_to_end(&mut received);
    tokio::time::timeout(Duration::from_secs(60), reading)
        .await
        .is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_peers_are_closed_and_members_are_not() {
    let mut cluster = TestCluster::start_apart(1, &[]).await;
    let (controller, http) = (cluster.controller_address(101), cluster.http_address(1));
    let epoch = || cluster.quorum(1).image().applied_index;
    eventually("a leader", || cluster.quorum(1).describe()).await;
    let before = epoch();
    let half_a_frame = [&PREFACE[..], &[9, 0, 0, 0, 1]].concat();
    let cases: [(&str, &[u8]); 6] = [
        (&controller, b""),
        (&controller, PREFACE),
        (&controller, &half_a_frame),
        (&http, b""),
        (&http, b"GET /livez HTTP/1.1\r\nHost:"),
        (&http, b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"),
    ];
    let closed = futures::future::join_all(cases.map(|(at, bytes)| is_closed_after(at, bytes)));
    assert_eq!(closed.await, [true; 6]);
    assert_eq!(epoch(), before, "the broker was never fenced");
    cluster.stop_all().await;
}
