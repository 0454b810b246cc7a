//! A fresh broker with a plaintext, a TLS and a SCRAM listener, and its figures.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use strandline_client::{Client, Connection};
use strandline_security::authority::Authority;
use strandline_security::{ClientSecurity, Secret};
use strandline_tests::{http_get, produce_of, within};
use strandline_wire::{ApiKey, text};
use tempfile::TempDir;

use super::connection::{Endpoint, PRODUCE, REQUEST_TIMEOUT, succeeded};
use crate::process::{self, Process, Start};
use crate::{Failure, memory};

/// Short, so that the ids of a run become old enough to expire.
pub const TRANSACTION_TIMEOUT_MS: i32 = 5000;
const SECRET: &str = "a-secret-of-this-test-which-is-long-enough";
/// Linux counts CPU time in these units on every architecture.
const TICK: Duration = Duration::from_millis(10);

/// A drop kills the process, and then deletes its data.
pub struct Broker {
    process: Process,
    _directory: TempDir,
    http: String,
    pub plaintext: Endpoint,
    pub tls: Endpoint,
    pub scram: Endpoint,
}

fn endpoint(address: Option<&str>, protocol: &str) -> Result<Endpoint, Failure> {
    let authority = Authority::from_secret(&Secret::new(SECRET))?;
    let transport = protocol.trim_start_matches("SASL_");
    let security = ClientSecurity::from_properties(&|key| match key {
        "security.protocol" => Some(transport.to_owned()),
        "ssl.truststore.certificates" => Some(authority.certificate().to_owned()),
        _ => None,
    })?;
    Ok(Endpoint {
        address: address.ok_or("a listener is missing")?.to_owned(),
        security: Arc::new(security),
        needs_login: transport != protocol,
    })
}

impl Broker {
    pub fn start(binary: &Path, work: &Path, more: &[(&str, &str)]) -> Result<Self, Failure> {
        let directory = TempDir::with_prefix_in("strandline-bystander-", work)?;
        let logs = directory.path().join("log").display().to_string();
        let listeners = "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_SSL://127.0.0.1:0";
        let timeout_ms = TRANSACTION_TIMEOUT_MS.to_string();
        let properties = [
            ("listeners", listeners),
            ("strandline.http.listener", "127.0.0.1:0"),
            ("log.dirs", &logs),
            // The prebuilt batches are dated 1970.
            ("log.retention.ms", "-1"),
            ("strandline.authority.secret", SECRET),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("offsets.topic.num.partitions", "3"),
            ("offsets.topic.replication.factor", "1"),
            ("transaction.state.log.num.partitions", "3"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            ("transaction.max.timeout.ms", &timeout_ms),
        ];
        let properties = properties.iter().chain(more);
        let properties = properties.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let properties: Vec<_> = properties.collect();
        // The process has another working directory.
        let binary = binary.canonicalize()?;
        let mut process = match process::start(&binary, directory.path(), &properties)? {
            Start::Up(process) => process,
            Start::Refused(line) => return Err(line.into()),
        };
        let broker = &mut process.broker;
        let line = broker.wait_for_line(" started node_id=", process::LIMIT)?;
        let words = line.split(['[', ']', ',', ' ', '=']);
        let mut addresses = words.filter(|word| word.starts_with("127.0.0.1:"));
        Ok(Self {
            plaintext: endpoint(addresses.next(), "PLAINTEXT")?,
            tls: endpoint(addresses.next(), "SSL")?,
            scram: endpoint(addresses.next(), "SASL_SSL")?,
            http: addresses.next().ok_or("no HTTP listener")?.to_owned(),
            process,
            _directory: directory,
        })
    }

    /// Returns when the topic's one partition serves requests.
    pub async fn create_topic(&self, name: &str) -> Result<(), Failure> {
        let address = &self.plaintext.address;
        let mut client = Client::connect(address).await?;
        client.create_topic(name, 1, &[]).await?;
        within(REQUEST_TIMEOUT, "the topic has a leader", || async {
            let mut client = Client::connect(address).await.ok()?;
            client.list_offset(name, 0, -1).await.ok()
        })
        .await?;
        Ok(())
    }

    /// Creates a topic with `count` batches of `bytes`.
    pub async fn fill_topic(&self, name: &str, count: usize, bytes: usize) -> Result<(), Failure> {
        self.create_topic(name).await?;
        let request = strandline_tests::frame(ApiKey::Produce, PRODUCE, &produce_of(name, bytes));
        let mut connection = self.plaintext.connect().await?;
        for _ in 0..count {
            connection.produce(&request).await?;
        }
        Ok(())
    }

    pub async fn limit_producers(&self, client_id: &str, rate: f64) -> Result<(), Failure> {
        let entity = EntityData::default()
            .with_entity_type(text("client-id"))
            .with_entity_name(Some(text(client_id)));
        let quota = OpData::default()
            .with_key(text("producer_byte_rate"))
            .with_value(rate);
        let entry = EntryData::default()
            .with_entity(vec![entity])
            .with_ops(vec![quota]);
        let request = m::AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let mut admin = Connection::open(&self.plaintext.address).await?;
        let response: m::AlterClientQuotasResponse =
            admin.call(ApiKey::AlterClientQuotas, 1, &request).await?;
        let mut entries = response.entries.iter();
        entries.try_for_each(|entry| succeeded("AlterClientQuotas", entry.error_code))
    }

    /// Creates the user of the SCRAM listener.
    pub async fn add_user(&self) -> Result<(), Failure> {
        let user = super::scram::credential();
        let request = m::AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
        let mut admin = Connection::open(&self.plaintext.address).await?;
        let key = ApiKey::AlterUserScramCredentials;
        let response: m::AlterUserScramCredentialsResponse = admin.call(key, 0, &request).await?;
        let mut results = response.results.iter();
        results.try_for_each(|result| succeeded("AlterUserScramCredentials", result.error_code))?;
        let logging_in = || async { self.scram.connect().await.ok() };
        within(REQUEST_TIMEOUT, "the user can log in", logging_in).await?;
        Ok(())
    }

    /// The samples of `/metrics`, by their names with labels.
    pub async fn metrics(&self) -> Result<BTreeMap<String, f64>, Failure> {
        let page = tokio::time::timeout(REQUEST_TIMEOUT, http_get(&self.http, "/metrics")).await?;
        let samples = page.lines().filter_map(|line| line.rsplit_once(' '));
        let samples = samples.filter_map(|(name, value)| Some((name.into(), value.parse().ok()?)));
        Ok(samples.collect())
    }

    pub fn resident_megabytes(&self) -> Result<usize, Failure> {
        memory(self.process.broker.id(), "VmRSS:")
    }

    pub fn peak_megabytes(&self) -> Result<usize, Failure> {
        memory(self.process.broker.id(), "VmHWM:")
    }

    /// Of all threads, in the process and in the kernel.
    pub fn cpu_time(&self) -> Result<Duration, Failure> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.broker.id()))?;
        let (_, fields) = stat.rsplit_once(") ").ok_or("no process name")?;
        let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<u32>);
        Ok(TICK * ticks.sum::<Result<u32, _>>()?)
    }

    /// Fails if the process has exited or panicked.
    pub fn finish(mut self) -> Result<(), Failure> {
        let log = self.process.broker.log();
        if let Some(line) = log.lines().find(|line| line.contains("panicked at")) {
            return Err(line.into());
        }
        match self.process.ended() {
            Some(status) => Err(format!("{status}: {}", self.process.last_line()).into()),
            None => Ok(()),
        }
    }
}
