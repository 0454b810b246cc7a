//! Transactions at run time (KIP-98, KIP-890): the coordinators of transactional ids, the
//! verification by partition leaders, and the markers that end transactions.
//!
//! A coordinator is a machine of the runtime that groups use ([`crate::runtime`]); its decisions
//! are `strandline_coordinator::transaction`. Read next: `coordinator.rs` (the machine),
//! `verification.rs` (a leader's requests), `marker_sender.rs` and `marker_writer.rs` (markers,
//! from the coordinator to the partitions), `hanging.rs` (transactions whose markers are lost).

mod check_schedule;
mod coordinator;
mod find_coordinator;
mod hanging;
mod marker_queue;
mod marker_sender;
mod marker_writer;
mod remote_result;
mod status;
mod verification;

pub use coordinator::{Origin, TransactionMachine, TransactionService};
pub use find_coordinator::local_coordinator_partition;
pub use hanging::HangingTransactions;
pub use marker_sender::send_markers;
pub use marker_writer::{Destination, write_markers};
pub use remote_result::remote_end_offset;
pub use status::StatusRequest;
pub use verification::{VerificationRequest, verify_locally, verify_transaction};
