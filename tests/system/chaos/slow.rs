//! Three nodes on slow disks and a slow network must form a cluster, commit, fail over, take the
//! lost node back, and keep every acknowledged record. Runs on loopback and needs no root.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use strandline_client::{Client, Connection};
use strandline_tests::{BrokerProcess, within};
use strandline_wire::ApiKey;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;

use crate::Options;
use crate::delay_proxy::DelayProxy;
use crate::direct::Direct;
use crate::shims::{Shims, delay_flushes};

const NODES: [i32; 3] = [1, 2, 3];
const TOPIC: &str = "records";
/// For each step, with all its attempts.
const PATIENCE: Duration = Duration::from_secs(90);
/// The ports of the listeners, and of the proxies in front of them.
const BROKER_PORTS: (u16, u16) = (9192, 9092);
const CONTROLLER_PORTS: (u16, u16) = (9193, 9093);

#[derive(Clone, Copy, Debug)]
struct Case {
    /// Of each node.
    flush_ms: [u64; 3],
    round_trip_ms: u64,
}

const CASES: [Case; 6] = [
    case([0; 3], 0),
    case([60; 3], 60),
    case([500; 3], 0),
    case([0; 3], 200),
    case([500; 3], 200),
    case([0, 500, 250], 0),
];

const fn case(flush_ms: [u64; 3], round_trip_ms: u64) -> Case {
    Case {
        flush_ms,
        round_trip_ms,
    }
}

/// Runs the cases side by side, because they mostly wait. Each kills the active controller `kills` times.
pub async fn run(options: &Options, kills: usize) -> Result<(), String> {
    let cases = CASES.iter().zip(0u8..).map(|(case, number)| async move {
        let result = run_case(options, *case, number, kills).await;
        match &result {
            Ok(summary) => println!("  {case:?}: {summary}"),
            Err(error) => println!("  {case:?}: FAILED: {error}"),
        }
        result.is_err()
    });
    let failed = futures::future::join_all(cases).await;
    match failed.into_iter().filter(|failed| *failed).count() {
        0 => Ok(()),
        count => Err(format!("{count} of {} cases", CASES.len())),
    }
}

async fn run_case(
    options: &Options,
    case: Case,
    number: u8,
    kills: usize,
) -> Result<String, String> {
    let began = Instant::now();
    let mut cluster = SlowCluster::start(options, case, number).await?;
    until("the cluster forms", || cluster.create_topic(TOPIC)).await?;
    cluster.wait_until_in_sync().await?;
    let formed = began.elapsed();
    let mut acknowledged = BTreeMap::new();
    let mut failovers = Vec::new();
    for kill in 0..kills {
        cluster.produce(&mut acknowledged).await?;
        let controller = until("a controller is active", || cluster.controller()).await?;
        cluster.kill(controller);
        let killed = Instant::now();
        let topic = format!("after-{kill}");
        until("a topic is created after the kill", || {
            cluster.create_topic(&topic)
        })
        .await?;
        failovers.push(killed.elapsed().as_millis());
        cluster.produce(&mut acknowledged).await?;
        cluster.launch(controller)?;
        cluster.wait_until_in_sync().await?;
    }
    let end = acknowledged.keys().next_back().map_or(0, |last| last + 1);
    let read = until("the records are read", || cluster.read(end)).await?;
    if let Some(lost) = acknowledged
        .iter()
        .find(|(offset, value)| read.get(offset) != Some(value))
    {
        return Err(format!(
            "the acknowledged record {lost:?} is not in {read:?}"
        ));
    }
    crate::panics::check(Ok(()), NODES.map(|id| cluster.node(id)))?;
    let directory = cluster.directory.clone();
    drop(cluster);
    fs::remove_dir_all(directory).map_err(|e| e.to_string())?;
    Ok(format!(
        "formed in {formed:.1?}; from the kill to a new topic {failovers:?} ms"
    ))
}

async fn until<T, F>(step: &str, mut attempt: impl FnMut() -> F) -> Result<T, String>
where
    F: Future<Output = Option<T>>,
{
    let attempts = within(Duration::MAX, step, async || attempt().await);
    let done = tokio::time::timeout(PATIENCE, attempts).await;
    done.map_err(|_| format!("not within {PATIENCE:?}: {step}"))?
}

/// Every connection to a node, from a client or from another node, passes a proxy.
struct SlowCluster {
    binary: PathBuf,
    directory: PathBuf,
    /// The first three bytes of the nodes' addresses.
    network: String,
    shims: Shims,
    running: BTreeMap<i32, BrokerProcess>,
    proxies: Vec<DelayProxy>,
}

