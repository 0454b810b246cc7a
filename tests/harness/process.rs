//! The one way in which Rust tests start the broker as a process of its own.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::wait::{PATIENCE, within_blocking};

/// A drop kills the process.
pub struct BrokerProcess {
    child: Child,
    status: Option<ExitStatus>,
    log: PathBuf,
    /// The bytes of earlier processes in the log.
    log_start: usize,
}

impl BrokerProcess {
    /// Appends the output to `log`. The process asks no metadata service for credentials.
    pub fn spawn(command: &mut Command, log: &Path) -> io::Result<Self> {
        let output = File::options().create(true).append(true).open(log)?;
        let log_start = output.metadata()?.len() as usize;
        command
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("NO_COLOR", "1");
        let child = command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn();
        let named =
            |error| io::Error::other(format!("{}: {error}", command.get_program().display()));
        Ok(Self {
            child: child.map_err(named)?,
            status: None,
            log: log.into(),
            log_start,
        })
    }

    pub fn server(
        binary: impl AsRef<Path>,
        config: impl AsRef<Path>,
        log: &Path,
    ) -> io::Result<Self> {
        let mut command = Command::new(binary.as_ref());
        Self::spawn(command.arg("server").arg(config.as_ref()), log)
    }

    /// Starts `dev` on free ports. Also returns the addresses for Kafka clients and for HTTP.
    pub fn dev(binary: impl AsRef<Path>, data: &Path, flags: &[&str]) -> (Self, [String; 2]) {
        let mut command = Command::new(binary.as_ref());
        command.args("dev --listen 127.0.0.1:0 --http 127.0.0.1:0 --data".split(' '));
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut process = Self::spawn(command.arg(data).args(flags), log.path()).unwrap();
        let line = process
            .wait_for_line("Kafka clients on ", PATIENCE)
            .unwrap();
        let mut addresses = line.split("127.0.0.1:").skip(1).map(|after| {
            let port: String = after.chars().take_while(char::is_ascii_digit).collect();
            format!("127.0.0.1:{port}")
        });
        (process, [(); 2].map(|()| addresses.next().expect(&line)))
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.status = self.child.try_wait().expect("the process is a child");
        self.status
    }

    /// The output of this process.
    pub fn log(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.log_start..).unwrap_or_default()).into_owned()
    }

    /// The first whole line with `text`. Fails as soon as the process has exited without it.
    pub fn wait_for_line(&mut self, text: &str, limit: Duration) -> Result<String, String> {
        let line = within_blocking(limit, text, || {
            let status = self.exit_status();
            let log = self.log();
            let line = log
                .split_inclusive('\n')
                .find(|line| line.contains(text) && line.ends_with('\n'));
            let exited = status.map(|status| Err(format!("the process has ended with {status}")));
            line.map(|line| Ok(line.to_owned())).or(exited)
        });
        line.flatten()
            .map_err(|error| format!("{error}\n{}", self.log()))
    }

    /// Has no effect once the process has exited.
    pub fn signal(&self, signal: Signal) {
        if self.status.is_none() {
            kill_process(Pid::from_child(&self.child), signal).expect("the process is a child");
        }
    }

    pub fn wait(&mut self, limit: Duration) -> Result<ExitStatus, String> {
        within_blocking(limit, "the process ends", || self.exit_status())
    }

    /// Sends SIGTERM, and waits.
    pub fn stop(&mut self, limit: Duration) -> Result<ExitStatus, String> {
        self.signal(Signal::TERM);
        self.wait(limit)
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // Both calls fail only for a process that is gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
