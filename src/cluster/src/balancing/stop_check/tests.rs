use std::collections::BTreeMap;

use strandline_metadata::{BrokerImage, MetadataRecord, PartitionImage};
use strandline_types::{BrokerEpoch, TopicId};
use uuid::Uuid;

use super::*;

/// Brokers 1 to 5, of which the first `voters` vote, and the topic `t`.
struct Cluster {
    image: ClusterImage,
    quorum: QuorumDescription,
    hung: BTreeSet<i32>,
    config: BrokerConfig,
}

impl Cluster {
    fn new(voters: usize, min_isr: usize) -> Self {
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::Topic {
            id: TopicId(Uuid::from_u128(1)),
            name: "t".into(),
        });
        let mut members = Vec::new();
        for id in 1..=5 {
            let broker = BrokerImage {
                id: BrokerId(id),
                incarnation: Uuid::nil(),
                epoch: BrokerEpoch(1),
                rack: None,
                listeners: vec![],
                log_dirs: vec![],
                fenced: false,
                in_controlled_shutdown: false,
            };
            image.brokers.insert(broker.id, broker);
            members.push(MemberProgress {
                node_id: id,
                directory_id: Uuid::nil(),
                address: String::new(),
                log_end_offset: 1000,
                silent_ms: Some(0),
                release: String::new(),
                features: BTreeMap::new(),
                limits_levels: true,
            });
        }
        let quorum = QuorumDescription {
            leader: 1,
            epoch: 1,
            high_watermark: 1000,
            observers: members.split_off(voters),
            voters: members,
        };
        let mut config = BrokerConfig::default();
        config
            .file
            .insert("min.insync.replicas".into(), min_isr.to_string());
        Self {
            image,
            quorum,
            hung: BTreeSet::new(),
            config,
        }
    }

    fn put(&mut self, partition: i32, replicas: &[i32], isr: &[i32]) {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        self.image.apply(MetadataRecord::Partition {
            topic_id: TopicId(Uuid::from_u128(1)),
            partition,
            state: PartitionImage {
                replicas: ids(replicas),
                isr: ids(isr),
                leader: isr.first().copied().map(BrokerId),
                ..PartitionImage::default()
            },
        });
    }

    fn member(&mut self, id: i32) -> &mut MemberProgress {
        let mut all = self
            .quorum
            .voters
            .iter_mut()
            .chain(&mut self.quorum.observers);
        all.find(|member| member.node_id == id).unwrap()
    }

    fn check_stop(&self, node: i32, rule: StopRule) -> Option<StopVerdict> {
        evaluate_stop(
            &self.image,
            &self.quorum,
            &self.hung,
            &self.config,
            BrokerId(node),
            rule,
        )
    }

    /// The obstacles, or else the warnings after "ok".
    fn text(&self, node: i32, rule: StopRule) -> String {
        let result = self.check_stop(node, rule).unwrap();
        if result.can_stop {
            [vec!["ok".to_owned()], result.warnings].concat().join("; ")
        } else {
            result.obstacles.join("; ")
        }
    }
}

#[test]
fn a_partition_keeps_its_minimum_isr_if_its_other_replicas_could_give_it() {
    let short = |brokers| {
        format!(
            "1 partition(s) would fall below min.insync.replicas until broker(s) {brokers} are in sync: t-0"
        )
    };
    let read_only = "ok; 1 partition(s) need every replica for min.insync.replicas, and will reject acks=all: t-0";
    let offline = "ok; 1 partition(s) have no other replica, and go offline: t-0";
    for (min_isr, replicas, isr, expected) in [
        (2, &[4, 2, 3][..], &[4, 2, 3][..], "ok"),
        (2, &[4, 2, 3], &[4, 2], &short("3")),
        (2, &[4, 2, 3], &[4], &short("2, 3")),
        (2, &[4, 2, 3], &[2], "ok"),
        (2, &[4, 2, 3], &[], "ok"),
        (2, &[1, 2, 3], &[1], "ok"),
        (1, &[4, 2, 3], &[4, 2], "ok"),
        (1, &[4, 2], &[4], &short("2")),
        (2, &[4, 2], &[4, 2], read_only),
        (2, &[4, 2], &[4], &short("2")),
        (9, &[4, 2, 3], &[4, 2, 3], read_only),
        (2, &[4], &[4], offline),
    ] {
        let mut cluster = Cluster::new(3, min_isr);
        cluster.put(0, replicas, isr);
        assert_eq!(
            cluster.text(4, StopRule::Available),
            expected,
            "{min_isr} {replicas:?} {isr:?}"
        );
    }
}

