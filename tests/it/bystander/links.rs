//! The source of one link stops responding.

use strandline_tests::{Forwarder, TestBroker, eventually};
use strandline_wire::special_timestamp::LATEST;

use crate::link::{SERVERS, shows};
use crate::produce;
use crate::recovery::{filled, post, request, values_of, wait_for_offset};

#[tokio::test(flavor = "multi_thread")]
async fn a_link_is_copied_and_promoted_while_the_source_of_another_hangs() {
    let source = TestBroker::start(&[]).await;
    let mut other = TestBroker::start(&[]).await;
    let mut written = filled(&source, "t", &[], 10).await;
    let door = Forwarder::start("127.0.0.1:0", &other.address()).await;
    let hung = ("strandline.link.hung.bootstrap.servers", door.address());
    let target = TestBroker::start(&[(SERVERS, &source.address()), hung]).await;
    post(&target, "/links?name=hung&topics=.*").await;
    post(&target, "/links?name=old&topics=.*").await;
    // Connections to this listener open, and get no response.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    door.redirect(&silent.local_addr().unwrap().to_string());
    other.stop().await;
    let http = target.http_address();
    let problem = async || {
        let (_, links) = request(&http, "GET /links?name=hung", "").await;
        let is_named = links[0]["problems"]
            .to_string()
            .contains("the source cannot be read");
        is_named.then_some(())
    };
    let bystander = async {
        written.extend(produce(&mut source.client().await, "t", 10, 20).await);
        wait_for_offset(&target, "t", LATEST, 20).await;
        post(&target, "/links/state?name=old&action=promote").await;
        shows(&http, "/mirrors/0/state", "promoted").await;
    };
    tokio::join!(
        eventually("the status of the hung link", &problem),
        bystander
    );
    assert_eq!(values_of(&target, "t").await, written);
}
