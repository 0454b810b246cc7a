//! `strandline migrate` between two secured brokers, of which the second stands for Kafka.

use strandline_client::{Client, ClientOptions, Cluster, Producer, ProducerOptions};
use strandline_tests::BrokerProcess;
use strandline_wire::batch::RecordToWrite;

use super::Shell;
use crate::node::BINARY;

#[test]
fn each_cluster_of_a_migration_gets_its_own_client_file() {
    let shell = Shell::new();
    let start = |name| BrokerProcess::dev(BINARY, &shell.0.path().join(name), &["--secure"]);
    let (_source, [from, _]) = start("a");
    let (_target, [to, _]) = start("b");
    shell.ok(&format!(
        "strandline kafka-topics --bootstrap-server {to} --command-config b/client.properties --create --topic t --partitions 1
         export STRANDLINE_BOOTSTRAP_SERVER={from} STRANDLINE_COMMAND_CONFIG=a/client.properties
         strandline kafka-topics --create --topic t --partitions 1
         strandline kafka-consumer-groups --reset-offsets --group g --topic t --to-earliest --execute"
    ));
    for (command, row) in [("groups", "committed"), ("positions --topics t", "new")] {
        let line = format!("strandline migrate {command} --from {from} --to {to} --execute");
        let files = "--from-config a/client.properties --to-config b/client.properties";
        let printed = shell.ok(&format!("STRANDLINE_COMMAND_CONFIG=absent {line} {files}"));
        assert!(printed.stdout.contains(row), "{printed:?}");
        shell.fails(
            &format!("{line} --to-config b/client.properties"),
            "the listener has TLS",
        );
        shell.fails(&format!("{line} --from-config absent"), "absent");
    }
    let back = format!(
        "strandline migrate groups --execute --from {to} --to {from} --from-config b/client.properties --to-config a/client.properties"
    );
    shell.fails(
        &format!("{back} --group g --group typo"),
        "no committed offset in --from: typo",
    );
    let printed = shell.ok(&format!(
        "strandline kafka-consumer-groups --bootstrap-server {to} --command-config b/client.properties --delete --group g
         {back}"
    ));
    assert!(printed.stderr.contains("No group has"), "{printed:?}");
}

/// Appends the values with timestamps of their own, so that equal values are equal records.
async fn append(address: &str, topic: &str, values: &[i64]) {
    let cluster = Cluster::new(address, ClientOptions::default());
    let producer = Producer::new(cluster, ProducerOptions::default(), |delivery| {
        delivery.result.unwrap();
    });
    for value in values {
        let record = RecordToWrite {
            timestamp: 1_700_000_000_000 + value,
            value: Some(value.to_string().into()),
            ..RecordToWrite::default()
        };
        producer.send(topic, Some(0), &record, 0).await.unwrap();
    }
    producer.flush().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_are_written_only_if_every_partition_continues_the_log_of_kafka() {
    let shell = Shell::new();
    let (_target, [to, _]) = BrokerProcess::dev(BINARY, &shell.0.path().join("b"), &[]);
    let link = format!("--override=strandline.link.old.bootstrap.servers={to}");
    let (_source, [from, http]) = BrokerProcess::dev(BINARY, &shell.0.path().join("a"), &[&link]);
    let topics: [(&str, &[i64], &[i64]); 8] = [
        ("same", &[1, 2, 3], &[1, 2]),
        ("late", &[1, 2, 3], &[1, 9]),
        ("ahead", &[1], &[1, 2]),
        ("expired", &[1, 2, 3, 4], &[1]),
        ("unseen", &[1, 2, 3, 4], &[]),
        ("adjacent", &[1, 2, 3, 4], &[1, 2, 3]),
        ("forgotten", &[1, 2, 3, 4], &[1, 8, 9]),
        ("mirrored", &[], &[1]),
    ];
    for (topic, in_strandline, in_kafka) in topics {
        for (address, values) in [(&from, in_strandline), (&to, in_kafka)] {
            if !values.is_empty() {
                let mut client = Client::connect(address).await.unwrap();
                client
                    .create_topic(topic, 1, &[("retention.ms", "-1")])
                    .await
                    .unwrap();
                append(address, topic, values).await;
            }
        }
    }
    shell.ok(&format!(
        r#"expire() {{
             printf '{{"partitions":[{{"topic":"%s","partition":0,"offset":3}}]}}' $2 >gone
             strandline kafka-delete-records --bootstrap-server $1 --offset-json-file gone
         }}
         for topic in expired unseen adjacent; do expire {from} $topic; done
         expire {to} forgotten
         strandline link create old --topics mirrored --http {http}
         timeout 60 sh -c 'until strandline kafka-topics --bootstrap-server {from} --list | grep mirrored; do sleep 0.1; done'"#
    ));
    let command = format!("strandline migrate positions --from {from} --to {to} --topics");
    for (topics, reason) in [
        ("same,late", "the records at offset 1 differ"),
        ("same,ahead", "Strandline ends at offset 1"),
        ("same,expired", "has deleted 2 offset(s)"),
        ("same,unseen --accept-uncompared", "has deleted 3 offset(s)"),
        ("same,forgotten --accept-gaps", "not compared"),
        ("'.*'", "leave them out of --topics: mirrored"),
        ("absent", "no topic of --from matches"),
        ("'('", "invalid regex"),
    ] {
        shell.fails(&format!("{command} {topics} --execute"), reason);
    }
    shell.fails(
        &format!("{} same", command.replace(&to, &from)),
        "the same cluster",
    );
    for (topics, state) in [
        ("same", "verified"),
        ("adjacent", "starts where Kafka ends"),
        ("forgotten --accept-uncompared", "not compared"),
    ] {
        let printed = shell.ok(&format!("{command} {topics}"));
        assert!(printed.stdout.contains(state), "{printed:?}");
    }
    let listed = shell.ok(&format!(
        "strandline kafka-topics --bootstrap-server {to} --list"
    ));
    assert!(!listed.stdout.contains("mm2"), "{listed:?}");

    for written in ["Wrote 2 ", "Wrote 0 "] {
        let printed = shell.ok(&format!("{command} same,expired --accept-gaps --execute"));
        assert!(printed.stdout.contains(written), "{printed:?}");
    }
    let at = format!("--bootstrap-server {to} --topic mm2-offsets.strandline.internal");
    let stored = shell.ok(&format!(
        "strandline kafka-console-consumer {at} --partition 0 --offset 0 --max-messages 2 --formatter-property print.key=true"
    ));
    let line = |topic: &str, offset: i64| {
        let partition = format!(r#"{{"cluster":"strandline","partition":0,"topic":"{topic}"}}"#);
        format!("[\"MirrorSourceConnector\",{partition}]\t{{\"offset\":{offset}}}\n")
    };
    assert_eq!(stored.stdout, line("expired", 0) + &line("same", 1));
    append(&to, "same", &[3]).await;
    shell.fails(
        &format!("{command} same --execute"),
        "already has a position",
    );
}
