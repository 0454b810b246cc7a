//! `strandline dev -- COMMAND`, and the settings of `dev`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use crate::node::{BINARY, eventually};

/// The script has the binary as `$0`. Temporary files go to `directory`.
fn dev(directory: &Path, options: &str, script: &str) -> Command {
    let mut command = Command::new(BINARY);
    command.arg("dev").args(options.split_whitespace());
    command.args(["--", "/bin/sh", "-ec", script, BINARY]);
    command.current_dir(directory).env("TMPDIR", directory);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn is_empty(directory: &TempDir) -> bool {
    fs::read_dir(directory).unwrap().next().is_none()
}

#[test]
fn twenty_run_at_once_with_their_own_records_and_leave_nothing() {
    let directory = TempDir::new().unwrap();
    let running = (0..20).map(|number| {
        let script = format!(
            "echo $BOOTSTRAP_SERVERS >&2; echo {number} | $0 kafka-console-producer --topic orders --request-timeout-ms 60000
             $0 kafka-console-consumer --topic orders --from-beginning --max-messages 1; $0 kafka-get-offsets --topic orders; exit {number}"
        );
        dev(directory.path(), "--topic orders:6 --override offsets.topic.num.partitions=1", &script).spawn().unwrap()
    });
    let mut addresses = BTreeSet::new();
    for (number, child) in (0..).zip(running.collect::<Vec<_>>()) {
        let output = child.wait_with_output().unwrap();
        let text = printed(&output);
        assert_eq!(output.status.code(), Some(number), "{text}");
        assert!(
            text.starts_with(&format!("{number}\norders:0:")) && text.contains("orders:5:"),
            "{text}"
        );
        addresses.extend(
            text.lines()
                .find(|line| line.starts_with("127.0.0.1:"))
                .map(str::to_owned),
        );
    }
    assert!(addresses.len() > 1 && is_empty(&directory));
}

#[test]
fn variables_are_applied_or_named_and_never_choose_a_directory() {
    let directory = TempDir::new().unwrap();
    let other = directory.path().join("other");
    let script = "$0 kafka-topics --describe; $0 health";
    let mut command = dev(
        directory.path(),
        "--topic t --override message.max.bytes=7777",
        script,
    );
    let applied = [
        ("KAFKA_NUM_PARTITIONS", "3"),
        ("KAFKA_CFG_LOG_RETENTION_HOURS", "1"),
        ("KAFKA_MESSAGE_MAX_BYTES", "1"),
    ];
    let ignored = [
        ("KAFKA_LOG_DIRS", other.to_str().unwrap()),
        ("KAFKA_METADATA_LOG_DIR", other.to_str().unwrap()),
        (
            "KAFKA_STRANDLINE_REMOTE_STORE_URL",
            &format!("file://{}", other.display()),
        ),
        ("KAFKA_LISTENERS", "SSL://:1"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://127.0.0.1:1"),
        ("KAFKA_DEFAULT_REPLICATION_FACTOR", "3"),
        ("KAFKA_NUM_PARTITONS", "3"),
        ("KAFKA_LOG_SEGMENT_BYTES", "large"),
    ];
    let output = command.envs(applied).envs(ignored).output().unwrap();
    let text = printed(&output);
    assert!(output.status.success() && is_empty(&directory), "{text}");
    assert!(
        text.contains("PartitionCount: 3") && text.contains("max.message.bytes=7777"),
        "{text}"
    );
    assert!(!text.contains("retention.ms=-1"), "{text}");
    assert!(
        ignored.iter().all(|(name, _)| text.contains(name)),
        "{text}"
    );
    assert!(
        !applied.iter().any(|(name, _)| text.contains(name)),
        "{text}"
    );
}

#[test]
fn a_given_directory_stays_and_a_secure_broker_has_a_scram_user() {
    let directory = TempDir::new().unwrap();
    let script = "sed 's/=PLAIN/=SCRAM-SHA-256/; s/plain.Plain/scram.Scram/' $CLIENT_PROPERTIES >scram
                  grep -q $SASL_PASSWORD scram; test -s $SSL_CA_LOCATION; $0 kafka-topics --list --command-config scram";
    for (topic, expected) in [
        ("a:2", "a\n"),
        ("a,b", "a\nb\n"),
        ("a:3", "exists with 2 partition(s)"),
    ] {
        let output = dev(
            directory.path(),
            &format!("--secure --data kept --topic {topic}"),
            script,
        )
        .output()
        .unwrap();
        assert!(printed(&output).contains(expected), "{}", printed(&output));
    }
}

#[test]
fn a_signal_reaches_the_command_while_the_broker_still_serves() {
    let directory = TempDir::new().unwrap();
    let script =
        "trap 'rm ready; $0 health; exit 9' TERM; touch ready; while sleep 0.05; do :; done";
    let child = dev(directory.path(), "", script).spawn().unwrap();
    eventually("the command runs", || {
        directory.path().join("ready").exists().then_some(())
    });
    let kill = format!("kill {}", child.id());
    assert!(
        Command::new("/bin/sh")
            .args(["-c", &kill])
            .status()
            .unwrap()
            .success()
    );
    let output = child.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), &*output.stdout),
        (Some(9), &b"ready\n"[..])
    );
    let killed = dev(directory.path(), "", "kill -9 $$").output().unwrap();
    assert_eq!(killed.status.code(), Some(137));
    let missing = Command::new(BINARY)
        .args(["dev", "--", "./absent"])
        .env("TMPDIR", directory.path())
        .output()
        .unwrap();
    assert_eq!(missing.status.code(), Some(127));
    let empty = Command::new(BINARY)
        .args(["dev", "--"])
        .current_dir(directory.path())
        .output()
        .unwrap();
    assert!(printed(&empty).contains("no command"));
    assert!(is_empty(&directory));
}

#[test]
fn tools_install_names_the_links_that_it_replaces() {
    let directory = TempDir::new().unwrap();
    std::os::unix::fs::symlink(
        "/opt/kafka/bin/kafka-topics.sh",
        directory.path().join("kafka-topics.sh"),
    )
    .unwrap();
    for replaced in [1, 0] {
        let output = Command::new(BINARY)
            .args(["tools", "install"])
            .arg(directory.path())
            .output()
            .unwrap();
        assert_eq!(
            printed(&output)
                .matches("which was a link to /opt/kafka/bin")
                .count(),
            replaced
        );
        assert_eq!(printed(&output).lines().count(), replaced + 1);
    }
}

#[test]
fn an_override_beats_a_variable_of_another_unit_and_the_users_files_stay() {
    let directory = TempDir::new().unwrap();
    let options = "--listen 0.0.0.0:0 --topic t --override log.retention.hours=1 --override message.max.bytes=1kB";
    let mut command = dev(
        directory.path(),
        options,
        "echo $BOOTSTRAP_SERVERS; $0 kafka-configs --describe --all --topic t",
    );
    let text = printed(&command.env("KAFKA_LOG_RETENTION_MS", "5").output().unwrap());
    for part in [
        "127.0.0.1:",
        " retention.ms=3600000 ",
        "max.message.bytes=1000 ",
    ] {
        assert!(text.contains(part), "{text}");
    }
    fs::write(directory.path().join("ca.pem"), "mine").unwrap();
    assert!(
        !dev(directory.path(), "--secure --data .", ":")
            .output()
            .unwrap()
            .status
            .success()
    );
    assert_eq!(fs::read(directory.path().join("ca.pem")).unwrap(), b"mine");
}
