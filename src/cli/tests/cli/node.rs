//! One server process with its own directory and environment.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

pub use strandline_tests::eventually_blocking as eventually;
use strandline_tests::{BrokerProcess, PATIENCE};
use tempfile::TempDir;

pub const BINARY: &str = env!("CARGO_BIN_EXE_strandline");

/// A program that ignores the developer's saved connections and the variables that name a cluster.
pub fn unconnected(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .env("STRANDLINE_CONNECTION", "none")
        .env_remove("STRANDLINE_BOOTSTRAP_SERVER")
        .env_remove("STRANDLINE_HTTP")
        .env_remove("STRANDLINE_COMMAND_CONFIG");
    command
}

pub struct Node {
    process: Option<BrokerProcess>,
    directory: TempDir,
    /// A loopback address that no other test has.
    pub host: String,
    pub variables: Vec<(String, String)>,
}

impl Node {
    pub fn new() -> Self {
        static NODES: AtomicU8 = AtomicU8::new(100);
        strandline_tests::level_priorities();
        let [.., high, low] = std::process::id().to_be_bytes();
        let node = Self {
            directory: tempfile::tempdir().unwrap(),
            host: format!(
                "127.{}.{low}.{}",
                high | 0x80,
                NODES.fetch_add(1, Ordering::Relaxed)
            ),
            variables: Vec::new(),
            process: None,
        };
        node.configure("");
        node
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes the properties of a single node, and then `more`.
    pub fn configure(&self, more: &str) {
        let (host, logs) = (&self.host, self.path("logs"));
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093\ncontroller.quorum.voters=1@{host}:9093\n\
             strandline.http.listener={host}:9644\nlog.dirs={}\n{more}",
            logs.display()
        );
        fs::write(self.path("server.properties"), text).unwrap();
    }

    pub fn set_variable(&mut self, name: &str, value: impl ToString) {
        self.variables.push((name.to_owned(), value.to_string()));
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("HOME", self.directory.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .envs(self.variables.iter().cloned())
            .current_dir(self.directory.path())
            .stdin(Stdio::null());
        command
    }

    /// The output of a command; an error if it has failed.
    pub fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let output = self.command(BINARY).args(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    }

    pub fn check(&self) -> Result<String, String> {
        self.run(&["check", "server.properties"])
    }

    pub fn launch(&mut self) {
        self.launch_after(":");
    }

    /// Starts the server from a shell that runs `setup` first.
    pub fn launch_after(&mut self, setup: &str) {
        fs::write(self.path("log"), "").unwrap();
        let script = format!("{setup}; exec \"$0\" server server.properties");
        let mut command = self.command("/bin/sh");
        command.args(["-c", &script, BINARY]);
        self.process = Some(BrokerProcess::spawn(&mut command, &self.path("log")).unwrap());
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    pub fn wait_for_log(&mut self, text: &str) {
        let process = self.process.as_mut().unwrap();
        process.wait_for_line(text, PATIENCE).unwrap();
    }

    pub fn start(&mut self) {
        self.launch();
        self.wait_for_log("started");
    }

    pub fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.process.as_ref().unwrap().id());
        assert!(
            Command::new("/bin/sh")
                .args(["-c", &kill])
                .status()
                .unwrap()
                .success()
        );
    }

    /// The log, once the process has ended; an error if it has failed.
    pub fn exit(&mut self) -> Result<String, String> {
        let status = self.process.as_mut().unwrap().wait(PATIENCE).unwrap();
        if status.success() {
            Ok(self.log())
        } else {
            Err(self.log())
        }
    }

    pub fn stop(&mut self) {
        self.signal("TERM");
        self.exit().unwrap();
    }
}
