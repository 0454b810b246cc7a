//! The identity, directory and settings of a member of the quorum.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use strandline_security::LinkSecurity;
use strandline_types::BrokerId;
use uuid::Uuid;

/// The longest time between two heartbeats. A process counts as silent after a few are missing.
pub const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// The address and socket on which a controller accepts connections of other members.
#[derive(Debug)]
pub struct ControllerListener {
    pub listener: std::net::TcpListener,
    /// `host:port` for the others.
    pub address: String,
}

/// The identity, directory and settings of this process as a member of the quorum.
pub struct QuorumOptions {
    pub directory: PathBuf,
    pub node_id: BrokerId,
    /// The incarnation of this process.
    pub incarnation: Uuid,
    /// `directory.id` of the directory that holds the metadata.
    pub directory_id: Uuid,
    /// Whether this node initializes the quorum, together with `voters`, if it has no history yet.
    pub founds: bool,
    /// This node was a member of a cluster, whatever its metadata directory holds. The node joins a
    /// quorum and initializes none.
    pub remembers: bool,
    /// A quorum of one needs none.
    pub listener: Option<ControllerListener>,
    /// `controller.quorum.voters`: address by `node.id`. Empty: this process alone.
    pub voters: BTreeMap<i32, String>,
    /// Further addresses of controllers (`controller.quorum.bootstrap.servers`).
    pub contacts: Vec<String>,
    /// The TLS settings of the connections between members.
    pub security: Arc<LinkSecurity>,
    /// `broker.heartbeat.interval.ms`; heartbeats are sent at least every
    /// [`MAX_HEARTBEAT_INTERVAL`].
    pub heartbeat_interval: Duration,
}
