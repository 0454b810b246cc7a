//! The admin client of librdkafka.

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use strandline_tests::TestBroker;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_frees_its_name() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let admin: AdminClient<DefaultClientContext> = ClientConfig::new()
        .set("bootstrap.servers", broker.address())
        .create()
        .unwrap();
    let options = AdminOptions::new();
    let results = admin.delete_topics(&["t"], &options).await.unwrap();
    assert_eq!(results, [Ok("t".to_owned())]);
    client.create_topic("t", 1, &[]).await.unwrap();
    broker.stop().await;
}
