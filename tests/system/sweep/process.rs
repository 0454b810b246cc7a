//! Judges the start and the stop of a broker with given properties.

use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use strandline_tests::BrokerProcess;

/// Nothing may take longer: a start, a request, a stop.
pub const LIMIT: Duration = Duration::from_secs(5);

pub struct Process {
    pub broker: BrokerProcess,
    /// The address of the clients' listener; `None` for a process that has none.
    pub address: Option<String>,
}

/// How a start ended.
pub enum Start {
    Up(Process),
    /// The process ended by itself with this last line.
    Refused(String),
}

/// Escapes any text for a properties file of Java.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for unit in text.encode_utf16() {
        match char::from_u32(u32::from(unit)).filter(char::is_ascii_alphanumeric) {
            Some(c) => escaped.push(c),
            None => escaped.push_str(&format!("\\u{unit:04x}")),
        }
    }
    escaped
}

/// Starts a broker that works in `directory`. `Err` if it neither serves nor ends in time, or if it panicked.
pub fn start(
    binary: &Path,
    directory: &Path,
    properties: &[(String, String)],
) -> Result<Start, String> {
    let config = directory.join("server.properties");
    let lines = properties.iter();
    let lines = lines.map(|(key, value)| format!("{}={}\n", escaped(key), escaped(value)));
    std::fs::write(&config, lines.collect::<String>()).map_err(|e| e.to_string())?;
    let mut command = Command::new(binary);
    command
        .arg("server")
        .arg(&config)
        .current_dir(directory)
        .env_remove("STRANDLINE_LOG");
    let broker = BrokerProcess::spawn(&mut command, &directory.join("log.txt"));
    let mut process = Process {
        broker: broker.map_err(|e| e.to_string())?,
        address: None,
    };
    if let Ok(line) = process.broker.wait_for_line(" started node_id=", LIMIT) {
        let listeners = line.split("listeners=[").nth(1).unwrap_or_default();
        let first = listeners.split([',', ']']).next().unwrap_or_default();
        process.address = Some(first.replace("0.0.0.0", "127.0.0.1")).filter(|a| !a.is_empty());
        return Ok(Start::Up(process));
    }
    match (process.ended(), process.last_line()) {
        (Some(status), last) if status.code() == Some(1) && process.panic().is_none() => {
            Ok(Start::Refused(last))
        }
        (Some(status), last) => Err(format!("the start ended with {status}: {last}")),
        (None, last) => Err(format!("neither started nor ended in {LIMIT:?}: {last}")),
    }
}

impl Process {
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.broker.exit_status()
    }

    pub fn last_line(&self) -> String {
        const SHOWN: usize = 500;
        let text = self.broker.log();
        let last = text.lines().last().unwrap_or_default();
        last.chars().take(SHOWN).collect()
    }

    fn panic(&self) -> Option<String> {
        let text = self.broker.log();
        text.lines()
            .find(|l| l.contains("panicked at"))
            .map(Into::into)
    }

    /// Stops it by SIGTERM; an error if it takes too long or does not end as it should.
    pub fn stop(mut self) -> Result<(), String> {
        if let Some(status) = self.ended() {
            return Err(format!("it had ended with {status}: {}", self.last_line()));
        }
        match (self.broker.stop(LIMIT), self.panic()) {
            (_, Some(line)) => Err(format!("it panicked: {line}")),
            (Ok(status), _) if status.success() => Ok(()),
            (Ok(status), _) => Err(format!(
                "the stop ended with {status}: {}",
                self.last_line()
            )),
            (Err(error), _) => Err(format!("{error}: {}", self.last_line())),
        }
    }
}
