//! One seed: start a cluster, create topics, let the workers run at the same time, audit, and report.
//!
//! A seed fixes the settings and each worker's choices, but not the order between workers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::audit::audit;
use crate::client::PartitionState;
use crate::cluster::Cluster;
use crate::history::History;
use crate::layout::{ERASED, FIRST_LOGS, LOGS, TOPICS, topic_of};
use crate::model::{ClonedTopic, Model, TopicId};
use crate::operations::{self, Role, Schemas, Worker};
use crate::options::Options;
use crate::settings::{TopicProfile, TopicSettings};

const RECORDS_PER_SECOND: usize = 150;
/// The sources of links have the addresses of the jobs from this one on.
const SOURCE_JOBS: u8 = 30;
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

pub struct Topic {
    pub profile: TopicProfile,
    /// The settings that were sent last.
    pub settings: Mutex<TopicSettings>,
}

/// The state that the workers of a seed share.
pub struct Run {
    pub cluster: Cluster,
    /// The one-node cluster at the other end of the link.
    pub source: Option<Box<Run>>,
    topics: Vec<Topic>,
    /// The number of logs that exist.
    pub log_count: AtomicUsize,
    pub history: History,
    pub cuts: AtomicUsize,
    pub has_share_group: bool,
    pub has_tables: bool,
    /// During the workload. All seeds have them after the audit.
    pub has_restore_points: bool,
    pub clones: Mutex<Vec<ClonedTopic>>,
    /// Of topics and clones.
    states: Mutex<BTreeMap<TopicId, PartitionState>>,
    /// The start and the planned length of the workload.
    began: OnceLock<Instant>,
    duration: Duration,
    model: Mutex<Model>,
    schemas: Mutex<Schemas>,
    operations: Mutex<BTreeMap<&'static str, usize>>,
    /// The first failure. Later ones follow from the end of the run.
    failure: OnceLock<Error>,
}

#[derive(Default)]
pub struct Report {
    pub failure: Option<Error>,
    /// For a failure: the short history and the place of the files.
    pub evidence: String,
    pub acknowledged_records: usize,
    pub cuts: usize,
    pub operations: BTreeMap<&'static str, usize>,
}

impl From<Error> for Report {
    fn from(error: Error) -> Self {
        Self {
            failure: Some(error),
            ..Self::default()
        }
    }
}

/// Returns an error if the seed cannot be set up.
pub fn run_seed(options: &Options, seed: u64, nodes: usize, job: u8) -> Result<Report> {
    let mut rng = StdRng::seed_from_u64(seed);
    let directory = tempfile::Builder::new()
        .prefix(&format!("strandline-model-{seed}-"))
        .tempdir_in(options.directory.canonicalize()?)?;
    let mut run = Run::new(options, seed, directory.path(), (job, nodes), &mut rng)?;
    if operations::has_link(options) {
        let plain = Options {
            secured: false,
            power_loss: Vec::new(),
            ..options.clone()
        };
        let directory = directory.path().join("source");
        std::fs::create_dir(&directory)?;
        let source = Run::new(&plain, seed, &directory, (job + SOURCE_JOBS, 1), &mut rng)?;
        let address = source.cluster.address(1).to_string();
        run.cluster
            .add_setting("strandline.link.old.bootstrap.servers", &address)?;
        run.source = Some(Box::new(source));
    }
    run.watch(|| run.drive(options, &mut rng));
    let mut report = Report {
        failure: run.failure.into_inner(),
        evidence: run.history.short(),
        acknowledged_records: run.model.lock().unwrap().acknowledged_records(),
        cuts: run.cuts.load(Ordering::Relaxed),
        operations: run.operations.into_inner().unwrap(),
    };
    let sections = run.cluster.store.server.count("GET", "/relay/");
    report.operations.insert("(relay sections read)", sections);
    run.cluster.shut_down();
    let is_kept = report.failure.is_some() || options.keep;
    if is_kept {
        run.cluster.store.save(directory.path())?;
    }
    drop((run.cluster, run.source));
    if is_kept {
        let directory = directory.keep();
        std::fs::write(directory.join("history.log"), run.history.full())?;
        report.evidence += &format!("  logs, data and history.log: {}", directory.display());
    }
    Ok(report)
}

impl Run {
    fn new(
        options: &Options,
        seed: u64,
        directory: &Path,
        (job, nodes): (u8, usize),
        rng: &mut StdRng,
    ) -> Result<Self> {
        let topics = (0..TOPICS).map(|_| {
            let profile = TopicProfile::random(rng);
            Topic {
                profile,
                settings: Mutex::new(TopicSettings::random(&profile, nodes, rng)),
            }
        });
        Ok(Self {
            source: None,
            topics: topics.collect(),
            cluster: Cluster::new(options, directory, (job, nodes), rng)?,
            log_count: AtomicUsize::new(TOPICS),
            history: History::default(),
            cuts: AtomicUsize::new(0),
            has_share_group: options.includes("consume_as_share_member"),
            has_tables: options.includes("switch_format"),
            has_restore_points: !seed.is_multiple_of(3) && !options.without_restore,
            clones: Mutex::default(),
            states: Mutex::default(),
            began: OnceLock::new(),
            duration: Duration::from_secs(options.seconds),
            model: Mutex::new(Model::new(LOGS)),
            schemas: Mutex::default(),
            operations: Mutex::default(),
            failure: OnceLock::new(),
        })
    }

