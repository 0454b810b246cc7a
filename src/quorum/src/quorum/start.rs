//! Opens the log, the snapshot and the listeners, and starts the tasks of a member.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use openraft::{Config, SnapshotPolicy};
use strandline_metadata::ClusterImage;
use strandline_types::sync::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Mutex as AsyncMutex, Notify, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::QuorumError;
use super::options::{MAX_HEARTBEAT_INTERVAL, QuorumOptions};
use crate::connection::ClosedConnectionLog;
use crate::guard::ConnectionGuard;
use crate::limits::MAX_MESSAGE_BYTES;
use crate::log_store::VOTE;
use crate::network::NetworkFactory;
use crate::node::Node;
use crate::peers::Peers;
use crate::read_index::ReadIndexes;
use crate::recovery::{Recovered, recover};
use crate::rejections::Rejections;
use crate::runtime::spawn;
use crate::state_machine::SNAPSHOT;
use crate::storage_file::read;
use crate::timers::SharedGate;
use crate::types::{Member, Raft};

/// Entries between snapshots.
const SNAPSHOT_EVERY: u64 = 5000;
/// A follower starts an election when the longest election timeout and another, random one have
/// passed since the last heartbeat. With these values, that takes 350 to 500 ms. `election_gate.rs`
/// extends the time on slow disks and networks.
const HEARTBEAT_MS: u64 = 50;
pub(crate) const ELECTION_MS: std::ops::Range<u64> = 100..250;
/// The timeout of a chunk of a snapshot. The response to the last chunk follows up to six flushes.
const SNAPSHOT_CHUNK_MS: u64 = 15_000;

/// Starts the node on the quorum's threads. In an `async fn`, this spawn would generate all of
/// openraft in the crate that awaits it.
#[inline(never)]
#[expect(clippy::disallowed_methods, reason = "`open` awaits it")]
pub(super) fn spawn_start(
    handle: &Handle,
    options: QuorumOptions,
    guard: Arc<dyn ConnectionGuard>,
    further_listeners: Vec<std::net::TcpListener>,
    cluster_id: Option<String>,
) -> JoinHandle<Result<Arc<Node>, QuorumError>> {
    handle.spawn(start(options, guard, further_listeners, cluster_id))
}

async fn start(
    options: QuorumOptions,
    guard: Arc<dyn ConnectionGuard>,
    further_listeners: Vec<std::net::TcpListener>,
    initial_cluster_id: Option<String>,
) -> Result<Arc<Node>, QuorumError> {
    let io = |source| QuorumError::Io {
        path: options.directory.clone(),
        source,
    };
    let raft_error = |e: &dyn std::fmt::Display| QuorumError::Raft(e.to_string());
    let config = Config {
        cluster_name: "strandline".into(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MS.start,
        election_timeout_max: ELECTION_MS.end,
        install_snapshot_timeout: SNAPSHOT_CHUNK_MS,
        enable_elect: false,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        snapshot_max_chunk_size: MAX_MESSAGE_BYTES,
        max_in_snapshot_log_to_keep: 500,
        ..Config::default()
    };
    let config = Arc::new(config.validate().map_err(|e| raft_error(&e))?);
    let (published, image) = watch::channel(Arc::new(ClusterImage::default()));
    let Recovered { id, log, machine } = recover(&options.directory, published).map_err(io)?;
    let recovered_end = log.last_id();
    let peers = Arc::new(Peers::default());
    let gate = SharedGate::default();
    let network = NetworkFactory {
        peers: peers.clone(),
        gate: gate.clone(),
    };
    let raft = Raft::new(id, config, network, log.clone(), machine)
        .await
        .map_err(|e| raft_error(&e))?;
    let (listener, address) = match options.listener {
        Some(controller) => (Some(controller.listener), controller.address),
        None => (None, String::new()),
    };
    let member = Member::of_this_release(options.node_id, options.directory_id, address);
    let own = options.node_id.0;
    let others = options.voters.iter().filter(|(id, _)| **id != own);
    let voters = others.map(|(id, address)| (address.clone(), Some(*id)));
    let bootstrap = options.contacts.into_iter().map(|address| (address, None));
    let contacts: BTreeMap<String, Option<i32>> = bootstrap.chain(voters).collect();
    let node = Arc::new(Node {
        raft,
        log,
        directory: options.directory.clone(),
        gate,
        check_quorum: Mutex::default(),
        read_indexes: ReadIndexes::default(),
        found_cluster: CancellationToken::new(),
        older_cluster: OnceLock::new(),
        id,
        member,
        incarnation: options.incarnation,
        voters: options.voters,
        contacts,
        initial_cluster_id,
        peers,
        image,
        context: ArcSwap::default(),
        announce: Notify::new(),
        decision_lock: AsyncMutex::new(()),
        membership_lock: AsyncMutex::new(()),
        voter_change_lock: AsyncMutex::new(()),
        started_at: Instant::now(),
        last_contact: Mutex::new(None),
        heartbeat_interval: options.heartbeat_interval.min(MAX_HEARTBEAT_INTERVAL),
        suspects: Mutex::default(),
        slow_disk: tokio::sync::watch::Sender::default(),
        last_working_leader: tokio::sync::watch::Sender::default(),
        rejections: Rejections::new(),
        counters: Arc::default(),
        closed_connection_log: Arc::new(ClosedConnectionLog::new()),
        was_member: options.remembers,
        guard,
        recovered_end,
        stop: CancellationToken::new(),
        listening: TaskTracker::new(),
    });
    let listeners: Vec<_> = listener.into_iter().chain(further_listeners).collect();
    let count = listeners.len();
    for (index, listener) in listeners.into_iter().enumerate() {
        listener
            .set_nonblocking(true)
            .and_then(|()| TcpListener::from_std(listener))
            .map(|listener| {
                node.listening
                    .spawn(node.clone().accept(listener, index, count))
            })
            .map_err(io)?;
    }
    let others = node.contacts.iter();
    for (address, id) in others.filter(|(address, _)| **address != node.member.address) {
        spawn(
            node.clone()
                .keep_connected(address.clone(), *id, node.stop.child_token()),
        );
    }
    if options.founds && !options.remembers {
        spawn(node.clone().initialize_quorum());
    }
    spawn(node.clone().run_timers());
    spawn(node.clone().run_read_indexes());
    spawn(node.clone().join());
    spawn(node.clone().connect_to_controllers());
    spawn(node.clone().finish_changes());
    spawn(node.clone().end_with_raft());
    spawn(node.clone().run_heartbeats());
    Ok(node)
}

/// Whether a directory holds nothing of a quorum's history: no vote, no entry, no snapshot. One
/// that does not exist is new.
pub fn is_new(directory: &Path) -> Result<bool, QuorumError> {
    let io = |source| QuorumError::Io {
        path: directory.to_path_buf(),
        source,
    };
    for name in [VOTE, SNAPSHOT] {
        if !read(&directory.join(name)).map_err(io)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}
