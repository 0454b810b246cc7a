//! The `tier` commands cover the cluster from any broker, or say what they have left out.

use std::fs;

use strandline_tests::{Fault, S3Server, SharedTier, TestBroker, TestCluster};

use crate::node::{Node, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_finds_the_missing_segments_of_all() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(
        3,
        &tier.properties(&[
            ("default.replication.factor", "1"),
            ("strandline.remote.restore.point.interval.ms", "86400000"),
        ]),
    )
    .await;
    let shell = Node::new();
    let http = format!("--http=127.0.0.1:1,{}", cluster.http_address(1));
    let tier_command =
        |words: &str| shell.run(&[vec!["tier"], words.split(' ').collect(), vec![&http]].concat());
    let configs = [("remote.storage.enable", "true"), ("segment.ms", "100")];
    for topic in ["a", "b", "c"] {
        cluster
            .client(1)
            .await
            .create_topic(topic, 1, &configs)
            .await
            .unwrap();
    }
    for check in ["status --verify", "scrub"] {
        assert!(
            tier_command(&format!("{check} --topic a"))
                .unwrap_err()
                .contains("nothing was checked")
        );
        assert!(
            tier_command(&format!("{check} --topic misspelt"))
                .unwrap_err()
                .contains("does not exist")
        );
    }
    for topic in ["a", "b", "c"] {
        strandline_tests::numbered::send(&cluster, topic, 0..10).await;
    }
    eventually("all is uploaded", || {
        tier_command("status --verify")
            .ok()
            .filter(|text| text.matches(": 1 segments").count() == 3)
    });
    let status = tier_command("status").unwrap();
    assert!(
        ["a-0", "b-0", "c-0"]
            .iter()
            .all(|name| status.contains(name))
            && !status.contains("warning"),
        "{status}"
    );

    tier_command("restore-points --create").unwrap();
    fs::rename(tier.path().join("restore-points"), tier.path().join("away")).unwrap();
    assert!(
        tier_command("status --verify")
            .unwrap_err()
            .contains("(restore points)")
    );
    assert!(
        shell
            .run(&["cluster", "status", &http])
            .unwrap_err()
            .contains("faulty object")
    );
    fs::rename(tier.path().join("away"), tier.path().join("restore-points")).unwrap();

    cluster.stop(3).await;
    assert!(
        tier_command("status")
            .unwrap()
            .contains("the status is partial")
    );
    fs::remove_dir_all(tier.path().join("segments")).unwrap();
    let error = tier_command("status --verify").unwrap_err();
    assert!(error.contains("6 faults in remote storage"), "{error}");
}

#[test]
fn the_commands_accept_the_super_user_of_a_kafka_listener() {
    let mut node = Node::new();
    let login = "sasl.jaas.config=a.PlainLoginModule required username=\"admin\" password=\"pw\" user_admin=\"pw\";";
    node.configure(&format!("listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n{login}\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\nsuper.users=User:admin\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nstrandline.authority.secret={}", "5".repeat(32)));
    node.start();
    fs::write(
        node.path("ca.pem"),
        node.run(&["authority", "server.properties"]).unwrap(),
    )
    .unwrap();
    let http = format!("--http={}:9644", node.host);
    assert!(
        node.run(&["cluster", "status", &http])
            .unwrap_err()
            .contains("may not describe")
    );
    for protocol in ["SASL_PLAINTEXT", "SASL_SSL"] {
        fs::write(node.path("admin"), format!("security.protocol={protocol}\nssl.truststore.location=ca.pem\nsasl.mechanism=PLAIN\n{login}")).unwrap();
        for command in ["cluster", "tier"] {
            node.run(&[command, "status", &http, "--command-config=admin"])
                .unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_does_not_call_a_lost_restore_point_repaired() {
    let interval = ("strandline.remote.restore.point.interval.ms", "86400000");
    let mut broker = strandline_tests::TestBroker::start_tiered(&[interval]).await;
    let shell = Node::new();
    let http = format!("--http={}", broker.http_address());
    let tier_command =
        |words: &str| shell.run(&[vec!["tier"], words.split(' ').collect(), vec![&http]].concat());
    for _ in 0..2 {
        eventually("a restore point is taken", || {
            tier_command("restore-points --create").ok()
        });
    }
    let points = fs::read_dir(broker.path().join("remote/restore-points")).unwrap();
    let oldest = points.map(|entry| entry.unwrap().path()).min().unwrap();
    fs::remove_file(oldest).unwrap();

    let output = tier_command("scrub --repair").unwrap();
    assert!(
        output.contains("has no copy and was dropped")
            && output.contains("1 faulty, 0 repaired, 1 lost and dropped.")
            && !output.contains("repaired from"),
        "{output}"
    );
    let output = tier_command("scrub").unwrap();
    assert!(output.contains("0 faulty, 0 repaired."), "{output}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_status_shows_a_failing_store_in_its_text_and_its_exit_status() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    let http = format!("--http={}", broker.http_address());
    let status = || {
        let mut command = crate::node::unconnected(crate::node::BINARY);
        let output = command.args(["cluster", "status", &http]).output().unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    let healthy = || Some(status()).filter(|(code, _)| *code == Some(0));
    let store = format!("s3://cold/prefix ({})", s3.endpoint());
    let (_, text) = eventually("the cluster is healthy", healthy);
    assert!(
        text.contains(&format!("{store} serves reads on broker(s) 1\n")),
        "{text}"
    );
    assert!(
        text.contains("the time that each disk can last:\n  broker 1, "),
        "{text}"
    );

    s3.inject("GET", "", u32::MAX, Fault::Forbidden);
    let (code, text) = status();
    // Nothing is uploaded, so no client's request fails.
    assert_eq!(code, Some(3), "{text}");
    assert!(
        text.contains(&format!("{store} fails on broker(s) 1\n")),
        "{text}"
    );
    s3.heal();
    eventually("the cluster is healthy again", healthy);
    broker.stop().await;
}
