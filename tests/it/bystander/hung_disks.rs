//! Disks whose flushes hang for as long as the test likes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use strandline_client::Connection;
use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{
    Bystander, PATIENCE, TestBroker, TestCluster, eventually, produce_of, with_flush_shim,
};
use strandline_types::TRANSACTIONS_TOPIC;
use strandline_wire::special_timestamp::EARLIEST;
use strandline_wire::{ApiKey, ErrorCode, text};
use tokio::time::timeout;

use crate::cluster::three_brokers::set_configs;
use crate::replica::compaction::{EAGER, OFTEN, read_keys, write};
use crate::replica::compaction_settings::set;
use crate::replica::log_starts::try_delete_records;
use crate::replica::replica_life_cycle::lead_with;
use crate::replica::stale_leaders::prefer_broker_1;
use crate::{TIERED, delete_topic, produce, read_all};

/// Only the hang's deadline can remove a replica from an ISR.
const PROPERTIES: [(&str, &str); 4] = [
    ("strandline.log.dir.hang.timeout.ms", "4000"),
    ("replica.lag.time.max.ms", "3600000"),
    ("min.insync.replicas", "2"),
    ("transaction.state.log.num.partitions", "3"),
];

fn log_dir_of(cluster: &TestCluster, id: i32, topic: &str) -> PathBuf {
    let mut dirs = ["a", "b", "log"]
        .map(|name| cluster.path(id).join(name))
        .into_iter();
    dirs.find(|dir| dir.join(format!("{topic}-0")).exists())
        .unwrap()
}

async fn create_with_records(cluster: &TestCluster, topic: &str, replicas: &[i32]) {
    cluster.create_on(topic, replicas).await;
    send(cluster, topic, 0..10).await;
}

async fn expect_report(cluster: &TestCluster, id: i32, dir: &Path) {
    let dir = dir.display();
    eventually("the status names the directory", || async {
        let status = cluster.http_get(cluster.any(), "/cluster/status").await;
        status
            .contains(&format!("broker {id} has the hung log directory {dir}"))
            .then_some(())
    })
    .await;
    let metrics = cluster.http_get(id, "/metrics").await;
    assert!(metrics.contains(&format!("strandline_log_dir_hung{{dir=\"{dir}")));
    assert!(
        metrics
            .lines()
            .any(|line| line.starts_with("strandline_log_dir_hung") && line.ends_with(" 1"))
    );
}

