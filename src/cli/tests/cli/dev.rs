//! `strandline dev` as a developer meets it: the binary of this build.

mod demo;
mod json_files;

use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_client::Client;
use strandline_tests::BrokerProcess;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::EARLIEST;

use crate::node::BINARY;

/// Starts it on ports that are free; returns the address for clients.
pub fn start(data: &std::path::Path) -> (BrokerProcess, String) {
    start_with(data, &[])
}

fn start_with(data: &std::path::Path, flags: &[&str]) -> (BrokerProcess, String) {
    let (process, [address, _]) = BrokerProcess::dev(BINARY, data, flags);
    (process, address)
}

/// Records of an import are as old as their timestamps say.
#[tokio::test]
async fn old_records_stay_where_nobody_asked_for_retention() {
    let data = tempfile::tempdir().unwrap();
    let (_dev, address) = start(data.path());
    let mut client = Client::connect(&address).await.unwrap();
    let brief = [("retention.ms", "1000"), ("remote.storage.enable", "false")];
    client.create_topic("kept", 1, &[]).await.unwrap();
    client.create_topic("brief", 1, &brief).await.unwrap();
    let old = RecordToWrite {
        timestamp: 1_000_000_000_000,
        value: Some(Bytes::from_static(b"of 2001")),
        ..RecordToWrite::default()
    };
    for topic in ["kept", "brief"] {
        let records = std::slice::from_ref(&old);
        let produced = client.produce(topic, 0, Compression::None, records).await;
        assert_eq!(produced.unwrap(), 0);
    }
    // A pass of retention has come by when the other record is gone.
    let deadline = Instant::now() + Duration::from_secs(90);
    while client.list_offset("brief", 0, EARLIEST).await.unwrap() == 0 {
        assert!(Instant::now() < deadline, "retention does not come by");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(client.list_offset("kept", 0, EARLIEST).await.unwrap(), 0);
    let wait = Duration::from_millis(500);
    let read = client.fetch("kept", 0, 0, 1000, wait).await.unwrap();
    assert_eq!(read[0].value, old.value);
}

#[test]
fn any_folder_name_works_and_its_neighbours_are_left_alone() {
    let shell = crate::node::Node::new();
    std::fs::create_dir_all(shell.path("Acme/invoices-2024")).unwrap();
    for name in ["Acme, Inc", "José 🦀", "a\\user #1 100% $x"] {
        let (_dev, address) = start_with(&shell.path(name), &["--secure"]);
        shell
            .run(&[
                "kafka-topics",
                "--bootstrap-server",
                &address,
                "--command-config",
                &format!("{name}/client.properties"),
                "--create",
                "--topic",
                "t",
            ])
            .unwrap();
        assert!(shell.path(name).join("log/t-0").exists());
    }
    assert_eq!(std::fs::read_dir(shell.path("Acme")).unwrap().count(), 1);
    assert!(shell.path("Acme/invoices-2024").exists());
}