#[test]
fn a_replica_in_the_isr_does_not_count_once_its_broker_is_silent_or_stopping() {
    let mut cluster = Cluster::new(1, 2);
    (0..5).for_each(|number| cluster.put(number, &[2, 3, 4], &[2, 3, 4]));
    let expected = "5 partition(s) would fall below min.insync.replicas until broker(s) 3 are in sync: t-0, t-1, t-2, …";
    cluster.member(3).silent_ms = Some(2500);
    assert_eq!(cluster.text(4, StopRule::Available), expected);
    assert_eq!(cluster.text(3, StopRule::Available), "ok");
    cluster.member(3).silent_ms = Some(0);
    cluster
        .image
        .brokers
        .get_mut(&BrokerId(3))
        .unwrap()
        .in_controlled_shutdown = true;
    assert_eq!(cluster.text(4, StopRule::Available), expected);
}

#[test]
fn the_quorum_keeps_a_majority_of_current_voters() {
    for (voters, down, behind, node, expected) in [
        (1, &[][..], &[][..], 1, "ok; the only controller stops"),
        (2, &[], &[], 2, "it has two voters"),
        (3, &[], &[], 1, "ok"),
        (3, &[3], &[], 2, "voters that are down or behind: 3"),
        (3, &[], &[3], 2, "voters that are down or behind: 3"),
        (3, &[3], &[], 3, "ok"),
        (3, &[3], &[], 4, "ok"),
        (4, &[3], &[], 2, "would lose its majority"),
        (5, &[3], &[], 2, "ok"),
        (5, &[3], &[4], 2, "voters that are down or behind: 3, 4"),
    ] {
        let mut cluster = Cluster::new(voters, 2);
        for id in down {
            cluster.member(*id).silent_ms = None;
        }
        for id in behind {
            cluster.member(*id).log_end_offset = 10;
        }
        let found = cluster.text(node, StopRule::Available);
        assert!(
            found.contains(expected) && found.starts_with("ok") == expected.starts_with("ok"),
            "{voters} {down:?}: {found}"
        );
    }
}

#[test]
fn a_voter_is_behind_also_while_a_restarted_leader_knows_no_high_watermark() {
    let mut cluster = Cluster::new(3, 1);
    cluster.quorum.high_watermark = 0;
    assert_eq!(cluster.text(2, StopRule::Available), "ok");
    cluster.member(3).log_end_offset = 10;
    let found = cluster.text(2, StopRule::Available);
    assert!(found.ends_with("down or behind: 3"), "{found}");
}

#[test]
fn a_node_stops_alone_only_while_every_other_is_up_and_in_sync() {
    let mut cluster = Cluster::new(5, 1);
    cluster.put(0, &[1, 2, 3], &[1, 2]);
    assert_eq!(cluster.text(5, StopRule::Available), "ok");
    assert_eq!(
        cluster.text(5, StopRule::Alone),
        "brokers that are down or not in sync: 3"
    );
    assert_eq!(cluster.text(3, StopRule::Alone), "ok");
    cluster.member(4).silent_ms = None;
    assert_eq!(
        cluster.text(3, StopRule::Alone),
        "voters that are down or behind: 4; brokers that are down or not in sync: 4"
    );
}

#[test]
fn an_unknown_node_has_no_verdict() {
    assert_eq!(Cluster::new(3, 2).check_stop(6, StopRule::Available), None);
}

#[test]
fn a_voter_whose_metadata_log_hangs_is_no_part_of_the_majority() {
    let mut cluster = Cluster::new(3, 1);
    assert_eq!(cluster.text(2, StopRule::Available), "ok");
    cluster.hung.insert(3);
    assert_eq!(
        cluster.text(2, StopRule::Available),
        "the metadata quorum would lose its majority; voters that are down or behind: 3"
    );
    assert_eq!(cluster.text(3, StopRule::Available), "ok");
}
