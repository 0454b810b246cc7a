//! The broker processes of one seed: configuration, start and stop, and the watch over their exits and logs.
//!
//! Layout of the run's directory: per node `nodeN.properties`, `nodeN.log` and the data in `nodeN/`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rand::rngs::StdRng;
use rustix::process::Signal;

use crate::client::DEADLINE;
use crate::disk::Disk;
use crate::flush_shim::{self, HungFlushes};
use crate::options::Options;
use crate::process::BrokerProcess;
use crate::random::pick;
use crate::security::Security;
use crate::settings::{BROKER_LOCAL_RETENTION, Retention};
use crate::store::Store;
use crate::violation::Rule;

pub type NodeId = i32;

/// Below the ports of outgoing connections.
const CLIENT_PORT: u16 = 18092;
const CONTROLLER_PORT: u16 = 18093;
const HTTP_PORT: u16 = 18094;
const REGISTRY_PORT: u16 = 18095;
const STORE_URL: &str = "s3://bucket/model~1";
const LOG_DIRS: [&str; 2] = ["log-a", "log-b"];

/// Settings that make minutes of a broker's life fit into seconds.
const FAST_SETTINGS: &str = "\
controller.listener.names=CONTROLLER
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
offsets.topic.num.partitions=2
transaction.state.log.num.partitions=2
share.coordinator.state.topic.num.partitions=2
group.share.min.record.lock.duration.ms=1000
group.share.record.lock.duration.ms=1000
group.share.delivery.count.limit=10
group.share.initialize.retry.interval.ms=1000
replica.fetch.wait.max.ms=100
log.retention.check.interval.ms=100
log.cleaner.backoff.ms=100
log.cleaner.min.cleanable.ratio=0.01
log.cleaner.delete.retention.ms=500
log.cleaner.dedupe.buffer.size=4194304
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=100
remote.log.manager.task.retry.backoff.ms=50
remote.log.manager.task.retry.backoff.max.ms=500
strandline.remote.store.secret.access.key=secret
strandline.remote.store.create.bucket=true
strandline.remote.restore.point.retention.ms=500
strandline.remote.restore.point.key=key
strandline.remote.bundle.rewrite.delay.ms=1000
strandline.remote.cache.retention.ms=4000
strandline.remote.compaction.min.bytes=0
strandline.log.dir.reserved.bytes=1048576
strandline.log.dir.hang.timeout.ms=1500
strandline.log.dir.journal.retention.ms=5000
strandline.stray.retention.ms=5000
strandline.producer.memory.bytes=1048576
strandline.relay.min.bytes.per.second=0
strandline.relay.interval.ms=10
strandline.table.interval.ms=300
strandline.table.file.retention.ms=1000
";

/// Each seed takes one value of each of these settings.
const VARIED_SETTINGS: &[(&str, &[&str])] = &[
    // Rolls the internal topics, so that they are compacted too.
    ("log.roll.ms", &["1000", "604800000"]),
    ("group.share.partition.max.record.locks", &["100", "2000"]),
    ("strandline.remote.bundle.min.partitions", &["1", "1", "8"]),
    (
        "strandline.remote.bundle.segment.bytes",
        &["100000", "16777216"],
    ),
    (
        "log.cleaner.max.compaction.lag.ms",
        &["2000", "9223372036854775807"],
    ),
    (
        "strandline.log.dir.eviction.during.outage",
        &["false", "true"],
    ),
    ("strandline.log.dir.eviction.percent", &["0", "80", "80"]),
    (
        "strandline.log.dir.recycling.ms",
        &["3000", "3600000", "3600000"],
    ),
    (
        "strandline.log.dir.gathering.min.bytes.per.second",
        &["0", "0", "33554432"],
    ),
    ("strandline.log.dir.follower.cache.bytes", &["0", "-1"]),
    ("strandline.remote.cache.memory.bytes", &["0", "268435456"]),
    ("strandline.relay.timeout.ms", &["100", "1000"]),
    ("strandline.relay.memory.bytes", &["1048576", "134217728"]),
    ("log.index.interval.bytes", &["200", "4096"]),
    ("strandline.remote.chunk.bytes", &["65536", "4194304"]),
    (
        "strandline.log.dir.journal.bytes",
        &["0", "1048576", "8388608", "8388608"],
    ),
];

