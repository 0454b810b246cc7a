//! Removals and creations of logs that take long, beside replicas that wait for their roles.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::{MetadataRecord, PartitionImage};
use strandline_types::{LeaderEpoch, TopicIdPartition};
use tokio::sync::watch;

use super::mailbox_tests::hang;
use super::table_tests::{Node, create, id, paths, state};

const DEADLINE: Duration = Duration::from_secs(60);

pub(super) fn topic(number: u128, name: &str) -> Vec<MetadataRecord> {
    let name = name.into();
    vec![
        MetadataRecord::Topic {
            id: id(number),
            name,
        },
        partition(number, 1),
    ]
}

fn partition(number: u128, epoch: i32) -> MetadataRecord {
    let state = PartitionImage {
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: epoch,
        ..state()
    };
    MetadataRecord::Partition {
        topic_id: id(number),
        partition: 0,
        state,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_role_waits_for_no_slow_job_and_a_later_image_takes_the_late_logs() {
    let mut node = Node::new();
    node.apply([create(1), topic(2, "slow")].concat()).await;
    let manager = node.manager.clone();
    let slow = hang(&manager.get("slow", 0).unwrap());

    let changes = vec![MetadataRecord::RemoveTopic { id: id(2) }, partition(1, 2)];
    for record in [changes, topic(3, "kept"), topic(4, "dropped")].concat() {
        node.image.apply(record);
    }
    node.image.applied_index += 1;
    let images = watch::Sender::new(Arc::new(node.image.clone()));
    let image = images.borrow().clone();
    let applying = manager.apply_ahead_of(image, BrokerConfig::default(), images.subscribe());
    tokio::time::timeout(DEADLINE, applying).await.unwrap();
    assert_eq!(node.get().unwrap().leader_epoch(), LeaderEpoch(2));
    assert!(manager.get("kept", 0).is_none());
    assert!(manager.is_being_created(TopicIdPartition {
        topic_id: id(3),
        partition: 0
    }));

    drop(slow);
    node.apply(vec![
        MetadataRecord::RemoveTopic { id: id(4) },
        partition(3, 2),
    ])
    .await;
    let retries = async {
        while manager.has_postponed() {
            tokio::task::yield_now().await;
            node.apply(Vec::new()).await;
        }
    };
    tokio::time::timeout(DEADLINE, retries).await.unwrap();
    let kept = manager.get("kept", 0).unwrap();
    assert!(kept.is_leader() && kept.leader_epoch() == LeaderEpoch(2));
    let copies = |name| {
        paths(node.parent.path())
            .iter()
            .filter(|dir| dir.join(name).exists())
            .count()
    };
    assert_eq!(["kept-0", "dropped-0", "slow-0"].map(copies), [1, 0, 0]);
    manager.shutdown().await;
}
