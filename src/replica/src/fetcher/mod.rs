//! Replica fetchers: one task for each leader that this broker follows. The task fetches all
//! partitions of that leader, appends the records, and fetches again from the new ends of the logs.
//!
//! A fetch offset confirms that all records below it are in the log, and on disk where the topic
//! flushes before it acknowledges. So a round ends when its appends are durable. A partition that
//! must truncate, roll or read from the store continues in a task (`tasks.rs`), and the rounds
//! continue without it.
//!
//! The leader keeps a fetch session (KIP-227): after the first request, a request names only
//! positions that have changed. So the cost of a round depends on how many partitions have changed,
//! not on how many there are.
//!
//! Read next: `round.rs` (one fetch and its response), `positions.rs` (the contents of a request),
//! `response.rs`.

mod append;
mod bootstrap;
mod error;
mod error_log;
mod known_producers;
mod leader_epochs;
mod missing_marker;
mod positions;
mod request;
mod response;
mod resync;
mod round;
mod session;
mod suspicion;
mod tasks;
mod truncation;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_types::BrokerId;
use strandline_types::sync::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::cleaner::LogCleaner;
use super::partition::PartitionManager;
use super::{BrokerConnections, RemoteStates};
use crate::partition::Partition;
use crate::relayed::RelayedBodies;
use error_log::FollowErrorLog;
pub use known_producers::KnownProducers;
use known_producers::ProducerComparisons;
use request::FetchLimits;
use resync::Resynchroniser;
use round::Fetcher;
use session::Session;
use strandline_node::Node;
use strandline_node::limits::throttle::Throttle;
use suspicion::Suspicion;
use tasks::PartitionTasks;

type Followed = Arc<Vec<Arc<Partition>>>;

/// The components that every fetcher uses.
pub struct FetcherParts {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    pub connections: Arc<BrokerConnections>,
    pub cleaner: Arc<LogCleaner>,
    /// `None` without tiered storage.
    pub remote: Option<Box<dyn RemoteStates>>,
    /// `follower.replication.throttled.rate`
    pub throttle: Throttle,
    /// For the replicas that a balance or a decommission adds.
    pub balance_throttle: Throttle,
}

/// All fetchers of this broker, by leader.
pub struct ReplicaFetchers {
    parts: Arc<FetcherParts>,
    relayed: Arc<RelayedBodies>,
    running: Mutex<HashMap<BrokerId, Running>>,
}

struct Running {
    followed: watch::Sender<Followed>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl ReplicaFetchers {
    pub fn new(parts: FetcherParts) -> Self {
        Self::with_relay(parts, Arc::default())
    }

    /// `relayed` resolves the references in fetch responses.
    pub fn with_relay(parts: FetcherParts, relayed: Arc<RelayedBodies>) -> Self {
        Self {
            parts: Arc::new(parts),
            relayed,
            running: Mutex::default(),
        }
    }

    pub fn set_throttled_rate(&self, bytes_per_second: i64) {
        self.parts.throttle.set_rate(bytes_per_second);
    }

    pub fn set_balance_rate(&self, bytes_per_second: i64) {
        self.parts.balance_throttle.set_rate(bytes_per_second);
    }

    /// Starts and stops fetchers so that each partition is fetched from its present leader.
    pub fn follow(&self, image: &ClusterImage) {
        let parts = &self.parts;
        let own = BrokerId(parts.node.id());
        let mut wanted: BTreeMap<BrokerId, Vec<Arc<Partition>>> = BTreeMap::new();
        for partition in parts.partitions.all() {
            if let Some(leader) = partition.role().leader
                && leader != own
                && partition.fetches()
                && image.brokers.get(&leader).is_some_and(|b| !b.fenced)
            {
                wanted.entry(leader).or_default().push(partition);
            }
        }
        let mut running = self.running.lock();
        running.retain(|leader, fetcher| {
            let stays = wanted.contains_key(leader);
            if !stays {
                fetcher.stop.cancel();
            }
            stays
        });
        for (leader, partitions) in wanted {
            let fetcher = running.entry(leader).or_insert_with(|| {
                let (followed, receiver) = watch::channel(Followed::default());
                let stop = CancellationToken::new();
                let fetcher = Fetcher {
                    parts: parts.clone(),
                    relayed: self.relayed.clone(),
                    leader,
                    limits: FetchLimits::of(&parts.node.config()),
                    receiver,
                    followed: HashMap::new(),
                    backoff: HashMap::new(),
                    resynchronised: HashMap::new(),
                    session: Session::default(),
                    tasks: PartitionTasks::default(),
                    resynchroniser: Arc::new(Resynchroniser::new(parts.clone(), leader)),
                    error_log: FollowErrorLog::default(),
                    comparisons: ProducerComparisons::default(),
                    suspicion: Suspicion::new(parts.node.quorum.clone(), leader),
                };
                let span = tracing::info_span!("fetcher", %leader);
                #[expect(clippy::disallowed_methods, reason = "`shutdown` joins it")]
                let task = tokio::spawn(fetcher.run(stop.clone()).instrument(span));
                Running {
                    followed,
                    stop,
                    task,
                }
            });
            // The order is the table's, and changes rarely. The fetcher finds out what differs.
            fetcher.followed.send_if_modified(|known| {
                let same = known.len() == partitions.len()
                    && known
                        .iter()
                        .zip(&partitions)
                        .all(|(a, b)| Arc::ptr_eq(a, b));
                if !same {
                    *known = Arc::new(partitions);
                }
                !same
            });
        }
    }

    pub async fn shutdown(&self) {
        let stopped: Vec<Running> = {
            let mut running = self.running.lock();
            running.drain().map(|(_, fetcher)| fetcher).collect()
        };
        for fetcher in &stopped {
            fetcher.stop.cancel();
        }
        for fetcher in stopped {
            let _ = fetcher.task.await;
        }
    }
}
