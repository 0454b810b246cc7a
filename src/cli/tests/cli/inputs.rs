//! Files as people and their editors write them, and output that nobody reads.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use strandline_tests::BrokerProcess;
use tempfile::TempDir;

use crate::node::BINARY;

/// A `dev` broker with the topic `t`, and a directory for input files.
pub struct Scratch {
    _dev: BrokerProcess,
    pub address: String,
    pub http: String,
    pub directory: TempDir,
}

#[derive(Debug)]
pub struct Printed {
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for Printed {
    fn from(output: Output) -> Self {
        Self {
            status: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl Printed {
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.status, 0, "{}{}", self.stdout, self.stderr);
        self.stdout
    }

    #[track_caller]
    pub fn fails_with(self, part: &str) {
        let all = self.stdout + &self.stderr;
        assert!(
            self.status == 1 && all.contains(part),
            "status {}: {all}",
            self.status
        );
    }
}

fn command(directory: &Path, line: &str) -> Command {
    let mut command = crate::node::unconnected(BINARY);
    command.args(line.split(' ').map(|word| word.replace('␣', " ")));
    command.current_dir(directory);
    command
}

impl Scratch {
    pub fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let (dev, [address, http]) = BrokerProcess::dev(BINARY, &directory.path().join("dev"), &[]);
        let scratch = Self {
            _dev: dev,
            address,
            http,
            directory,
        };
        scratch
            .run("kafka-topics --create --topic t --partitions 2", b"")
            .ok();
        scratch
    }

    /// Runs a command with `input` both on standard input and in the file `in`.
    pub fn run(&self, line: &str, input: &[u8]) -> Printed {
        let path = self.directory.path().join("in");
        std::fs::write(&path, input).unwrap();
        let output = command(self.directory.path(), line)
            .env("STRANDLINE_BOOTSTRAP_SERVER", &self.address)
            .stdin(File::open(path).unwrap())
            .output()
            .unwrap();
        Printed::from(output)
    }
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn separators_and_line_ends_are_read_as_kafka_reads_them() {
    let scratch = Scratch::new();
    std::fs::write(
        scratch.directory.path().join("reader"),
        "parse.key=true\nkey.separator=\\t\n",
    )
    .unwrap();
    scratch
        .run(
            "kafka-console-producer --topic u --reader-config reader",
            b"a\t1\nb\t2\n",
        )
        .ok();
    scratch
        .run("kafka-console-producer --topic u", b"x\ncaf\xe9\ry\r\nz\r")
        .ok();
    let read = scratch.run(
        "kafka-console-consumer --topic u --from-beginning --max-messages 6 --formatter-config in",
        b"print.key=true\nkey.separator=\\t\nline.separator=\\n\nnull.literal=\\ \n",
    );
    assert_eq!(read.ok(), "a\t1\nb\t2\n \tx\n \tcaf\u{fffd}\n \ty\n \tz\n");
}

#[test]
fn json_needs_no_version_and_may_have_a_byte_order_mark() {
    let scratch = Scratch::new();
    for (line, json, expected) in [
        (
            "kafka-reassign-partitions --verify --reassignment-json-file in",
            r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1]}]}"#,
            "t-0 is completed",
        ),
        (
            "kafka-reassign-partitions --generate --broker-list 1 --topics-to-move-json-file in",
            r#"{"topics":[{"topic":"t"}]}"#,
            "Proposed",
        ),
        (
            "kafka-delete-records --offset-json-file in",
            r#"{"partitions":[{"topic":"t","partition":0,"offset":0}]}"#,
            "low_watermark: 0",
        ),
    ] {
        for mark in ["", "\u{feff}"] {
            let printed = scratch.run(line, format!("{mark}{json}").as_bytes()).ok();
            assert!(printed.contains(expected), "{printed}");
        }
        scratch.run(line, &utf16(json)).fails_with("UTF-16");
    }
}

#[test]
fn no_row_of_an_offsets_file_is_dropped_silently() {
    let scratch = Scratch::new();
    scratch.run("kafka-topics --create --topic o", b"").ok();
    scratch
        .run(
            "kafka-console-producer --topic o",
            "r\n".repeat(20).as_bytes(),
        )
        .ok();
    let reset = |text: &str| {
        scratch.run(
            "kafka-consumer-groups --reset-offsets --group g --dry-run --export --from-file in",
            text.as_bytes(),
        )
    };
    assert_eq!(
        reset("\u{feff}g,o,0,15\r\ng,t,1,0\r\n").ok(),
        "o,0,15\nt,1,0\n\n"
    );
    assert_eq!(reset("o,0,15,\n").ok(), "o,0,15\n\n");
    assert!(
        reset("g,o,0,1\nother,o,0,2\n")
            .stderr
            .contains("'other' are ignored")
    );
    reset("o,0,1\no,0,\"1,500\"\n").fails_with("line 2");
    reset("o,0,1,500\n").fails_with("no offsets of the given groups");
    reset("").fails_with("no offsets");
}

#[test]
fn check_reports_values_that_are_not_what_they_seem() {
    let scratch = Scratch::new();
    for (text, warning) in [
        ("log.dirs=\"data\"", "the quotes are a part"),
        ("log.dirs=data # fast", "from # on"),
        ("log.dirs=data\nbroker.rack=Zürich", "ISO-8859-1"),
    ] {
        assert!(
            scratch
                .run("check in", text.as_bytes())
                .ok()
                .ends_with("ok, but 1 warning\n")
        );
        scratch
            .run("check --strict in", text.as_bytes())
            .fails_with(warning);
    }
    scratch
        .run(
            "check --strict in",
            b"log.dirs=data#1\nbroker.rack=Z\xfcrich",
        )
        .ok();
    scratch
        .run("check in", &utf16("\u{feff}node.id=1"))
        .fails_with("UTF-16");
    let listed = scratch.run("kafka-topics --list --command-config in", b"client.id='me'");
    assert!(listed.stderr.contains("client.id: the quotes"));
}

#[test]
fn no_command_panics_without_a_reader() {
    let scratch = Scratch::new();
    std::fs::write(scratch.directory.path().join("in"), "log.dirs=data").unwrap();
    let list = format!(
        "kafka-topics --describe --bootstrap-server {}",
        scratch.address
    );
    let closed = || Stdio::from(std::io::pipe().unwrap().1);
    for line in [
        "check in",
        "check missing",
        "completions bash",
        "tools list",
        "kafka-topics",
        "--help",
        &list,
    ] {
        let mut command = command(scratch.directory.path(), line);
        let output = command.stdout(closed()).output().unwrap();
        assert!(
            !String::from_utf8_lossy(&output.stderr).contains("panicked"),
            "{line}"
        );
        let status = command.stderr(closed()).status().unwrap().code();
        assert!(matches!(status, Some(0 | 1 | 141)), "{line}: {status:?}");
    }
}