impl SlowCluster {
    async fn start(options: &Options, case: Case, number: u8) -> Result<Self, String> {
        let directory = options.directory(&format!("slow{number}"));
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).map_err(|e| e.to_string())?;
        let directory = directory.canonicalize().map_err(|e| e.to_string())?;
        let mut cluster = Self {
            binary: options.binary.clone(),
            network: format!("127.{}.{}", 70 + number, options.lane),
            shims: Shims::build(&directory)?,
            directory,
            running: BTreeMap::new(),
            proxies: Vec::new(),
        };
        let round_trip = Duration::from_millis(case.round_trip_ms);
        for (id, flush_ms) in NODES.into_iter().zip(case.flush_ms) {
            for (listener, proxy) in [BROKER_PORTS, CONTROLLER_PORTS] {
                let (listen, target) = (cluster.address(id, proxy), cluster.address(id, listener));
                cluster
                    .proxies
                    .push(DelayProxy::start(&listen, target, round_trip).await?);
            }
            cluster.configure(id, flush_ms).map_err(|e| e.to_string())?;
            cluster.launch(id)?;
        }
        Ok(cluster)
    }

    fn address(&self, id: i32, port: u16) -> String {
        format!("{}.{id}:{port}", self.network)
    }

    fn node(&self, id: i32) -> PathBuf {
        self.directory.join(format!("node{id}"))
    }

    fn configure(&self, id: i32, flush_ms: u64) -> std::io::Result<()> {
        let node = self.node(id);
        fs::create_dir_all(&node)?;
        delay_flushes(&node, flush_ms)?;
        let voters = NODES.map(|id| format!("{id}@{}", self.address(id, CONTROLLER_PORTS.1)));
        let properties = [
            format!("node.id={id}"),
            "process.roles=broker,controller".into(),
            "controller.listener.names=CONTROLLER".into(),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!(
                "listeners=PLAINTEXT://{},CONTROLLER://{}",
                self.address(id, BROKER_PORTS.0),
                self.address(id, CONTROLLER_PORTS.0)
            ),
            format!(
                "advertised.listeners=PLAINTEXT://{}",
                self.address(id, BROKER_PORTS.1)
            ),
            format!("log.dirs={}", node.join("data").display()),
            "strandline.http.listener=none".into(),
            "min.insync.replicas=2".into(),
        ];
        fs::write(node.join("server.properties"), properties.join("\n"))
    }

    fn launch(&mut self, id: i32) -> Result<(), String> {
        let node = self.node(id);
        let mut command = Command::new(&self.binary);
        self.shims.preload(&mut command, &node);
        command.arg("server").arg(node.join("server.properties"));
        let process = BrokerProcess::spawn(&mut command, &node.join("log"));
        self.running.insert(id, process.map_err(|e| e.to_string())?);
        Ok(())
    }

    fn kill(&mut self, id: i32) {
        self.running.remove(&id);
    }

    /// Of the nodes that run.
    fn addresses(&self) -> Vec<String> {
        let ids = self.running.keys();
        ids.map(|id| self.address(*id, BROKER_PORTS.1)).collect()
    }

    async fn controller(&self) -> Option<i32> {
        Direct::new(self.addresses()).leader_of_quorum().await.ok()
    }

    /// With a replica on each node that runs.
    async fn create_topic(&self, name: &str) -> Option<()> {
        let topic = m::create_topics_request::CreatableTopic::default()
            .with_name(strandline_tests::topic_name(name))
            .with_num_partitions(1)
            .with_replication_factor(self.running.len() as i16);
        let request = m::CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000);
        let mut connection = Connection::open(self.addresses().first()?).await.ok()?;
        let response: m::CreateTopicsResponse = connection
            .call(ApiKey::CreateTopics, 7, &request)
            .await
            .ok()?;
        let exists = strandline_wire::ErrorCode::TopicAlreadyExists.code();
        [0, exists]
            .contains(&response.topics.first()?.error_code)
            .then_some(())
    }

    /// The leader and the number of in-sync replicas, as one node knows them.
    async fn partition(&self, address: &str) -> Option<(i32, usize)> {
        let mut connection = Connection::open(address).await.ok()?;
        let request = m::MetadataRequest::default().with_topics(None);
        let response: m::MetadataResponse =
            connection.call(ApiKey::Metadata, 12, &request).await.ok()?;
        let name = Some(strandline_tests::topic_name(TOPIC));
        let partition = response
            .topics
            .iter()
            .find(|t| t.name == name)?
            .partitions
            .first()?;
        Some((partition.leader_id.0, partition.isr_nodes.len()))
    }

    async fn wait_until_in_sync(&self) -> Result<(), String> {
        for address in self.addresses() {
            let in_sync = || async {
                self.partition(&address)
                    .await
                    .filter(|(_, isr)| *isr == NODES.len())
            };
            until("all replicas are in sync", in_sync).await?;
        }
        Ok(())
    }

    async fn leader(&self) -> Option<Client> {
        let (leader, _) = self.partition(self.addresses().first()?).await?;
        self.running.get(&leader)?;
        Client::connect(&self.address(leader, BROKER_PORTS.1))
            .await
            .ok()
    }

    async fn produce(&self, acknowledged: &mut BTreeMap<i64, String>) -> Result<(), String> {
        let value = format!("record {}", acknowledged.len());
        let records = [RecordToWrite {
            timestamp: -1,
            value: Some(value.clone().into()),
            ..RecordToWrite::default()
        }];
        let attempt = || async {
            let mut leader = self.leader().await?;
            leader
                .produce(TOPIC, 0, Compression::None, &records)
                .await
                .ok()
        };
        let offset = until("a record is acknowledged", attempt).await?;
        match acknowledged.insert(offset, value) {
            Some(other) => Err(format!("offset {offset} was given to {other} before")),
            None => Ok(()),
        }
    }

    /// All records, once the leader returns those below `end`.
    async fn read(&self, end: i64) -> Option<BTreeMap<i64, String>> {
        let mut leader = self.leader().await?;
        let records = leader
            .fetch(TOPIC, 0, 0, 1 << 20, Duration::ZERO)
            .await
            .ok()?;
        let is_whole = records.last().map_or(0, |last| last.offset + 1) >= end;
        let values = records.into_iter().map(|record| {
            let value = record.value.unwrap_or_default();
            (record.offset, String::from_utf8_lossy(&value).into_owned())
        });
        is_whole.then(|| values.collect())
    }
}