struct Node {
    process: Mutex<Option<BrokerProcess>>,
    /// The part of the log that the watch has not read, and the start of an incomplete line.
    log: Mutex<(BufReader<File>, Vec<u8>)>,
    disk: Option<Disk>,
}

pub struct Cluster {
    pub store: Store,
    /// With `--secured`.
    pub security: Option<Security>,
    /// The file in which the test has changed a byte.
    pub corrupt_file: OnceLock<PathBuf>,
    /// The end of the offsets that the test has deleted at a link's source before their copy.
    pub gap_end: OnceLock<i64>,
    binary: PathBuf,
    flush_shim: PathBuf,
    directory: PathBuf,
    /// Node N listens on this address plus N.
    network: Ipv4Addr,
    /// The last one is the spare broker.
    nodes: Vec<Node>,
    disturbed_at: Mutex<Instant>,
}

impl Cluster {
    /// Writes the configuration and prepares the disks. `job` separates the clusters of this process.
    pub fn new(
        options: &Options,
        directory: &Path,
        (job, nodes): (u8, usize),
        rng: &mut StdRng,
    ) -> Result<Self> {
        let [.., high, low] = std::process::id().to_be_bytes();
        let mut cluster = Self {
            store: Store::start(directory)?,
            security: None,
            corrupt_file: OnceLock::new(),
            gap_end: OnceLock::new(),
            binary: options.binary.clone(),
            flush_shim: flush_shim::build(directory)?,
            directory: directory.to_owned(),
            network: Ipv4Addr::new(127, 64 + high % 128, low, job * 4),
            nodes: Vec::new(),
            disturbed_at: Mutex::new(Instant::now()),
        };
        let file_system = (!options.power_loss.is_empty()).then(|| pick(rng, &options.power_loss));
        for id in 1..=nodes as NodeId + 1 {
            let file_system = file_system.filter(|_| id <= nodes as NodeId);
            let data = cluster.path(id, "");
            fs::create_dir(&data)?;
            File::create(cluster.path(id, ".log"))?;
            let log = BufReader::new(File::open(cluster.path(id, ".log"))?);
            cluster.nodes.push(Node {
                process: Mutex::new(None),
                log: Mutex::new((log, Vec::new())),
                disk: file_system.map(|f| Disk::new(f, &data)).transpose()?,
            });
        }
        let hosts = (1..=cluster.spare()).map(|id| cluster.host(id));
        cluster.security = options
            .secured
            .then(|| Security::new(directory, hosts))
            .transpose()?;
        let varied = VARIED_SETTINGS.iter();
        let varied: String = varied
            .map(|(k, v)| format!("{k}={}\n", pick(rng, v)))
            .collect();
        let Retention { ms, bytes } = BROKER_LOCAL_RETENTION;
        let (ms, bytes) = (ms.unwrap_or(-2), bytes.unwrap_or(-2));
        let local = format!("log.local.retention.ms={ms}\nlog.local.retention.bytes={bytes}\n");
        for id in 1..=cluster.spare() {
            let properties = format!("{FAST_SETTINGS}{varied}{local}{}", cluster.own_settings(id));
            fs::write(cluster.path(id, ".properties"), properties)?;
        }
        Ok(cluster)
    }

    /// For the next start of each node.
    pub fn add_setting(&self, key: &str, value: &str) -> Result<()> {
        (1..=self.spare()).try_for_each(|id| {
            let path = self.path(id, ".properties");
            let properties = fs::read_to_string(&path)?;
            Ok(fs::write(path, format!("{properties}{key}={value}\n"))?)
        })
    }

    /// Without the spare broker.
    pub fn nodes(&self) -> Vec<NodeId> {
        (1..self.spare()).collect()
    }

    /// A broker that is no controller, and runs only during one operation.
    pub fn spare(&self) -> NodeId {
        self.nodes.len() as NodeId
    }

    pub fn address(&self, node: NodeId) -> SocketAddr {
        (self.host(node), CLIENT_PORT).into()
    }

    pub fn http_address(&self, node: NodeId) -> SocketAddr {
        (self.host(node), HTTP_PORT).into()
    }

    pub fn registry_address(&self, node: NodeId) -> SocketAddr {
        (self.host(node), REGISTRY_PORT).into()
    }

    pub fn log_dirs(&self, node: NodeId) -> [PathBuf; 2] {
        LOG_DIRS.map(|name| self.path(node, "").join(name))
    }

