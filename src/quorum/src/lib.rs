//! The metadata quorum: `openraft` behind an API of our own. No openraft type leaves this crate.
//!
//! [`Quorum::submit`] brings a command to the leader, which decides about it against the applied image and makes the
//! records durable on a majority; [`Quorum::image`] is the applied image of this process, and brokers act on nothing
//! else.
//!
//! At first, the voters are the processes named by `controller.quorum.voters`. Later, they are those that an operator
//! has added and not removed; all other processes follow as learners. `link` carries the messages between members,
//! `peers` and `presence` know which of them are connected, `node` answers, `forming` begins the quorum, `voters` changes it.
//! `dialling` opens connections, `guard` and `admission` authenticate and authorize peers, and `identity` checks their ids.
//! `runtime`, `election_gate` and `timers` adapt openraft to slow disks and networks.
//! `recovery` opens the files at a start, and `read_index` confirms that the image is current.
//! `migration` converts the files of release 9169f6b, and `bootstrap` writes those of a restored cluster.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod admission;
mod alive;
mod bootstrap;
#[cfg(test)]
mod damage_tests;
mod dialling;
mod election_gate;
mod forming;
mod forms;
mod guard;
mod identity;
mod limits;
mod link;
mod log_store;
mod migration;
mod network;
mod node;
mod peers;
mod presence;
mod quorum;
mod read_index;
mod recovery;
mod rejections;
mod released;
mod rpc;
mod runtime;
mod state_machine;
mod storage_file;
mod strangers;
#[cfg(test)]
mod tests;
mod timers;
mod types;
mod voters;

#[doc(hidden)]
pub use alive::SlowDisk;
pub use bootstrap::bootstrap;
pub use guard::{CurrentImage, LinkAccess, LinkGuard, LinkPeer, SecuredLink};
pub use link::PREFACE;
pub use migration::Migration;
pub use presence::{Presence, Presences};
pub use quorum::{
    Change, ControllerListener, Quorum, QuorumError, QuorumOptions, SIGN_OF_LIFE, SubmitError,
    VoterConnection, is_new,
};
pub use rpc::{MemberProgress, QuorumDescription, VoterChange, VoterRefusal};
