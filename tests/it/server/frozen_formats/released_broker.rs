//! Runs the binary that `STRANDLINE_FREEZE` names, on the directories of the test harness.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use strandline_broker::settings::Settings;
use strandline_tests::{BrokerProcess, http_get};

use super::SIZE;
use crate::*;

/// A process that gets SIGKILL when this value is dropped.
pub struct ReleasedBroker {
    _process: BrokerProcess,
    pub address: String,
    pub http: String,
}

fn binary() -> String {
    std::env::var("STRANDLINE_FREEZE").expect("STRANDLINE_FREEZE names a binary")
}

pub fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

fn write_properties(settings: &Settings, directory: &Path) -> PathBuf {
    let lines = settings.properties.iter();
    let lines = lines.map(|(key, value)| format!("{key}={value}\n"));
    let file = directory.join("server.properties");
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    file
}

/// Runs `strandline tier restore` for the directories of `prepared`.
pub fn restore(prepared: &TestBroker, options: &[&str]) {
    let file = write_properties(&prepared.settings(), prepared.path());
    let mut command = Command::new(binary());
    command.args(["tier", "restore"]).arg(file).args(options);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

impl ReleasedBroker {
    /// Runs a single node with the directories and properties of `prepared`.
    pub fn start(prepared: &mut TestBroker) -> Self {
        let address = free_address();
        prepared.set_property("listeners", &format!("PLAINTEXT://{address}"));
        prepared.set_property("strandline.http.listener", &free_address());
        Self::start_with(&prepared.settings(), prepared.path(), address)
    }

    pub fn start_with(settings: &Settings, directory: &Path, address: String) -> Self {
        let file = write_properties(settings, directory);
        let log = directory.join("server.log");
        Self {
            _process: BrokerProcess::server(binary(), file, &log).unwrap(),
            address,
            http: settings.properties["strandline.http.listener"].clone(),
        }
    }

    pub async fn client(&self) -> Client {
        eventually("the broker listens", || async {
            Client::connect(&self.address).await.ok()
        })
        .await
    }

    pub async fn fill(&self, topic: &str, configs: &[(&str, &str)], count: usize) {
        let mut client = self.client().await;
        client.create_topic(topic, 1, configs).await.unwrap();
        produce(&mut client, topic, count, SIZE).await;
    }

    /// Waits until the partition has a leader.
    pub async fn end_offset(&self, topic: &str) -> i64 {
        eventually("the partition has a leader", || async {
            self.client().await.list_offset(topic, 0, LATEST).await.ok()
        })
        .await
    }

    pub async fn level(&self) -> i16 {
        let status = http_get(&self.http, "/upgrade/status").await;
        let status: strandline_broker::UpgradeStatus = serde_json::from_str(&status).unwrap();
        status.level
    }
}
