//! The command of `strandline dev -- COMMAND`. The broker outlives the command, so that a test can clean up.

use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode};

use futures::future::select_all;
use rustix::process::{Pid, Signal, kill_process};
use strandline_broker::Server;
use strandline_tools::connections::{CLIENT_FILE_VARIABLE, CONNECTION_VARIABLE, NO_CONNECTION};
use tokio::signal::unix::{self, SignalKind};

/// Exit statuses as a shell has them.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;
const SIGNAL_BASE: i32 = 128;

/// The signals that ask the process to end.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub fn install() -> io::Result<Self> {
        let hangup = (!strandline_platform::ignores_hangup()).then_some(Signal::HUP);
        let all = [Signal::INT, Signal::TERM, Signal::QUIT]
            .into_iter()
            .chain(hangup);
        let listen =
            |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        all.map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// Cancel safe.
    pub async fn next(&mut self) -> Signal {
        let waits = self.0.iter_mut().map(|(signal, stream)| {
            Box::pin(async {
                stream.recv().await;
                *signal
            })
        });
        select_all(waits).await.0
    }
}

pub(super) fn status_after(signal: i32) -> ExitCode {
    ExitCode::from(u8::try_from(SIGNAL_BASE + signal).unwrap_or(u8::MAX))
}

/// Returns the command's exit status. If the broker fails, the command is terminated.
pub(super) async fn run(
    words: &[OsString],
    variables: Vec<(&str, String)>,
    broker: &Server,
    signals: &mut Signals,
) -> Result<ExitCode, String> {
    let (program, arguments) = words.split_first().ok_or("no command")?;
    let failed = |error: &io::Error| format!("{}: {error}", program.display());
    let mut exits = unix::signal(SignalKind::child()).map_err(|e| failed(&e))?;
    let mut command = Command::new(program);
    for name in super::security::VARIABLES {
        command.env_remove(name);
    }
    // The command must not reach a saved cluster, or send its credentials to this broker.
    command.env(CONNECTION_VARIABLE, NO_CONNECTION);
    command.env_remove(CLIENT_FILE_VARIABLE);
    let mut child = match command.args(arguments).envs(variables).spawn() {
        Ok(child) => child,
        Err(error) => {
            eprintln!("strandline: {}", failed(&error));
            let is_missing = error.kind() == ErrorKind::NotFound;
            return Ok(if is_missing {
                NOT_FOUND
            } else {
                NOT_EXECUTABLE
            }
            .into());
        }
    };
    let mut failure = None;
    // A terminal sends Ctrl+C to the command too, and a second one would abort its clean-up.
    let mut has_terminal_interrupt = io::stdin().is_terminal() || io::stderr().is_terminal();
    let status = loop {
        if let Some(status) = child.try_wait().map_err(|e| failed(&e))? {
            break status;
        }
        let signal = tokio::select! {
            _ = exits.recv() => continue,
            signal = signals.next() => signal,
            reason = broker.failed(), if failure.is_none() => {
                failure = Some(reason);
                Signal::TERM
            }
        };
        if signal != Signal::INT || !std::mem::take(&mut has_terminal_interrupt) {
            // The command may have exited just now.
            let _ = kill_process(Pid::from_child(&child), signal);
        }
    };
    match (failure, status.code()) {
        (Some(reason), _) => Err(reason),
        (None, Some(code)) => Ok(u8::try_from(code).unwrap_or(u8::MAX).into()),
        (None, None) => Ok(status_after(status.signal().unwrap_or_default())),
    }
}
