//! `strandline link promote` at a mock, for an older release and for moments that a real broker
//! passes too quickly.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::{Background, LONG_TIMEOUT, PROMPTLY, SEE_STATUS};
use crate::connections::{FakeBroker, Shell};
use crate::inputs::Printed;
use crate::node::eventually;

const CHECK: &str = "POST /links/promotion?";

/// A mirror with only the fields of release 0.1.3.
fn mirror(topic: &str, state: &str) -> Value {
    json!({
        "topic": topic, "state": state, "partitions": 1, "offsets": 3, "lag": 0,
        "open_transactions": [], "problem": null, "cancellation": null,
    })
}

/// The status of the link `old`, with only the fields of release 0.1.3.
fn status(mirrors: &[Value]) -> String {
    let link = json!({
        "name": "old", "source_cluster_id": "kafka", "topics": ".*", "adds_topics": false,
        "seconds_left": null, "problems": [], "promotion_obstacle": null,
        "mirrors": mirrors, "groups": [],
    });
    json!([link]).to_string()
}

/// A broker of release 0.1.3. Each request for a state gets the next status, or else the last one.
fn old_broker(statuses: Vec<String>) -> FakeBroker {
    let served = AtomicUsize::new(0);
    FakeBroker::serve(move |_, head| {
        if head.starts_with("POST /links/state?") || head.starts_with("GET /links?") {
            let next = served.fetch_add(1, Ordering::Relaxed);
            (200, statuses[next.min(statuses.len() - 1)].clone())
        } else {
            (404, String::new())
        }
    })
}

/// A broker whose check of the mirror `t` has these objections, and which then has this status.
fn checking_broker(objections: &Value, status: String) -> FakeBroker {
    let plan = json!({
        "topics": ["t"], "groups": [], "writable": [], "objections": objections, "accepted": [],
    });
    FakeBroker::serve(move |_, head| {
        if head.starts_with(CHECK) {
            (200, plan.to_string())
        } else {
            (200, status.clone())
        }
    })
}

fn promote(broker: &FakeBroker, options: &str) -> Printed {
    Shell::new().run(&format!(
        "strandline link promote old {options} --http {}",
        broker.address
    ))
}

/// The queries of the requests that have changed a state.
fn changes(broker: &FakeBroker) -> Vec<String> {
    let heads = broker.take_heads();
    let changes = heads.lines().filter_map(|line| {
        let query = line.strip_prefix("POST /links/state?")?;
        Some(query.strip_suffix(" HTTP/1.1")?.to_owned())
    });
    changes.collect()
}

#[test]
fn an_old_broker_promotes_the_whole_link_and_the_command_waits_for_every_mirror() {
    let states = [
        ["promoting", "promoting"],
        ["promoted", "promoting"],
        ["promoted", "promoting"],
        ["promoted", "promoted"],
    ];
    let statuses = states.map(|[a, b]| status(&[mirror("a", a), mirror("b", b)]));
    let broker = old_broker(statuses.into());
    let links: Value = serde_json::from_str(&promote(&broker, "--json").ok()).unwrap();
    let states = [0, 1].map(|index| links[0]["mirrors"][index]["state"].clone());
    assert_eq!(states, ["promoted"; 2]);
    assert_eq!(changes(&broker), ["name=old&action=promote"]);
}

#[test]
fn an_old_broker_promotes_one_topic_while_another_stays_a_mirror() {
    let states = ["promoting", "promoted"];
    let statuses = states.map(|b| status(&[mirror("a", "active"), mirror("b", b)]));
    let broker = old_broker(statuses.into());
    let links: Value = serde_json::from_str(&promote(&broker, "--topic b --json").ok()).unwrap();
    assert_eq!(links[0]["mirrors"][1]["state"], "promoted");
    assert_eq!(changes(&broker), ["name=old&topic=b&action=promote"]);
}

#[test]
fn options_that_an_old_broker_lacks_change_nothing() {
    let broker = old_broker(vec![status(&[mirror("a", "promoted")])]);
    for options in [
        "--dry-run",
        "--topic a,b",
        "--topics a",
        "--topic a --group g",
        "--groups g",
    ] {
        promote(&broker, options).fails_with("need a broker of release 0.1.4 or later");
        assert_eq!(changes(&broker), [""; 0], "{options}");
    }
}

