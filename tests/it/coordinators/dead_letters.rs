//! The broker's settings for dead-letter topics. `tests/run groups` has the other cases.

use strandline_wire::share::AcknowledgeType;

use super::share_groups::{EARLIEST_FIRST, configure, member, poll};
use crate::cluster::three_brokers::set_configs;
use crate::*;

const BROKER_RESOURCE: i8 = 4;
pub(crate) const BROKER_SETTINGS: [(&str, &str); 2] = [
    ("errors.deadletterqueue.auto.create.topics.enable", "true"),
    ("errors.deadletterqueue.topic.name.prefix", "failed."),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_prefix_and_the_creation_of_dead_letter_topics_change_at_run_time() {
    let mut broker = TestBroker::start(&[]).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    set_configs(&mut connection, BROKER_RESOURCE, "", &BROKER_SETTINGS).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    produce(&mut client, "t", 1, 20).await;
    configure(
        &broker.address(),
        &[
            EARLIEST_FIRST,
            ("errors.deadletterqueue.topic.name", "failed.t"),
        ],
    )
    .await;
    let mut member = member(&broker.address());
    let records = poll(&mut member, 1).await;
    member.acknowledge(&records[0], AcknowledgeType::Reject);
    member.commit().await.unwrap();
    eventually("the dead letter", || async {
        let end = broker
            .client()
            .await
            .list_offset("failed.t", 0, LATEST)
            .await;
        (end.ok()? == 1).then_some(())
    })
    .await;
    broker.stop().await;
}
