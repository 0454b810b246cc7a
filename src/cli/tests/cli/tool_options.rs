//! An option or a client property takes effect, is rejected, or gets a warning.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::Arc;

use strandline_types::sync::Mutex;

use crate::inputs::Scratch;
use crate::node::{BINARY, eventually};

const READ: &str = "kafka-console-consumer --from-beginning --max-messages 1";
const RESET: &str = "kafka-consumer-groups --reset-offsets --group r --dry-run --export";
const SASL: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.login.class=a.B";

/// The command, the file `in`, whether the command succeeds, and a part of its output. Topic `n` has the number 7
/// as a `Long`, `a` has a word, and `t` is empty.
const ROWS: &[(&str, &str, bool, &str)] = &[
    (
        "READ --topic n --value-deserializer org.apache.kafka.common.serialization.LongDeserializer",
        "",
        true,
        "7\n",
    ),
    (
        "READ --topic n --formatter-property value.deserializer=LongDeserializer",
        "",
        true,
        "7\n",
    ),
    (
        "READ --topic a --value-deserializer LongDeserializer",
        "",
        false,
        "a-0, offset 0: Size of data",
    ),
    (
        "READ --topic a --value-deserializer LongDeserializer --skip-message-on-error",
        "",
        true,
        "total of 1",
    ),
    (
        "READ --topic a --key-deserializer io.confluent.AvroDeserializer",
        "",
        false,
        "is not built in",
    ),
    (
        "READ --topic a --formatter-property print.epoch=true",
        "",
        true,
        "Epoch:0\tword",
    ),
    (
        "READ --topic a --formatter-property print.keys=true",
        "",
        true,
        "WARN print.keys has no effect",
    ),
    (
        "READ --topic a --enable-systest-events",
        "",
        true,
        "shutdown_complete",
    ),
    (
        "READ --topic a --group modern --command-property group.protocol=consumer",
        "",
        true,
        "word",
    ),
    (
        "kafka-consumer-groups --list --type consumer",
        "",
        true,
        "modern",
    ),
    (
        "kafka-consumer-groups --reset-offsets --group modern --topic a --shift-by -1 --dry-run --export",
        "",
        true,
        "a,0,0",
    ),
    (
        "READ --topic a --command-property group.protocol=modern",
        "",
        false,
        "one of: consumer, classic",
    ),
    (
        "READ --topic a --command-property group.protocol=CONSUMER --command-property group.remote.assignor=x",
        "",
        false,
        "ssignor",
    ),
    (
        "READ --topic a --group fixed --command-property group.instance.id=first",
        "",
        true,
        "word",
    ),
    (
        "kafka-consumer-groups --describe --group fixed --members",
        "",
        true,
        "first",
    ),
    (
        "READ --topic absent --timeout-ms 100 --command-property allow.auto.create.topics=false",
        "",
        true,
        "total of 0",
    ),
    (
        "kafka-topics --describe --topic absent",
        "",
        false,
        "does not exist",
    ),
    (
        "READ --include __consumer.* --timeout-ms 500",
        "",
        true,
        "total of 0",
    ),
    (
        "READ --topic a --command-property enable.auto.commit=yes",
        "",
        false,
        "true, false",
    ),
    (
        "READ --topic a --command-property interceptor.classes=a.B",
        "",
        false,
        "interceptor.classes",
    ),
    (
        "READ --topic a --command-property receive.buffer.bytes=1",
        "",
        true,
        "WARN receive.buffer.bytes has no effect",
    ),
    (
        "kafka-console-consumer --topic a --partition 0 --offset Earliest --max-messages 1",
        "",
        true,
        "word",
    ),
    (
        "kafka-configs --alter --group s --add-config share.auto.offset.reset=earliest",
        "",
        true,
        "",
    ),
    (
        "kafka-console-share-consumer --group s --topic a --max-messages 1 --value-deserializer LongDeserializer",
        "",
        false,
        "Size of data",
    ),
    (
        "kafka-console-share-consumer --group s --topic n --max-messages 1 --value-deserializer LongDeserializer",
        "",
        true,
        "7\n",
    ),
    (
        "kafka-console-share-consumer --topic n --formatter a.B",
        "",
        false,
        "the built-in ones",
    ),
    (
        "kafka-console-producer --topic t --command-property partitioner.class=a.B",
        "",
        false,
        "partitioner.class",
    ),
    (
        "kafka-console-producer --topic t --command-property lingr.ms=1",
        "",
        true,
        "WARN lingr.ms is not a client property",
    ),
    (
        "kafka-console-producer --topic t --request-required-acks 1 --command-property enable.idempotence=true",
        "",
        false,
        "acks",
    ),
    (
        "kafka-console-producer --topic t --line-reader a.B",
        "",
        false,
        "--line-reader",
    ),
    (
        "kafka-console-producer --topic t --reader-property parse.keys=true",
        "",
        true,
        "WARN parse.keys",
    ),
    (
        "kafka-console-producer --topic t --socket-buffer-size 1",
        "",
        true,
        "WARN send.buffer.bytes",
    ),
    (
        "kafka-consumer-perf-test --topic a --num-records 1 --date-format 'at'--",
        "",
        true,
        "\nat--, at--, ",
    ),
    (
        "kafka-consumer-perf-test --topic a --num-records 1 --date-format ww",
        "",
        false,
        "ww is not one of",
    ),
    ("kafka-get-offsets --topic a,␣n", "", true, "a:0:1\nn:0:1\n"),
    (
        "kafka-get-offsets --topic (?!a|t|..).*",
        "",
        true,
        "n:0:1\n",
    ),
    (
        "kafka-get-offsets --topic n --bootstrap-server PLAINTEXT://ADDRESS",
        "",
        true,
        "n:0:1\n",
    ),
    ("kafka-topics -list", "", true, "\na\n"),
    (
        "kafka-topics --list --command-config in",
        "ssl.truststore.location=x",
        true,
        "no effect with this security.protocol",
    ),
    (
        "kafka-topics --list --command-config in",
        SASL,
        false,
        "sasl.login.class",
    ),
    (
        "kafka-cluster cluster-id -b ADDRESS --config in",
        "",
        true,
        "Cluster ID",
    ),
    (
        "kafka-configs --describe --bootstrap-controller ADDRESS",
        "",
        false,
        "use --bootstrap-server",
    ),
    (
        "kafka-consumer-groups --list --timeout 300 --bootstrap-server 127.0.0.1:1",
        "",
        true,
        "after 300 ms",
    ),
    (
        "RESET --topic a --to-datetime 2000-01-01T12:00:00.000+01",
        "",
        true,
        "a,0,0",
    ),
    ("RESET --topic a --by-duration PT1h", "", true, "a,0,0"),
    (
        "RESET --from-file in",
        "a;0;1\nn;0;0\n",
        true,
        "a,0,1\nn,0,0\n",
    ),
    (
        "RESET --from-file in",
        "t,0,5\nodrers,0,1\n",
        false,
        "in: line 2: the topic odrers",
    ),
    (
        "RESET --from-file in",
        "t,9,5\n",
        false,
        "in: line 1: the partition t-9",
    ),
    ("check --strict in", "", false, "has no properties"),
    (
        "check in",
        "log.dirs=x\r\nstrandline.remote.cache.bytes=10GiB",
        false,
        "write 10737418240 (in, line 2)",
    ),
    (
        "tier restore in --time 20200101120000",
        "",
        false,
        "ambiguous",
    ),
    (
        "tier cost --http HTTP --what-if retention.ms=90d,segment.bytes=1GB --json",
        "",
        true,
        "7776000000",
    ),
    (
        "tier clone --http HTTP --topic a --to b --retention-ms 7d",
        "",
        true,
        "",
    ),
    (
        "kafka-topics --describe --topic b",
        "",
        true,
        "retention.ms=604800000",
    ),
    ("demo --http HTTP --bytes 1G", "", false, "1GB or 1GiB"),
    ("health --http ADDRESS", "", false, "not its Kafka port"),
    (
        "kafka-consumer-groups --delete --group modern --all-groups",
        "",
        false,
        "--all-groups",
    ),
    (
        "kafka-consumer-groups --delete --group modern --topic a",
        "",
        false,
        "--topic can only",
    ),
    (
        "kafka-consumer-groups --delete --group modern --dry-run",
        "",
        false,
        "--dry-run",
    ),
    (
        "kafka-consumer-groups --delete-offsets --group modern",
        "",
        false,
        "with --topic",
    ),
    (
        "kafka-consumer-groups --list --state Stabel",
        "",
        false,
        "Valid states",
    ),
    (
        "kafka-consumer-groups --describe --all-groups --all-topics",
        "",
        true,
        "WARN --all-topics has no effect",
    ),
    (
        "kafka-topics --alter --topic t --partitions 3 --config retention.ms=1",
        "",
        false,
        "--config can only",
    ),
    (
        "kafka-topics --delete --topic t --partitions 1",
        "",
        false,
        "--partitions can only",
    ),
    (
        "kafka-configs --alter --entity-type topics --entity-name a --entity-name n --add-config retention.ms=1",
        "",
        false,
        "of its own",
    ),
    (
        "kafka-configs --alter --topic a --broker 1 --add-config retention.ms=1",
        "",
        false,
        "together",
    ),
    (
        "kafka-acls --add --allow-principal User:p --producer --topic t --operation Read",
        "",
        false,
        "--operation",
    ),
    (
        "kafka-acls --remove --allow-host a --topic t --force",
        "",
        false,
        "--allow-principal",
    ),
    (
        "kafka-get-offsets --topic-partitions n:0, --exclude-internal-topics",
        "",
        true,
        "n:0:1",
    ),
    (
        "kafka-console-producer --topic t --compression-codec gzip --command-property compression.type=lz4",
        "",
        true,
        "this tool uses gzip",
    ),
    (
        "kafka-topics --list --command-config in",
        "\nrequest.timeout.ms=soon",
        false,
        "(in, line 2)",
    ),
    (
        r"kafka-console-producer --topic h --reader-property parse.headers=true --reader-property headers.separator=\|",
        "a:1|b:2|\tv",
        true,
        "",
    ),
    (
        "READ --topic h --formatter-property print.headers=true",
        "",
        true,
        "a:1,b:2\tv",
    ),
];