    pub fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().unwrap()
    }

    pub fn schemas(&self) -> MutexGuard<'_, Schemas> {
        self.schemas.lock().unwrap()
    }

    pub fn topic(&self, log: TopicId) -> &Topic {
        &self.topics[topic_of(log)]
    }

    pub fn logs(&self) -> Range<TopicId> {
        0..self.log_count.load(Ordering::Acquire)
    }

    /// All logs of the topic that has this one.
    pub fn siblings(&self, log: TopicId) -> Vec<TopicId> {
        self.logs()
            .filter(|other| topic_of(*other) == topic_of(log))
            .collect()
    }

    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Whether the workers must stop. On a slow machine the workload lasts up to twice its time, to reach its records.
    pub fn is_over(&self) -> bool {
        let elapsed = self.began.get().map_or(Duration::ZERO, Instant::elapsed);
        let records = self.duration.as_secs() as usize * RECORDS_PER_SECOND;
        let is_complete =
            elapsed >= self.duration && self.model().acknowledged_records() >= records;
        is_complete || elapsed >= self.duration * 2 || self.has_failed()
    }

    /// The state with the highest leader epoch that any client has seen.
    pub fn partition_state(&self, topic: TopicId) -> PartitionState {
        self.states
            .lock()
            .unwrap()
            .entry(topic)
            .or_default()
            .clone()
    }

    pub fn learn(&self, topic: TopicId, state: &PartitionState) {
        let mut states = self.states.lock().unwrap();
        let known = states.entry(topic).or_default();
        if state.leader_epoch < known.leader_epoch {
            return;
        }
        if state.leader != known.leader {
            self.history.event(format!("t{topic}: {state:?}"));
        }
        *known = state.clone();
    }

    pub fn count(&self, operation: &'static str) {
        *self
            .operations
            .lock()
            .unwrap()
            .entry(operation)
            .or_default() += 1;
    }

    /// Runs `work` for every item on a thread of its own, and waits for all. An error fails the run.
    pub fn in_parallel<T: Send>(&self, items: Vec<T>, work: impl Fn(T) -> Result<()> + Sync) {
        std::thread::scope(|scope| {
            for item in items {
                scope.spawn(|| self.note(work(item)));
            }
        });
    }

    fn note(&self, result: Result<()>) {
        if let Err(error) = result {
            let line = format!("failure: {error:#}");
            if self.failure.set(error).is_ok() {
                self.history.detail(line);
            }
        }
    }

    /// Watches the brokers while `work` runs. After a failure, kills them: their files stay as they were, and
    /// blocked requests end.
    fn watch(&self, work: impl FnOnce() -> Result<()> + Send) {
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| self.note(work()));
            while !worker.is_finished() {
                std::thread::sleep(WATCH_INTERVAL);
                for run in self.source.as_deref().into_iter().chain([self]) {
                    self.note(run.cluster.check_health());
                    if self.has_failed() {
                        run.note(Err(anyhow!("the seed has failed")));
                        run.cluster.shut_down();
                    }
                }
            }
            self.note(worker.join().map_err(|_| anyhow!("the test panicked")));
        });
    }

    fn drive(&self, options: &Options, rng: &mut StdRng) -> Result<()> {
        let mut setup = Worker::new(self, "setup".into(), rng.random());
        setup.start_nodes(&self.cluster.nodes())?;
        if options.secured {
            setup.client.create_acls()?;
        }
        if self.cluster.nodes().len() > 1 && rng.random() {
            setup.create_internal_topics_without_last_node()?;
        }
        for topic in 0..TOPICS {
            setup.create_topic(topic)?;
            if options.includes("switch_relay") {
                setup.choose_relay(topic)?;
            }
            if options.includes("switch_format") {
                setup.choose_format(topic)?;
            }
        }
        for _ in TOPICS..FIRST_LOGS {
            setup.add_partition()?;
        }
        let erases = options.includes("erase_value");
        if erases {
            setup.create_erased_topic()?;
            if options.includes("switch_format") {
                setup.choose_format(ERASED)?;
            }
        }
        setup.create_flooded_topic()?;
        setup.create_framed_topic()?;
        if self.source.is_some() {
            setup.create_link()?;
        }
        if self.has_share_group {
            setup.client.configure_share_group()?;
        }
        if self.has_restore_points {
            setup
                .client
                .configure_brokers("strandline.remote.restore.point.interval.ms", "400")?;
        }
        self.began.get_or_init(Instant::now);
        let weights = operations::choose_weights(options, rng);
        let mut workers = Vec::new();
        for (role, count) in Role::WORKERS {
            for number in 0..*count {
                let name = format!("{role:?}{number}").to_lowercase();
                workers.push((Worker::new(self, name, rng.random()), *role));
            }
        }
        self.in_parallel(workers, |(mut worker, role)| worker.work(role, &weights));
        if self.has_failed() {
            return Ok(());
        }
        setup.retire_clones(0)?;
        setup.delete_flooded_topic()?;
        audit(self, rng)?;
        setup.audit_schemas()?;
        if erases && !self.has_failed() {
            setup.audit_erasure()?;
        }
        if self.source.is_some() && !self.has_failed() {
            setup.audit_mirror()?;
            if options.without_restore || rng.random() {
                setup.promote_mirror()?;
            }
        }
        if !self.has_failed() {
            setup.corrupt_sealed_byte()?;
        }
        if self.has_failed() || options.without_restore {
            return Ok(());
        }
        Worker::new(self, "restore".into(), rng.random()).lose_and_restore_cluster()
    }
}