    pub fn hang_flushes(&self, node: NodeId, log_dirs: &[PathBuf]) -> Result<HungFlushes> {
        Ok(HungFlushes::begin(self.path(node, ".hangs"), log_dirs)?)
    }

    /// Delays each flush of the node while `meanwhile` runs.
    pub fn with_slow_flushes(
        &self,
        node: NodeId,
        delay_ms: u64,
        meanwhile: impl FnOnce(),
    ) -> Result<()> {
        fs::write(self.path(node, ".slow"), delay_ms.to_string())?;
        meanwhile();
        Ok(fs::remove_file(self.path(node, ".slow"))?)
    }

    pub fn disk(&self, node: NodeId) -> Result<&Disk> {
        let disk = self.node(node).disk.as_ref();
        disk.context("a power cut needs --power-loss")
    }

    /// The last time at which a node started or stopped.
    pub fn disturbed_at(&self) -> Instant {
        *self.disturbed_at.lock().unwrap()
    }

    /// Starts a command with the properties and the log of a node.
    fn spawn(&self, node: NodeId, words: &[&str]) -> Result<BrokerProcess> {
        let mut command = Command::new(&self.binary);
        command.args(words).arg(self.path(node, ".properties"));
        command.env_clear();
        command.envs(std::env::var_os("RUST_LOG").map(|filter| ("RUST_LOG", filter)));
        command.env("LD_PRELOAD", &self.flush_shim);
        command.env("FLUSH_SLOW", self.path(node, ".slow"));
        command.env("FLUSH_HANGS", self.path(node, ".hangs"));
        Ok(BrokerProcess::spawn(
            &mut command,
            &self.path(node, ".log"),
        )?)
    }

    /// Removes the data of a node that is down.
    pub fn empty_disks(&self, node: NodeId) -> Result<()> {
        let (log_dirs, cache) = (self.log_dirs(node), self.path(node, "").join("cache"));
        let mut used = log_dirs.iter().chain([&cache]).filter(|dir| dir.exists());
        Ok(used.try_for_each(fs::remove_dir_all)?)
    }

    /// Empties the disks of all nodes, which are down, and runs `tier restore` on one.
    pub fn restore_on_empty_disks(&self, node: NodeId, options: &[&str]) -> Result<()> {
        for id in self.nodes() {
            self.empty_disks(id)?;
        }
        let factor = format!("--replication-factor={}", self.nodes().len());
        self.tier_command(node, &[&["restore", &factor], options].concat())
    }

    /// Runs a `tier` command with the node's file. The command must succeed.
    pub fn tier_command(&self, node: NodeId, words: &[&str]) -> Result<()> {
        let status = self
            .spawn(node, &[&["tier"], words].concat())?
            .wait(Duration::MAX)
            .map_err(anyhow::Error::msg)?;
        if !status.success() {
            let fault = format!("tier {words:?} on node {node} ended with {status}");
            bail!(Rule::BrokerFailure.broken(fault));
        }
        Ok(())
    }

    /// Starts the process and does not wait for it.
    pub fn start(&self, node: NodeId) -> Result<()> {
        *self.disturb(node) = Some(self.spawn(node, &["server"])?);
        Ok(())
    }

    /// Sends SIGKILL to all of `nodes`, and returns the processes without waiting for them.
    pub fn begin_kill(&self, nodes: &[NodeId]) -> Result<Vec<BrokerProcess>> {
        let mut killed = Vec::new();
        for node in nodes {
            if let Some(mut child) = self.disturb(*node).take() {
                if let Some(status) = child.exit_status() {
                    bail!(Rule::BrokerFailure.broken(format!("node {node} exited: {status}")));
                }
                child.signal(Signal::KILL);
                killed.push(child);
            }
        }
        Ok(killed)
    }

    pub fn kill(&self, nodes: &[NodeId]) -> Result<()> {
        self.begin_kill(nodes).map(drop)
    }

    pub fn signal(&self, node: NodeId, signal: Signal) -> Result<()> {
        let process = self.disturb(node);
        process.as_ref().context("the node is down")?.signal(signal);
        Ok(())
    }

    /// Sends SIGTERM and waits for an exit with status 0.
    pub fn stop(&self, node: NodeId) -> Result<()> {
        let mut process = self.disturb(node).take().context("the node is down")?;
        match process.stop(DEADLINE) {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => {
                bail!(Rule::BrokerFailure.broken(format!("node {node} stopped with {status}")))
            }
            Err(_) => bail!(
                Rule::Liveness.broken(format!("node {node} did not stop within {DEADLINE:?}"))
            ),
        }
    }

