//! The exits of `strandline link promote`, at real brokers. `scripted` uses a mock.

mod scripted;

use std::time::Duration;

use strandline_tests::{BrokerProcess, PATIENCE, Signal};
use tempfile::NamedTempFile;

use super::Shell;
use crate::node::{BINARY, Node, eventually, unconnected};

/// Far below [`LONG_TIMEOUT`].
const PROMPTLY: Duration = Duration::from_secs(15);
const LONG_TIMEOUT: &str = "--timeout 600s";
const SEE_STATUS: &str = "see `strandline link status old` before you start any client";

/// A command that runs while the test continues.
struct Background {
    process: BrokerProcess,
    _log: NamedTempFile,
}

impl Background {
    fn start(line: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let mut command = unconnected(BINARY);
        let process = BrokerProcess::spawn(command.args(line.split(' ')), log.path()).unwrap();
        Self { process, _log: log }
    }

    /// The output, once the command has exited with `code`.
    #[track_caller]
    fn exits_with(mut self, code: i32, limit: Duration) -> String {
        let status = self.process.wait(limit).map(|status| status.code());
        let output = self.process.log();
        assert_eq!(status, Ok(Some(code)), "{output}");
        output
    }

    /// The output after Ctrl+C.
    #[track_caller]
    fn interrupt(self) -> String {
        self.process.signal(Signal::INT);
        self.exits_with(1, PROMPTLY)
    }
}

/// The link `old` with the mirror `t`. A promotion waits while `consumer` runs at the source.
struct Migration {
    consumer: Background,
    target: Node,
    _source: BrokerProcess,
    shell: Shell,
}

impl Migration {
    fn start() -> Self {
        let shell = Shell::new();
        let (source, [from, _]) =
            BrokerProcess::dev(BINARY, &shell.0.path().join("source"), &["--topic=t:1"]);
        let topic = format!("--bootstrap-server {from} --topic t");
        shell.ok(&format!(
            "seq 3 | strandline kafka-console-producer {topic}"
        ));
        let consumer = Background::start(&format!(
            "kafka-console-consumer {topic} --group g --from-beginning"
        ));
        let mut target = Node::new();
        target.configure(&format!("strandline.link.old.bootstrap.servers={from}"));
        target.start();
        let migration = Self {
            consumer,
            target,
            _source: source,
            shell,
        };
        migration.link("create old --topics t");
        migration.wait_for_status("group g: followed");
        migration
    }

    #[track_caller]
    fn link(&self, command: &str) -> String {
        let host = &self.target.host;
        let line = format!("strandline link {command} --http {host}:9644");
        self.shell.ok(&line).stdout
    }

    fn wait_for_status(&self, text: &str) {
        let line = format!("strandline link status --http {}:9644", self.target.host);
        eventually(text, || {
            self.shell.run(&line).stdout.contains(text).then_some(())
        });
    }

    /// Returns when the command waits for the consumer.
    fn promote(&self, timeout: &str) -> Background {
        let promote = Background::start(&format!(
            "link promote old --topic t --group g {timeout} --http {}:9644",
            self.target.host
        ));
        self.wait_for_status("the promotion waits: group g still has members");
        promote
    }

    fn stop_consumer(&mut self) {
        self.consumer.process.signal(Signal::INT);
        self.consumer.process.wait(PROMPTLY).unwrap();
    }

    fn state(&self) -> serde_json::Value {
        let links: serde_json::Value = serde_json::from_str(&self.link("status --json")).unwrap();
        links[0]["mirrors"][0]["state"].clone()
    }
}

#[test]
fn ctrl_c_ends_the_command_and_the_promotion_continues() {
    let mut migration = Migration::start();
    assert_eq!(
        migration.promote(LONG_TIMEOUT).interrupt(),
        format!(
            "strandline: the promotion has begun, and may be pending or done; {SEE_STATUS}: this command was interrupted\n"
        )
    );
    assert_eq!(migration.state(), "promoting");
    migration.stop_consumer();
    migration.wait_for_status("group g: moved");
    assert_eq!(migration.state(), "promoted");
}

#[test]
fn the_deletion_of_a_topic_fails_its_promotion() {
    let migration = Migration::start();
    let promote = migration.promote(LONG_TIMEOUT);
    migration.shell.ok(&format!(
        "strandline kafka-topics --bootstrap-server {}:9092 --delete --topic t",
        migration.target.host
    ));
    // The next poll may see the gap or the new copy. `scripted` compares the message of each.
    let output = promote.exits_with(1, PROMPTLY);
    assert!(
        output.starts_with("strandline: t ") && output.contains("was deleted"),
        "{output}"
    );
}

#[test]
fn a_failover_is_not_reported_as_a_promotion() {
    let migration = Migration::start();
    let promote = migration.promote(LONG_TIMEOUT);
    migration.link("failover old --execute");
    assert_eq!(
        promote.exits_with(1, PROMPTLY),
        "strandline: t was failed over during its promotion, and may lack records\n"
    );
}

#[test]
fn without_its_broker_the_command_fails_at_its_timeout_and_the_promotion_survives() {
    let mut migration = Migration::start();
    let promote = migration.promote("--timeout 15s");
    migration.target.signal("KILL");
    migration.target.exit().unwrap_err();
    let output = promote.exits_with(1, Duration::from_secs(15) + PROMPTLY);
    let expected = format!(
        "strandline: the promotion has begun, and may be pending or done; {SEE_STATUS}: http://{}:9644/links",
        migration.target.host
    );
    assert!(output.starts_with(&expected), "{output}");
    migration.target.start();
    migration.wait_for_status("the promotion waits: group g still has members");
}

#[test]
fn the_command_outlasts_a_restart_of_its_broker() {
    let mut migration = Migration::start();
    let promote = migration.promote(LONG_TIMEOUT);
    migration.target.stop();
    migration.target.start();
    migration.stop_consumer();
    let output = promote.exits_with(0, PATIENCE);
    assert!(output.contains("group g: moved"), "{output}");
    assert_eq!(migration.state(), "promoted");
}
