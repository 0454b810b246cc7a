//! The metadata quorum: `openraft` behind an API of our own. No openraft type leaves this crate.
//!
//! [`Quorum::submit`] brings a command to the leader, which decides about it against the applied image and makes the
//! records durable on a majority; [`Quorum::image`] is the applied image of this process, and brokers act on nothing
//! else.
//!
//! At first, the voters are the processes named by `controller.quorum.voters`. Later, they are those that an operator
//! has added and not removed; all other processes follow as learners. `connection` carries the messages between members,
//! `peers` and `presence` know which of them are connected, `node` answers, `initialization` begins the quorum, `voters` changes it.
//! `connector` opens connections, `guard` and `admission` authenticate and authorize peers, and `identity` checks their ids.
//! `runtime`, `election_gate` and `timers` adapt openraft to slow disks and networks.
//! `recovery` opens the files at a start, and `read_index` confirms that the image is current.
//! `migration` converts the files of release 9169f6b, and `bootstrap` writes those of a restored cluster.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod admission;
mod bootstrap;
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
mod storage_file;
#[cfg(test)]
mod tests;
mod timers;
mod types;
mod voters;

pub use bootstrap::bootstrap;
pub use connection::PREFACE;
pub use guard::CurrentImage;
#[doc(hidden)]
pub use guard::{AuthenticatedPeer, ConnectionGuard, PeerAccess, SecuredConnection};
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
