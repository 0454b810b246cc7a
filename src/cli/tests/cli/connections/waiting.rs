//! The commands that wait outlast a broker that responds with 503 while it starts.

use std::time::{Duration, Instant};

use strandline_broker::operations::StopVerdict;

use super::{FakeBroker, Shell};

fn refusal(status: u16, reason: &str) -> (u16, String) {
    (status, format!(r#"{{"reason":"{reason}"}}"#))
}

/// The start takes longer than the minute for which the command bears silence.
#[test]
fn can_stop_waits_for_a_slow_start() {
    let began = Instant::now();
    let broker = FakeBroker::start(move |_| {
        if began.elapsed() < Duration::from_secs(65) {
            return refusal(503, "starting");
        }
        let verdict = StopVerdict::new(1, Vec::new(), Vec::new());
        (200, serde_json::to_string(&verdict).unwrap())
    });
    let command = format!("strandline cluster can-stop 1 --http {}", broker.address);
    let shell = Shell::new();
    shell.fails(&command, "starting");
    shell.fails(&format!("{command} --wait --timeout 1s"), "starting");
    let printed = shell.ok(&format!("{command} --wait"));
    assert_eq!(printed.stdout, "Node 1 can stop now.\n");
}

#[test]
fn can_stop_warns_if_a_broker_gives_no_lease() {
    for (status, reason) in [
        (404, "an earlier release"),
        (403, "does not allow this user"),
    ] {
        let verdict = serde_json::to_string(&StopVerdict::new(1, Vec::new(), Vec::new())).unwrap();
        let broker = FakeBroker::start(move |earlier| match earlier {
            0 => (200, verdict.clone()),
            _ => refusal(status, "no"),
        });
        let command = format!(
            "strandline cluster can-stop 1 --lease --http {}",
            broker.address
        );
        let printed = Shell::new().ok(&command).stdout;
        assert!(
            printed.contains("warning: no lease was taken") && printed.contains(reason),
            "{printed}"
        );
    }
}

#[test]
fn an_operation_begins_after_the_start() {
    for command in [
        "cluster decommission 1",
        "cluster balance",
        "link promote old",
    ] {
        let broker = FakeBroker::start(|earlier| match earlier {
            0..3 => refusal(503, "starting"),
            _ => refusal(400, "the request has arrived"),
        });
        let script = format!("strandline {command} --http {}", broker.address);
        let printed = Shell::new().fails(&script, "the request has arrived");
        assert!(printed.stderr.starts_with("waiting: "), "{printed:?}");
    }
}

#[test]
fn a_command_passes_over_a_broker_that_starts() {
    let starting = FakeBroker::start(|_| refusal(503, "starting"));
    let ready = FakeBroker::start(|_| (200, "[]".to_owned()));
    Shell::new().ok(&format!(
        "strandline link status --http {},{}",
        starting.address, ready.address
    ));
}
