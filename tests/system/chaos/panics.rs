//! Finds panics in the nodes' logs. The faults restart nodes, so a panic may leave no other trace.

use std::path::PathBuf;

/// Adds the first panic of each node to the result of a run. `nodes` are their directories.
pub fn check<T>(
    result: Result<T, String>,
    nodes: impl IntoIterator<Item = PathBuf>,
) -> Result<T, String> {
    let mut errors = Vec::new();
    for log in nodes.into_iter().map(|node| node.join("log")) {
        let error = match std::fs::read(&log) {
            Ok(bytes) => first_panic(&String::from_utf8_lossy(&bytes)),
            Err(error) => Some(error.to_string()),
        };
        errors.extend(error.map(|error| format!("{}: {error}", log.display())));
    }
    if errors.is_empty() {
        return result;
    }
    errors.extend(result.err());
    Err(errors.join("\n    "))
}

/// The location, and the message in the next line.
fn first_panic(log: &str) -> Option<String> {
    let mut lines = log.lines().skip_while(|line| !line.contains("panicked at"));
    Some([lines.next()?, lines.next().unwrap_or_default()].join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_before_a_restart_or_an_unreadable_log_fails_a_run() {
        let node = tempfile::TempDir::new().unwrap();
        let log = node.path().join("log");
        let checked = |result| check(result, [node.path().to_owned()]);
        assert!(checked(Ok(7)).is_err());
        std::fs::write(&log, "INFO ready\n").unwrap();
        assert_eq!(checked(Ok(7)), Ok(7));
        std::fs::write(&log, b"\xff\npanicked at a.rs:1:\nbad vote\nINFO ready\n").unwrap();
        let panic = format!("{}: panicked at a.rs:1: bad vote", log.display());
        assert_eq!(
            checked(Err("lost".into())),
            Err(format!("{panic}\n    lost"))
        );
        assert_eq!(checked(Ok(7)), Err(panic));
    }
}