#[test]
fn each_input_gives_its_right_result() {
    let scratch = Scratch::new();
    scratch
        .run("kafka-console-producer --topic n", &7_i64.to_be_bytes())
        .ok();
    scratch
        .run("kafka-console-producer --topic a", b"word")
        .ok();
    let mut wrong = Vec::new();
    for (line, input, succeeds, part) in ROWS {
        let words = [
            ("READ", READ),
            ("RESET", RESET),
            ("ADDRESS", &scratch.address),
            ("HTTP", &scratch.http),
        ];
        let line = words.iter().fold((*line).to_owned(), |line, (word, text)| {
            line.replace(word, text)
        });
        let printed = scratch.run(&line, input.as_bytes());
        let all = printed.stdout + &printed.stderr;
        if (printed.status == 0) != *succeeds || !all.contains(part) {
            wrong.push(format!("{line}: status {}: {all}", printed.status));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A console consumer in the background, and the lines that it has printed.
struct Member(Child, Arc<Mutex<Vec<String>>>);

impl Member {
    fn start(scratch: &Scratch, protocol: &str) -> Self {
        let line = format!(
            "kafka-console-consumer --bootstrap-server {} --include {protocol}.* --group {protocol} --from-beginning \
             --command-property group.protocol={protocol} --command-property metadata.max.age.ms=200",
            scratch.address
        );
        let mut child = crate::node::unconnected(BINARY)
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let lines = Arc::new(Mutex::new(Vec::new()));
        let shared = lines.clone();
        std::thread::spawn(move || {
            output
                .lines()
                .for_each(|line| shared.lock().push(line.unwrap()));
        });
        Self(child, lines)
    }

    fn lines(&self) -> Vec<String> {
        self.1.lock().clone()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn members_of_either_protocol_share_the_records_of_old_and_new_topics() {
    let scratch = Scratch::new();
    for protocol in ["consumer", "classic"] {
        let mut sent = Vec::new();
        let mut send = |topic: &str| {
            let mut input = Vec::new();
            for _ in 0..20 {
                sent.push(sent.len().to_string());
                writeln!(input, "{0}\t{0}", sent.len() - 1).unwrap();
            }
            scratch
                .run(
                    &format!(
                        "kafka-console-producer --topic {topic} --reader-property parse.key=true"
                    ),
                    &input,
                )
                .ok();
        };
        scratch
            .run(
                &format!("kafka-topics --create --topic {protocol} --partitions 4"),
                b"",
            )
            .ok();
        let first = Member::start(&scratch, protocol);
        send(protocol);
        eventually("the first member reads", || {
            (first.lines().len() == 20).then_some(())
        });
        let second = Member::start(&scratch, protocol);
        eventually("the second member reads", || {
            send(protocol);
            second.lines().pop()
        });
        send(&format!("{protocol}-new"));
        sent.sort();
        let mut read = eventually("all records are read", || {
            Some([first.lines(), second.lines()].concat())
                .filter(|read| sent.iter().all(|one| read.contains(one)))
        });
        read.sort();
        // A classic group rejects commits during a rebalance, so its members may repeat records.
        assert!(read == sent || protocol == "classic", "{read:?}");
    }
}

#[test]
fn a_jaas_file_may_have_any_line_ends_and_needs_its_section() {
    let shell = crate::node::Node::new();
    let script = r#"printf '// team\r%s {\r PlainLoginModule required username="dev" password="%s";\r};\r' $1 $SASL_PASSWORD >jaas.conf
        grep -v jaas $CLIENT_PROPERTIES >client
        KAFKA_OPTS=-Djava.security.auth.login.config=jaas.conf $0 kafka-topics --list --command-config client
        $0 health --http ${STRANDLINE_HTTP#https://} 2>&1 || :"#;
    let run = |section| {
        shell.run(&[
            "dev", "--secure", "--topic", "seen", "--", "/bin/sh", "-ec", script, BINARY, section,
        ])
    };
    let output = run("KafkaClient").unwrap();
    assert!(
        output.contains("seen") && output.contains("put https:// in front"),
        "{output}"
    );
    assert!(
        run("Client")
            .unwrap_err()
            .contains("jaas.conf has no section KafkaClient")
    );
}

#[test]
fn records_that_cannot_be_printed_are_not_committed() {
    let scratch = Scratch::new();
    scratch
        .run("kafka-console-producer --topic a", b"word")
        .ok();
    let line = format!("{READ} --topic a --group g");
    let mut command = crate::node::unconnected(BINARY);
    command
        .args(line.split(' '))
        .args(["--bootstrap-server", &scratch.address]);
    let output = command
        .stdout(std::fs::File::create("/dev/full").unwrap())
        .output()
        .unwrap();
    assert!(
        !output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("Unable to write")
    );
    assert_eq!(
        scratch.run(&format!("{line} --timeout-ms 60000"), b"").ok(),
        "word\n"
    );
}

#[test]
fn a_pattern_creates_no_topic_and_reads_one_that_is_created_again_from_its_start() {
    let scratch = Scratch::new();
    for protocol in ["consumer", "classic"] {
        let member = Member::start(&scratch, protocol);
        for (round, records) in [(1, "a\nb"), (2, "c\nd\ne")] {
            scratch
                .run(&format!("kafka-topics --create --topic {protocol}"), b"")
                .ok();
            scratch
                .run(
                    &format!("kafka-console-producer --topic {protocol}"),
                    records.as_bytes(),
                )
                .ok();
            eventually("the records are read", || {
                (member.lines().last()? == &records[records.len() - 1..]).then_some(())
            });
            scratch
                .run(&format!("kafka-topics --delete --topic {protocol}"), b"")
                .ok();
            // The member has polled again once it has a record of another topic.
            scratch
                .run(
                    &format!("kafka-console-producer --topic {protocol}-{round}"),
                    b"-",
                )
                .ok();
            eventually("the other topic is read", || {
                (member.lines().last()? == "-").then_some(())
            });
        }
        let mut read = member.lines();
        read.retain(|line| line != "-");
        assert_eq!(read.concat(), "abcde");
    }
}
