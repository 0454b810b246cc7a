//! On a terminal, `check` prints a summary. A pipe gets every value.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::node::{BINARY, Node};

/// The exit status and the output of a command on a pseudo-terminal, which `script` of util-linux provides.
pub fn on_terminal(directory: &Path, line: &str) -> (i32, String) {
    let output = Command::new("script")
        .args(["--quiet", "--return", "--command"])
        .args([&format!("\"$BINARY\" {line}"), "/dev/null"])
        .env("BINARY", BINARY)
        .env("HOME", directory)
        .env("SHELL", "/bin/sh")
        // Without progress bars.
        .env("TERM", "dumb")
        .current_dir(directory)
        .stdin(Stdio::null())
        .output()
        .expect("script is installed");
    let text = String::from_utf8_lossy(&output.stdout).replace('\r', "");
    (output.status.code().unwrap(), text)
}

#[test]
fn check_fits_a_screen_however_many_warnings_there_are() {
    let node = Node::new();
    let unknown: String = (0..300).map(|n| format!("vendor.key.{n}=1\n")).collect();
    node.configure(&format!("log.dirs=a,b,c\nlog.retention.huors=1\n{unknown}"));
    let (status, shown) = on_terminal(&node.path(""), "check server.properties");
    assert!(status == 0 && shown.lines().count() < 12, "{shown}");
    for part in [
        "log directories: all 3 can be written\n",
        "warning: log.retention.huors: unknown property, ignored; did you mean",
        " and 297 more: unknown property, ignored\n",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(shown.ends_with("\nok, but 301 warnings\n"), "{shown}");
    let (status, _) = on_terminal(&node.path(""), "check --strict server.properties");
    assert_eq!(status, 1);

    let piped = node.check().unwrap();
    assert!(piped.contains("\nnum.partitions=1 (default)\n"), "{piped}");
    assert_eq!(piped.matches("\nwarning: ").count(), 301);
    let all = on_terminal(&node.path(""), "check --all server.properties");
    assert_eq!(all.1.lines().count(), piped.lines().count(), "{}", all.1);
}