    /// Fails if a node has logged an error or has exited by itself. The only expected errors
    /// are about requests to the store, and about the corrupt file.
    pub fn check_health(&self) -> Result<()> {
        for id in 1..=self.spare() {
            let (reader, line) = &mut *self.node(id).log.lock().unwrap();
            while reader.read_until(b'\n', line)? > 0 && line.ends_with(b"\n") {
                let text = String::from_utf8_lossy(line).into_owned();
                line.clear();
                let is_expected = text.contains(&format!(" failed at {STORE_URL} "))
                    || self.corrupt_file.get().is_some_and(|file| text.contains(&*file.to_string_lossy()))
                    || self.gap_end.get().is_some_and(|end| text.contains(&format!(" to {} before they were copied", end - 1)))
// The test revokes keys, also while a broker checks its prefix.
                    || text.contains(": InvalidAccessKeyId ")
                    || text.contains("not restored from the restore point")
                        && !text.contains("corrupt")
                        && !text.contains("is missing");
                if text.contains(" ERROR ") && !is_expected || text.contains("panicked at") {
                    bail!(Rule::BrokerFailure.broken(format!("node {id}: {}", text.trim())));
                }
            }
            if let Some(child) = &mut *self.node(id).process.lock().unwrap()
                && let Some(status) = child.exit_status()
            {
                bail!(Rule::BrokerFailure.broken(format!("node {id} exited: {status}")));
            }
        }
        Ok(())
    }

    /// Kills every process that is left.
    pub fn shut_down(&self) {
        for node in &self.nodes {
            node.process.lock().unwrap().take();
        }
    }

    fn own_settings(&self, id: NodeId) -> String {
        let (host, nodes) = (self.host(id), self.nodes().len());
        let voter = |id: NodeId| format!("{id}@{}:{CONTROLLER_PORT}", self.host(id));
        let voters: Vec<_> = self.nodes().into_iter().map(voter).collect();
        let log_dirs = self.log_dirs(id).map(|dir| dir.display().to_string());
        let security = self.security.as_ref();
        let listener = security.map_or("PLAINTEXT", |_| "SASL_SSL");
        let (roles, controller) = if id == self.spare() {
            ("broker", String::new())
        } else {
            (
                "broker,controller",
                format!(",CONTROLLER://{host}:{CONTROLLER_PORT}"),
            )
        };
        [
            format!("process.roles={roles}"),
            security.map_or_default(|s| s.settings.clone()),
            format!("node.id={id}"),
            format!("broker.rack=rack{}", id % 3),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("listeners={listener}://{host}:{CLIENT_PORT}{controller}"),
            format!("advertised.listeners={listener}://{host}:{CLIENT_PORT}"),
            format!("strandline.http.listener={host}:{HTTP_PORT}"),
            format!("strandline.registry.listener={host}:{REGISTRY_PORT}"),
            format!("log.dirs={}", log_dirs.join(",")),
            format!(
                "strandline.remote.cache.dir={}/cache",
                self.path(id, "").display()
            ),
            format!(
                "strandline.remote.store.endpoint={}",
                self.store.server.endpoint()
            ),
            format!("strandline.remote.store.url={STORE_URL}"),
            format!(
                "strandline.remote.store.access.key.id=${{file:{}}}",
                self.store.key_file.display()
            ),
            // The replication factors are 3 by default, so a single node shares its internal topics with the spare.
            format!("share.coordinator.state.topic.min.isr={}", nodes.min(2)),
            format!("transaction.state.log.min.isr={}\n", nodes.min(2)),
        ]
        .join("\n")
    }

    fn disturb(&self, node: NodeId) -> MutexGuard<'_, Option<BrokerProcess>> {
        *self.disturbed_at.lock().unwrap() = Instant::now();
        self.node(node).process.lock().unwrap()
    }

    fn node(&self, node: NodeId) -> &Node {
        &self.nodes[node as usize - 1]
    }

    fn host(&self, node: NodeId) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network.to_bits() + node as u32)
    }

    pub fn path(&self, node: NodeId, extension: &str) -> PathBuf {
        self.directory.join(format!("node{node}{extension}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shut_down();
    }
}