#[test]
fn a_cancellation_by_an_old_broker_is_reported_with_its_reason() {
    let mut cancelled = mirror("a", "active");
    cancelled["cancellation"] = "producers still write".into();
    let broker = old_broker(vec![
        status(&[mirror("a", "promoting")]),
        status(&[cancelled]),
    ]);
    promote(&broker, "").fails_with("a is active: producers still write");
}

#[test]
fn a_missing_link_is_not_taken_for_an_old_broker() {
    let reason = "link old does not exist";
    let broker = FakeBroker::start(move |_| (404, json!({ "reason": reason }).to_string()));
    promote(&broker, "").fails_with(reason);
    assert_eq!(changes(&broker), [""; 0]);
}

#[test]
fn a_deletion_is_named_before_and_after_the_link_has_begun_a_new_copy() {
    let mut new_copy = mirror("t", "active");
    new_copy["problem"] = "partition 0: the mirror has no leader".into();
    for (mirrors, message) in [
        (vec![], "t was deleted during its promotion"),
        (
            vec![new_copy],
            "the topic was deleted and is being copied again",
        ),
    ] {
        let broker = checking_broker(&json!([]), status(&mirrors));
        promote(&broker, "").fails_with(message);
    }
}

#[test]
fn ctrl_c_between_two_checks_reports_that_nothing_is_promoted() {
    let objections = json!([{"name": "active:g", "message": "group g still reads t"}]);
    // A signal that arrives before the check's response has another message, so the test repeats.
    let output = eventually("a signal arrives between two checks", || {
        let broker = checking_broker(&objections, status(&[]));
        let line = format!("link promote old {LONG_TIMEOUT} --http {}", broker.address);
        let promote = Background::start(&line);
        eventually(CHECK, || broker.take_heads().contains(CHECK).then_some(()));
        Some(promote.interrupt()).filter(|output| !output.contains("may have begun"))
    });
    assert_eq!(
        output,
        "strandline: nothing is promoted: this command was interrupted\n"
    );
}

/// Starts the command, and returns the connection on which it waits for the response to its check.
fn stalled_check(options: &str) -> (Background, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let promote = Background::start(&format!("link promote old {options} --http {address}"));
    let connection = eventually(CHECK, || {
        let (connection, _) = listener.accept().ok()?;
        connection.set_nonblocking(false).unwrap();
        let line = BufReader::new(&connection).lines().next()?.ok()?;
        line.starts_with(CHECK).then_some(connection)
    });
    (promote, connection)
}

#[test]
fn ctrl_c_during_the_check_leaves_the_outcome_open_except_in_a_dry_run() {
    for (options, outcome) in [
        (
            LONG_TIMEOUT,
            format!("the promotion may have begun; {SEE_STATUS}"),
        ),
        ("--dry-run", "nothing is promoted".into()),
    ] {
        let (promote, _connection) = stalled_check(options);
        assert_eq!(
            promote.interrupt(),
            format!("strandline: {outcome}: this command was interrupted\n")
        );
    }
}

#[test]
fn a_lost_response_to_the_check_leaves_the_outcome_open_except_in_a_dry_run() {
    for (options, may_have_begun) in [(LONG_TIMEOUT, true), ("--dry-run", false)] {
        let (promote, connection) = stalled_check(options);
        drop(connection);
        let output = promote.exits_with(1, PROMPTLY);
        assert!(output.contains("no HTTP response"), "{output}");
        assert_eq!(output.contains(SEE_STATUS), may_have_begun, "{output}");
    }
}

#[test]
fn a_commit_with_an_unknown_result_leaves_the_outcome_open() {
    let broker = FakeBroker::serve(|_, head| {
        if head.starts_with(CHECK) {
            let body = json!({"reason": "metadata quorum: no leader"});
            (503, body.to_string())
        } else {
            (200, status(&[mirror("t", "active")]))
        }
    });
    promote(&broker, "").fails_with(SEE_STATUS);
}