/// Broker `id` leads `t` and `alone`, and follows `followed`.
async fn others_continue_and_the_replicas_return(
    mut cluster: TestCluster,
    id: i32,
    names: &[&str],
) {
    let [second, third] = [id % 3 + 1, (id + 1) % 3 + 1];
    let mut bystander = Bystander::start(&cluster.bootstrap()).await;
    create_with_records(&cluster, "t", &[id, second, third]).await;
    create_with_records(&cluster, "followed", &[second, id, third]).await;
    create_with_records(&cluster, "alone", &[id]).await;

    let dirs: Vec<_> = names
        .iter()
        .map(|name| cluster.path(id).join(name))
        .collect();
    let hang = HungFlushes::in_this_process(&dirs);
    // A hung metadata log shows only at its next write.
    let mut connection = cluster.connection(second).await;
    if names == ["metadata"] {
        set_configs(&mut connection, 2, "t", &[("retention.ms", "86400000")]).await;
    }
    tokio::join!(
        send(&cluster, "t", 10..20),
        send(&cluster, "followed", 10..20)
    );
    expect_report(&cluster, id, &dirs[0]).await;
    cluster.create_on("new", &[second, third, id]).await;
    for topic in ["t", "followed", "new"] {
        cluster
            .wait_for(topic, "the replica resigns", |p| !p.isr.contains(&id))
            .await;
    }
    send(&cluster, "new", 0..20).await;
    bystander.work().await;
    assert_eq!(read(&cluster, "alone").await, expected(0..10));

    drop(hang);
    for topic in ["t", "followed", "new"] {
        assert_ne!(cluster.wait_until_in_sync(topic).await, id);
        assert_eq!(read(&cluster, topic).await, expected(0..20));
    }
    lead_with(&cluster, id).await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_on_a_hung_disk_resign_and_return() {
    with_flush_shim(Box::pin(async {
        let cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        others_continue_and_the_replicas_return(cluster, 3, &["a", "b"]).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_disk_of_the_active_controller_hangs() {
    with_flush_shim(Box::pin(async {
        let cluster = TestCluster::start(3, &PROPERTIES).await;
        let (controller, _) = cluster.quorum(1).leader();
        others_continue_and_the_replicas_return(cluster, controller, &["log"]).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_leaves_a_replica_that_waits_for_a_hung_disk() {
    with_flush_shim(Box::pin(async {
        let one = [("transaction.state.log.num.partitions", "1")];
        let mut cluster = TestCluster::start(3, &[&PROPERTIES[..3], &one].concat()).await;
        let mut bystander = Bystander::start(&cluster.bootstrap()).await;
        let name = bystander.topic().to_owned();
        for topic in [&name, TRANSACTIONS_TOPIC] {
            prefer_broker_1(&cluster, topic).await;
        }
        bystander.work().await;
        let hang = HungFlushes::in_this_process(&[cluster.path(1).join("log")]);
        // The replica flushes its new log start, and then handles no other message.
        let mut connection = cluster.connection(1).await;
        let (error, _) = try_delete_records(&mut connection, &name, 0, 1).await;
        assert_eq!(error, ErrorCode::KafkaStorageError.code());
        // A request waits once, and not for each of its partitions.
        let topic = m::describe_producers_request::TopicRequest::default()
            .with_name(m::TopicName(text(&*name)))
            .with_partition_indexes(vec![0; 2000]);
        let request = m::DescribeProducersRequest::default().with_topics(vec![topic]);
        let call = connection.call(ApiKey::DescribeProducers, 0, &request);
        let response: m::DescribeProducersResponse =
            timeout(PATIENCE, call).await.unwrap().unwrap();
        let codes = response.topics[0].partitions.iter();
        let codes: Vec<_> = codes.map(|one| one.error_code).collect();
        assert_eq!(codes, [error; 2000]);
        eventually("the replica resigns", || async {
            let image = cluster.quorum(2).image();
            let leader = image.topic(&name)?.partitions.get(&0)?.leader?;
            (leader.0 != 1).then_some(())
        })
        .await;
        bystander.work().await;
        drop(hang);
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_metadata_log_hangs_resigns() {
    with_flush_shim(Box::pin(async {
        let cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        let (controller, _) = cluster.quorum(1).leader();
        others_continue_and_the_replicas_return(
            cluster,
            if controller == 1 { 2 } else { 1 },
            &["metadata"],
        )
        .await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_leadership_moves_while_all_disks_hang() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        create_with_records(&cluster, "t", &[1, 2, 3]).await;
        let before = cluster.partition("t", 0).await;
        let dirs = [1, 2, 3].map(|id| log_dir_of(&cluster, id, "t"));
        let hang = HungFlushes::in_this_process(&dirs);
        let observe = async {
            for (id, dir) in (1..).zip(&dirs) {
                expect_report(&cluster, id, dir).await;
            }
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(read(&cluster, "t").await, expected(0..10));
            drop(hang);
        };
        tokio::join!(send(&cluster, "t", 10..20), observe);
        assert_eq!(cluster.partition("t", 0).await, before);
        assert_eq!(read(&cluster, "t").await, expected(0..20));
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_log_directory_works_beside_one_that_hangs() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        // The directories take turns.
        for (topic, replicas) in [
            ("hung", &[1, 2, 3][..]),
            ("t", &[1, 2, 3]),
            ("reborn", &[3]),
            ("expiring", &[3]),
        ] {
            create_with_records(&cluster, topic, replicas).await;
        }
        let [hung, healthy] = ["hung", "t"].map(|topic| log_dir_of(&cluster, 3, topic));
        assert!(hung != healthy && hung == log_dir_of(&cluster, 3, "reborn"));

        let hang = HungFlushes::in_this_process(std::slice::from_ref(&hung));
        tokio::join!(
            cluster.create_on("early", &[3]),
            send(&cluster, "hung", 10..20),
            send(&cluster, "t", 10..20)
        );
        expect_report(&cluster, 3, &hung).await;
        delete_topic(&cluster.address(3), "reborn").await;
        cluster.create_on("reborn", &[3]).await;
        for topic in ["new-1", "new-2"] {
            create_with_records(&cluster, topic, &[3]).await;
        }
        lead_with(&cluster, 3).await;
        send(&cluster, "t", 20..30).await;
        set_configs(
            &mut cluster.connection(3).await,
            2,
            "expiring",
            &[("retention.ms", "1")],
        )
        .await;
        eventually("retention and checkpoints continue", || async {
            let start = cluster
                .client(3)
                .await
                .list_offset("expiring", 0, EARLIEST)
                .await
                .ok()?;
            let points =
                std::fs::read_to_string(healthy.join("recovery-point-offset-checkpoint")).ok()?;
            (start == 10 && points.contains("\nt 0 30\n")).then_some(())
        })
        .await;

        drop(hang);
        cluster.wait_until_in_sync("hung").await;
        for topic in ["early", "reborn"] {
            send(&cluster, topic, 50..60).await;
        }
        cluster.kill_all().await;
        cluster.resume_together(&[1, 2, 3]).await;
        for (topic, values) in [
            ("hung", 0..20),
            ("t", 0..30),
            ("early", 50..60),
            ("reborn", 50..60),
            ("new-2", 0..10),
        ] {
            assert_eq!(read(&cluster, topic).await, expected(values), "{topic}");
        }
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_hangs_in_a_roll_releases_its_producers() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        create_with_records(&cluster, "t", &[3, 1, 2]).await;
        let mut connection = cluster.connection(3).await;
        set_configs(&mut connection, 2, "t", &[TIERED[1]]).await;
        let hang = HungFlushes::in_this_process(&[log_dir_of(&cluster, 3, "t")]);
        let request = produce_of("t", 19_900)
            .with_acks(-1)
            .with_timeout_ms(3_600_000);
        let response: m::ProduceResponse =
            timeout(PATIENCE, connection.call(ApiKey::Produce, 9, &request))
                .await
                .unwrap()
                .unwrap();
        let code = ErrorCode::from_code(response.responses[0].partition_responses[0].error_code);
        assert_eq!(code, Some(ErrorCode::NotLeaderOrFollower));
        send(&cluster, "t", 10..20).await;
        create_with_records(&cluster, "new", &[3]).await;

        drop(hang);
        lead_with(&cluster, 3).await;
        assert_eq!(read(&cluster, "t").await, expected(0..20));
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_readable_while_all_metadata_logs_hang_too() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start(3, &PROPERTIES).await;
        let (controller, _) = cluster.quorum(1).leader();
        let leader = controller % 3 + 1;
        create_with_records(&cluster, "t", &[leader, leader % 3 + 1, controller]).await;
        let hang = HungFlushes::in_this_process(&[1, 2, 3].map(|id| cluster.path(id).to_owned()));
        let observe = async {
            let is_hung = |id| {
                cluster
                    .quorum(id)
                    .slow_disk()
                    .is_some_and(|disk| disk.is_hung)
            };
            eventually("all metadata logs hang", || async {
                (1..=3).all(is_hung).then_some(())
            })
            .await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(read(&cluster, "t").await, expected(0..10));
            drop(hang);
        };
        // The creation only makes the controller write, and may time out.
        let mut client = cluster.client(controller).await;
        let _ = tokio::join!(
            client.create_topic("other", 1, &[]),
            send(&cluster, "t", 10..20),
            observe
        );
        assert_eq!(read(&cluster, "t").await, expected(0..20));
        cluster.stop_all().await;
    }))
    .await;
}

/// Terraform's `operate restore` replaces a cluster whose status has no quorum.
#[tokio::test(flavor = "multi_thread")]
async fn voters_whose_metadata_logs_hang_are_not_reported_as_lost() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        let (controller, _) = cluster.quorum(1).leader();
        let mut client = cluster.client(controller).await;
        let others = [controller % 3 + 1, (controller + 1) % 3 + 1];
        let dirs = others.map(|id| cluster.path(id).join("metadata"));
        let hang = HungFlushes::in_this_process(&dirs);
        let is_reported = || async {
            let status = cluster.http_get(controller, "/cluster/status").await;
            assert!(!status.contains(r#""quorum":null"#), "{status}");
            let problem = "no majority of the controllers can write its metadata log";
            status.contains(problem).then_some(())
        };
        let observe = async {
            eventually("the status names the hung majority", is_reported).await;
            tokio::time::sleep(Duration::from_secs(3)).await;
            eventually("the status still names it", is_reported).await;
            drop(hang);
        };
        // The creation only makes the voters write, and may time out.
        let _ = tokio::join!(client.create_topic("other", 1, &[]), observe);
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_metadata_log_hangs_notices_the_loss_of_the_other_voters() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_apart(3, &[]).await;
        let described = eventually("a leader", || cluster.quorum(1).describe()).await;
        let (leader, broker) = (cluster.quorum(described.leader), cluster.quorum(1));
        let hang = HungFlushes::in_this_process(&[cluster.path(described.leader).to_owned()]);
        let mut client = cluster.client(1).await;
        let observe = async {
            eventually("the write hangs", || async { leader.slow_disk() }).await;
            let mut paused = Vec::new();
            for voter in &described.voters {
                if voter.node_id != described.leader {
                    paused.push(cluster.pause_quorum_member(voter.node_id).await);
                }
            }
            eventually("no report names a leader", || async {
                (!leader.reports_leader() && !broker.reports_leader()).then_some(())
            })
            .await;
            assert!(!leader.is_active_controller() && !leader.has_active_leader());
            drop((hang, paused));
        };
        // The creation only makes the leader write, and may time out.
        let _ = tokio::join!(client.create_topic("other", 1, &[]), observe);
        eventually("a leader again", || broker.describe()).await;
        cluster.stop_all().await;
    }))
    .await;
}

/// A broker with three log directories, of which the first has the metadata log. Each topic gets
/// the directory at its index.
async fn broker_with_three_disks(
    parent: &Path,
    topics: [&str; 3],
    configs: &[(&str, &str)],
) -> (TestBroker, [PathBuf; 3]) {
    let dirs = ["a", "b", "c"].map(|name| parent.join(name));
    let list = dirs.each_ref().map(|dir| dir.to_str().unwrap()).join(",");
    let properties = [
        ("log.dirs", &*list),
        ("log.cleaner.threads", "0"),
        PROPERTIES[0],
        OFTEN,
    ];
    let broker = TestBroker::start(&properties).await;
    let mut client = broker.client().await;
    for (topic, dir) in topics.into_iter().zip(&dirs) {
        client.create_topic(topic, 1, configs).await.unwrap();
        assert!(dir.join(format!("{topic}-0")).exists());
    }
    (broker, dirs)
}

async fn wait_until_hung(broker: &TestBroker) {
    eventually("the directory counts as hung", || async {
        (super::metric(broker, "strandline_log_dir_hung").await > 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_cleaner_thread_leaves_a_hung_disk_and_compacts_the_others() {
    with_flush_shim(Box::pin(async {
        let parent = tempfile::tempdir().unwrap();
        let topics = ["unused", "healthy", "hung"];
        let (mut broker, [_, _, hung]) =
            broker_with_three_disks(parent.path(), topics, &EAGER).await;
        let mut client = broker.client().await;
        let values = write(&mut client, "hung", 300).await;
        let written = read_keys(&mut client, "hung").await.1;
        let expect_compaction = async |topic| {
            eventually("the log is compacted", || async {
                let (found, count) = read_keys(&mut broker.client().await, topic).await;
                (count < written / 2).then(|| assert_eq!(found, values))
            })
            .await;
        };

        let hang = HungFlushes::in_this_process(&[hung]);
        set(&broker, 4, "1", &[("log.cleaner.threads", "1")]).await;
        wait_until_hung(&broker).await;
        write(&mut client, "healthy", 300).await;
        expect_compaction("healthy").await;

        drop(hang);
        expect_compaction("hung").await;
        broker.stop().await;
    }))
    .await;
}

async fn begin_move(broker: &TestBroker, topic: &str, to: &Path) {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(m::TopicName(text(topic)))
        .with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default()
        .with_path(text(to.to_str().unwrap()))
        .with_topics(vec![topic]);
    let request = m::AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let response: m::AlterReplicaLogDirsResponse = connection
        .call(ApiKey::AlterReplicaLogDirs, 2, &request)
        .await
        .unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

/// The last step of a move removes the files from the source.
async fn expect_move(topic: &str, from: &Path, to: &Path) {
    let name = format!("{topic}-0");
    eventually("the replica has moved", || async {
        let mut names = std::fs::read_dir(from)
            .unwrap()
            .flatten()
            .map(|entry| entry.file_name());
        let is_gone = !names.any(|other| other.to_string_lossy().starts_with(&name));
        (is_gone && to.join(&name).exists()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_a_hung_disk_delays_no_move_between_healthy_ones() {
    with_flush_shim(Box::pin(async {
        let parent = tempfile::tempdir().unwrap();
        let topics = ["stuck", "moved", "busy"];
        let (mut broker, [first, second, hung]) =
            broker_with_three_disks(parent.path(), topics, &[]).await;
        let mut client = broker.client().await;
        let mut records = Vec::new();
        for topic in topics {
            records.push(produce(&mut client, topic, 100, 200).await);
        }

        let hang = HungFlushes::in_this_process(std::slice::from_ref(&hung));
        begin_move(&broker, "stuck", &hung).await;
        begin_move(&broker, "moved", &first).await;
        expect_move("moved", &second, &first).await;
        assert!(first.join("stuck-0").exists());

        drop(hang);
        expect_move("stuck", &first, &hung).await;
        broker.stop().await;
        broker.resume().await;
        let mut client = broker.client().await;
        for (topic, records) in topics.into_iter().zip(records) {
            assert_eq!(read_all(&mut client, topic, 0).await, records, "{topic}");
        }
        broker.stop().await;
    }))
    .await;
}
