//! Transactions (KIP-98, KIP-447, KIP-890): requests in Kafka's words to commands of the coordinators, and their replies back.
//!
//! [`strandline_coordinator_runtime::transactions`] has the coordinators at run time. `verification.rs` is the part of Produce.

mod end;
mod init;
mod listing;
mod markers;
mod offsets;
mod partitions;
mod producers;
mod verification;

use strandline_coordinator::transaction::Reply;
use strandline_wire::ErrorCode;

pub use end::end_txn;
pub use init::init_producer_id;
pub use listing::{describe_transactions, list_transactions};
pub use markers::{marker_results, write_txn_markers};
pub use offsets::{commit_result, txn_offset_commit};
pub use partitions::{add_offsets_to_txn, add_partitions_to_txn, refuse_partitions, topic_result};
pub use producers::describe_producers;
pub(super) use verification::{VerifiedTransactions, verify_transactions};

use super::Call;
use strandline_coordinator_runtime::transactions::local_coordinator_partition;

/// The partition of the coordinator of a transactional id, which must be here.
fn coordinator(call: &Call, id: &str) -> Result<i32, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    local_coordinator_partition(&call.services.node, id)
}

fn failure(reply: Result<Reply, ErrorCode>) -> ErrorCode {
    reply.err().unwrap_or(ErrorCode::UnknownServerError)
}

/// The code for clients that know `PRODUCER_FENCED` only since version `since` (KIP-588).
fn fenced(call: &Call, code: ErrorCode, since: i16) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if call.version < since => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}
