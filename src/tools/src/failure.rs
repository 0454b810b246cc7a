//! The failures and warnings of the tools.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use strandline_client::ClientError;
use strandline_types::sync::Mutex;

/// The failure of a tool: exit status 1, and messages that have not been printed yet.
#[derive(Debug, Default)]
pub struct Failure {
    pub stdout: Option<String>,
    pub stderr: Option<String>,
}

pub type Outcome = Result<(), Failure>;

impl Failure {
    /// A message on standard error.
    pub fn stderr(message: impl Into<String>) -> Self {
        Self {
            stderr: Some(message.into()),
            ..Self::default()
        }
    }

    /// Kafka's form: the reason for people on standard output, the exception on standard error.
    pub fn logged(reason: impl Into<String>, exception: &str, class: &str) -> Self {
        Self {
            stdout: Some(reason.into()),
            stderr: Some(format!(
                "[{}] ERROR {exception}\n ({class})",
                crate::time::log_stamp()
            )),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::stderr(told(&error))
    }
}

/// An error with, where no broker could be reached, the address and the time-out.
pub fn told(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable { waited, last, .. } => {
            format!(
                "{}\n{last} (gave up after {} ms)",
                error.java(),
                waited.as_millis()
            )
        }
        other => other.java(),
    }
}

/// Prints the messages of a failure and returns the exit status.
pub fn finish(outcome: Outcome) -> ExitCode {
    let _ = std::io::stdout().flush();
    let Err(failure) = outcome else {
        return ExitCode::SUCCESS;
    };
    if let Some(text) = failure.stdout {
        println!("{text}");
    }
    if let Some(text) = failure.stderr {
        eprintln!("{text}");
    }
    ExitCode::FAILURE
}

/// Prints each warning once.
pub fn warn(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().insert(text.to_owned()) {
        eprintln!("WARN {text}");
    }
}
