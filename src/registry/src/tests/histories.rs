//! Random histories with concurrent requests, deletions, compaction and reloads.

use std::collections::{HashMap, HashSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Keeps the last record of each key below `end`, and no tombstone there.
fn compacted(log: &[Record], end: usize) -> Vec<Record> {
    let (head, tail) = log.split_at(end);
    let mut seen = HashSet::new();
    let mut kept: Vec<_> = head
        .iter()
        .rev()
        .filter(|record| seen.insert(&record.key) && record.value.is_some())
        .cloned()
        .collect();
    kept.reverse();
    [&kept, tail].concat()
}

#[test]
fn an_id_never_names_two_schemas_and_compaction_changes_no_response() {
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut server = Server::default();
        let mut owners = HashMap::new();
        let mut pending = Vec::new();
        for _ in 0..80 {
            let subject = format!("/subjects/s{}", rng.random_range(0..3));
            let version = rng.random_range(1..4);
            let line = match rng.random_range(0..10) {
                0 => format!("DELETE {subject}"),
                1 => format!("DELETE {subject}?permanent=true"),
                2 => format!("DELETE {subject}/versions/{version}"),
                3 => format!("DELETE {subject}/versions/{version}?permanent=true"),
                _ => format!("POST {subject}/versions"),
            };
            let body = numbered(rng.random_range(0..12));
            pending.extend(server.decide(&line, &body).map(|decision| (decision, body)));
            while !pending.is_empty() && rng.random_bool(0.6) {
                let (decision, body) = pending.swap_remove(rng.random_range(0..pending.len()));
                let response = server
                    .finish(decision)
                    .map(|response| response.body.parse::<Value>().unwrap());
                if let Some(id) = response.and_then(|response| response["id"].as_i64()) {
                    assert_eq!(
                        *owners.entry(id).or_insert(body.clone()),
                        body,
                        "seed {seed}"
                    );
                }
            }
            if rng.random_bool(0.2) {
                let before = server.get("GET /schemas?deleted=true");
                server = Server::replay(compacted(
                    &server.log,
                    rng.random_range(0..=server.log.len()),
                ));
                assert_eq!(
                    server.get("GET /schemas?deleted=true"),
                    before,
                    "seed {seed}"
                );
            }
        }
        for version in server.get("GET /schemas?deleted=true").as_array().unwrap() {
            assert_eq!(
                version["schema"],
                owners[&version["id"].as_i64().unwrap()]["schema"],
                "seed {seed}"
            );
        }
    }
}

#[test]
fn of_two_concurrent_registrations_the_second_is_checked_against_the_first() {
    let mut server = Server::default();
    let [first, second] = ["int", "string"].map(|name| {
        server
            .decide("POST /subjects/s/versions", &avro(&json!(name)))
            .unwrap()
    });
    assert!(server.finish(first).is_some());
    assert!(server.finish(second).is_none());
}
