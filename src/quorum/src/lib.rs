//! The metadata quorum: `openraft` behind Strandline's own API. No openraft type leaves this crate.
//!
//! [`Quorum::submit`] sends a command to the leader. The leader decides it against the applied
//! image, and makes the records durable on a majority. [`Quorum::image`] is the applied image of
//! this process, and brokers act on nothing else.
//!
//! At first, the voters are the processes that `controller.quorum.voters` names. Later, they are
//! those that an operator has added and not removed. All other processes follow as observers, which
//! openraft calls learners.
//!
//! | module | job |
//! |---|---|
//! | `node` | sends heartbeats, handles requests, and decides commands |
//! | `initialization`, `voters` | initializes a quorum; changes its members |
//! | `connection`, `rpc`, `raft_data` | frames; requests and responses; the encodings of Raft's values |
//! | `connector`, `admission` | opens connections; accepts them |
//! | `guard`, `identity` | authenticates and authorizes peers; checks their ids |
//! | `peers`, `presence` | the open connections; the last heartbeats |
//! | `runtime`, `election_gate`, `timers` | adapt openraft to slow disks and networks |
//! | `check_quorum` | decides whether reports still name the leader |
//! | `log_store`, `state_machine`, `recovery` | the log; the image and its snapshot; opens both at a start |
//! | `statistics` | the counters and the state that the metrics show |
//! | `read_index` | confirms that the image is current |
//! | `migration`, `bootstrap` | converts the files of release 9169f6b; writes those of a restored cluster |

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod admission;
mod bootstrap;
mod check_quorum;
mod connection;
mod connector;
#[cfg(test)]
mod corruption_tests;
mod election_gate;
mod guard;
mod heartbeat;
mod identity;
mod initialization;
mod limits;
mod log_store;
mod migration;
mod network;
mod node;
mod peers;
mod pending_connections;
mod presence;
mod quorum;
mod raft_data;
mod read_index;
mod recovery;
mod rejections;
mod released;
mod rpc;
mod runtime;
mod state_machine;
mod statistics;
mod storage_file;
#[cfg(test)]
mod tests;
mod timers;
mod types;
mod voters;

pub use bootstrap::bootstrap;
pub use connection::PREFACE;
pub use guard::{AuthenticatedPeer, CurrentImage, PeerAccess};
#[doc(hidden)]
pub use guard::{ConnectionGuard, SecuredConnection};
#[doc(hidden)]
pub use heartbeat::SlowDisk;
pub use migration::Migration;
pub use presence::{Presence, Presences};
#[doc(hidden)]
pub use quorum::MAX_HEARTBEAT_INTERVAL;
pub use quorum::{
    Change, ControllerListener, Quorum, QuorumError, QuorumOptions, SubmitError, VoterConnection,
    is_new,
};
pub use released::{LinkAccess, LinkGuard, LinkPeer, SIGN_OF_LIFE, SecuredLink, VoterRefusal};
#[doc(hidden)]
pub use rpc::VoterChangeError;
pub use rpc::{MemberProgress, QuorumDescription, VoterChange};
#[doc(hidden)]
pub use statistics::{QuorumCounters, RaftState};
