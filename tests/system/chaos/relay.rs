//! Switches the relay of the topics, and deletes its objects, beside all other faults.

use std::process::{Command, Stdio};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_tests::S3Server;

use crate::{Options, appending, compacted, purged, transactional, workload};

/// A history without so many has not tested the relay.
const MIN_SECTIONS: usize = 20;

pub fn properties(id: i32) -> String {
    format!(
        "\nbroker.rack=rack{}\nstrandline.relay.min.bytes.per.second=0\nstrandline.relay.interval.ms=50\n",
        id % 3
    )
}

/// Never returns.
pub async fn disturb(options: &Options, bootstrap: &str, store: &S3Server, seed: u64) {
    if !options.relay {
        return std::future::pending().await;
    }
    let mut random = StdRng::seed_from_u64(seed);
    let topics = [
        workload::TOPIC,
        transactional::TOPIC,
        appending::TOPIC,
        compacted::TOPIC,
    ];
    for topic in topics.iter().chain(&purged::TOPICS).cycle() {
        let setting = format!("strandline.relay.enable={}", random.random_bool(0.8));
        let mut command = Command::new("timeout");
        command
            .arg("3")
            .arg(&options.binary)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command.args([
            "kafka-configs",
            "--bootstrap-server",
            bootstrap,
            "--alter",
            "--topic",
            topic,
            "--add-config",
            &setting,
        ]);
        // The cluster may be down.
        drop(tokio::task::spawn_blocking(move || command.status()).await);
        // Lost objects end the relay for up to two minutes, which is longer than a short history.
        let deletes = random.random_bool(0.15) && read_sections(store) >= MIN_SECTIONS;
        for _ in 0..100 {
            if deletes {
                store.remove("/relay/");
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn read_sections(store: &S3Server) -> usize {
    store.count("GET", "/relay/")
}

pub fn check(store: &S3Server) -> Result<(), String> {
    let sections = read_sections(store);
    println!("  {sections} sections of relay objects were read");
    (sections >= MIN_SECTIONS)
        .then_some(())
        .ok_or_else(|| "hardly anything was relayed".into())
}
