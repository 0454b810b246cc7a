//! Old data that cannot be migrated: the start fails with the file's name and changes nothing.

use std::fs::{self, File};
use std::ops::Range;

use crc_fast::{CrcAlgorithm, checksum};
use rustix::fs::{FlockOperation, flock};
use strandline_broker::Server;
use strandline_quorum::Migration;
use strandline_tests::{TestBroker, TestCluster};

use super::{FILES, metadata_dir, migrated, old_broker, tree, unpack};

/// The length and the CRC-32C in front of a payload.
const FRAME_HEADER: usize = 8;

/// The positions of the payloads in a file of the quorum.
fn payloads(file: &[u8]) -> Vec<Range<usize>> {
    let (mut found, mut at) = (Vec::new(), 0);
    while let Some(length) = file[at..].first_chunk() {
        let start = at + FRAME_HEADER;
        at = start + u32::from_le_bytes(*length) as usize;
        found.push(start..at);
    }
    found
}

/// The file with another payload in one frame, under a correct length and CRC.
fn with_payload(file: &[u8], place: &Range<usize>, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_le_bytes();
    let crc = (checksum(CrcAlgorithm::Crc32Iscsi, payload) as u32).to_le_bytes();
    let (before, after) = (&file[..place.start - FRAME_HEADER], &file[place.end..]);
    [before, &length, &crc, payload, after].concat()
}

/// The error of a start that must change no file.
async fn refusal(broker: &mut TestBroker) -> String {
    let before = tree(broker.path());
    let error = broker.try_resume().await.unwrap_err();
    assert!(tree(broker.path()) == before, "{error}");
    error
}

async fn starts_with_everything(broker: &TestBroker) {
    let server = Server::start(broker.settings()).await.unwrap();
    migrated(&server).has_the_old_metadata(1).await;
    migrated(&server).has_the_old_records().await;
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_missing_or_foreign_file_is_named_and_can_be_restored() {
    for (ending, names) in [
        ("stopped", &["log", "vote"][..]),
        ("killed", &["log", "vote", "snapshot"]),
    ] {
        let mut broker = old_broker(ending);
        for name in names.iter().chain(&["member-id"]) {
            let path = metadata_dir(&broker).join(name);
            let whole = fs::read(&path).unwrap();
            let mut wrong = vec![Vec::new()];
            if FILES.contains(name) {
                // A corrupt last entry of the log cannot be told from a torn one.
                for place in payloads(&whole).iter().take(2) {
                    let mut corrupt = whole.clone();
                    corrupt[place.start] ^= 1;
                    let more_fields = [&whole[place.clone()], &[0]].concat();
                    wrong.extend([corrupt, with_payload(&whole, place, &more_fields)]);
                }
            }
            // Without a vote and a snapshot, the directory counts as one that has lost its metadata.
            let is_clear = |error: &str| {
                let is_lost = *name == "vote" && error.contains("holds no metadata");
                is_lost || error.contains(&format!("{} is", path.display()))
            };
            for bytes in wrong {
                fs::write(&path, bytes).unwrap();
                let error = refusal(&mut broker).await;
                assert!(is_clear(&error), "{error}");
            }
            fs::remove_file(&path).unwrap();
            let error = refusal(&mut broker).await;
            assert!(is_clear(&error), "{error}");
            fs::write(&path, whole).unwrap();
        }
        starts_with_everything(&broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_torn_tail_of_the_log_is_no_damage() {
    for tail in [&[200, 0, 0, 0, 1, 2, 3, 4, 5][..], &[0; 600]] {
        let broker = old_broker("killed");
        let path = metadata_dir(&broker).join("log");
        fs::write(&path, [&fs::read(&path).unwrap(), tail].concat()).unwrap();
        starts_with_everything(&broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_fails_leaves_the_old_files_in_place() {
    let mut broker = old_broker("killed");
    let directory = metadata_dir(&broker);
    let old = tree(&directory);
    let obstacle = directory.join("snapshot.migrated");
    fs::create_dir(&obstacle).unwrap();
    let error = broker.try_resume().await.unwrap_err();
    assert!(error.contains("the next start repeats it"), "{error}");
    let found = tree(&directory);
    assert!(old.iter().all(|(name, bytes)| found[name] == *bytes));
    fs::remove_dir(&obstacle).unwrap();
    starts_with_everything(&broker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_broker_that_still_runs_or_has_another_id_are_not_migrated() {
    let mut broker = old_broker("killed");
    let lock = File::open(broker.path().join("log/.lock")).unwrap();
    flock(&lock, FlockOperation::LockExclusive).unwrap();
    let error = refusal(&mut broker).await;
    assert!(error.contains("in use by another process"), "{error}");
    flock(&lock, FlockOperation::Unlock).unwrap();
    broker.set_property("node.id", "2");
    let error = refusal(&mut broker).await;
    assert!(error.contains("belongs to node.id 1"), "{error}");
}

/// A controller that is no broker locks no directory; its port shows that it runs.
#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_controller_that_still_runs_are_not_migrated() {
    let nodes = TestCluster::prepare(3, &[]);
    let remote = nodes.path(1).join("remote");
    unpack("killed", &[1, 2, 3].map(|id| nodes.path(id)), &remote);
    let before = tree(nodes.path(2));
    let _port = std::net::TcpListener::bind(nodes.controller_address(2)).unwrap();
    let error = Server::start(nodes.settings(2)).await.err().unwrap();
    let error = error.to_string();
    assert!(error.contains(&nodes.controller_address(2)), "{error}");
    assert!(tree(nodes.path(2)) == before);
}

/// Each byte of a snapshot, and of some entries, gets extreme values under a correct CRC.
#[test]
fn no_payload_makes_the_migration_panic() {
    let (mut taken, mut refused) = (0, 0);
    for (ending, name, every) in [("killed", "snapshot", 1), ("stopped", "log", 9)] {
        let broker = old_broker(ending);
        let directory = metadata_dir(&broker);
        // The entries of this log are not under test, and are many.
        if name == "snapshot" {
            let log = fs::read(directory.join("log")).unwrap();
            fs::write(directory.join("log"), &log[..payloads(&log)[0].end]).unwrap();
        }
        let whole = fs::read(directory.join(name)).unwrap();
        for place in payloads(&whole).iter().step_by(every) {
            for at in 0..place.len() {
                let mut payload = whole[place.clone()].to_vec();
                payload[at] = [0, 0x7f, 0xff][at % 3];
                fs::write(directory.join(name), with_payload(&whole, place, &payload)).unwrap();
                match Migration::prepare(&directory) {
                    Ok(_) => taken += 1,
                    Err(_) => refused += 1,
                }
            }
        }
    }
    assert!(taken > 100 && refused > 100, "{taken} and {refused}");
}
