//! An undeleted or cloned partition has the leader epochs of its batches.

use super::*;

fn epoch_file(broker: &TestBroker, topic: &str) -> PathBuf {
    let partition = broker.path().join(format!("log/{topic}-0"));
    partition.join("leader-epoch-checkpoint")
}

/// The lines behind the version and the number of entries.
fn stored_epochs(broker: &TestBroker, topic: &str) -> Vec<String> {
    let text = fs::read_to_string(epoch_file(broker, topic)).unwrap();
    text.lines().skip(2).map(String::from).collect()
}

/// Writes 300 records to `t` in each of four leader epochs.
async fn four_epochs(broker: &mut TestBroker, configs: &[(&str, &str)]) -> Vec<Bytes> {
    let mut values = filled(broker, "t", configs, 300).await;
    for _ in 0..3 {
        broker.stop().await;
        serve(broker, "t").await;
        values.extend(produce(&mut broker.client().await, "t", 300, 200).await);
    }
    values
}

/// An election does not wait for the file of the leader epochs, and a deletion stops its writes.
#[tokio::test(flavor = "multi_thread")]
async fn an_undeleted_topic_has_the_leader_epochs_that_were_not_yet_on_disk() {
    for is_tiered in [false, true] {
        let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
        let mut values = four_epochs(&mut broker, &TIERED[usize::from(!is_tiered)..2]).await;
        eventually("the last epoch is on disk and in the store", || async {
            let last = strandline_wire::special_timestamp::LATEST_TIERED;
            let is_uploaded = !is_tiered || offset_of(&broker, "t", last).await > 900;
            (is_uploaded && stored_epochs(&broker, "t").len() == 4).then_some(())
        })
        .await;
        let written = stored_epochs(&broker, "t");
        take_point(&broker.http_address()).await;
        values.extend(produce(&mut broker.client().await, "t", 10, 200).await);
        fs::write(epoch_file(&broker, "t"), "0\n1\n0 0\n").unwrap();
        delete_topic(&broker.address(), "t").await;
        let report = post(&broker, "/tier/undelete?topic=t&to=u").await;
        assert_eq!(report["warnings"], serde_json::json!([]));
        assert!(values_of(&broker, "u").await == values);
        assert_eq!(stored_epochs(&broker, "u").get(..4), Some(&written[..]));
        broker.stop().await;
    }
}

/// Release 0.1.3 has stored such tails for deleted topics.
#[tokio::test(flavor = "multi_thread")]
async fn a_tail_that_lacks_leader_epochs_gets_them_from_its_batches() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    let values = four_epochs(&mut broker, &TIERED[1..2]).await;
    broker.stop().await;
    let written = stored_epochs(&broker, "t");
    fs::write(epoch_file(&broker, "t"), "0\n1\n0 0\n").unwrap();
    serve(&mut broker, "t").await;
    take_point(&broker.http_address()).await;
    post(&broker, "/tier/clone?topic=t&to=u").await;
    assert!(values_of(&broker, "u").await == values);
    broker.stop().await;
    assert!(!stored_epochs(&broker, "t").contains(&written[1]));
    assert_eq!(stored_epochs(&broker, "u").get(..4), Some(&written[..]));

    // The remedy for a partition that already has the wrong epochs.
    fs::remove_file(epoch_file(&broker, "t")).unwrap();
    serve(&mut broker, "t").await;
    broker.stop().await;
    assert_eq!(stored_epochs(&broker, "t").get(..4), Some(&written[..]));
}
