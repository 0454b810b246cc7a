//! The memory that clients can make the broker use for requests and answers, in bytes. `docs/RESOURCE-LIMITS.md` lists these
//! budgets with every other bound.
//!
//! A [`Budget`] counts bytes; [`Held`] is a part of it that returns when the value, or the buffer that owns it, is
//! dropped. Invariant: a caller that waits for a budget holds nothing of the same budget, so no wait is for ever.

mod answers;
mod budget;
mod requests;

use std::sync::Arc;

use strandline_coordinator::GroupMemory;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use tokio::sync::Semaphore;

pub use answers::{AnswerMemory, FREE_ANSWER_BYTES, MAX_ANSWER_BYTES};
pub use budget::{Budget, Held};
pub use requests::{Allowance, READ_BYTES, RequestMemory};

/// The memory of a broker for the requests and the answers of its clients.
pub struct Memory {
    pub requests: RequestMemory,
    pub answers: AnswerMemory,
    /// For the groups whose coordinators are here.
    pub groups: Arc<GroupMemory>,
    /// One permit for each batch that a codec works on: a zstd decoder may hold a window of 128 MiB.
    pub codecs: Semaphore,
}

/// Batches that codecs work on at the same time.
const CODECS: usize = 4;

impl Memory {
    pub fn of(config: &BrokerConfig) -> Self {
        Self {
            requests: RequestMemory::new(config.number_of(keys::QUEUED_MAX_REQUEST_BYTES)),
            answers: AnswerMemory::new(
                config.number_of(keys::STRANDLINE_QUEUED_MAX_RESPONSE_BYTES),
            ),
            groups: Arc::new(GroupMemory::new(group_bytes(config))),
            codecs: Semaphore::new(codecs()),
        }
    }

    /// Whether a client waits for memory that others hold.
    pub fn is_contended(&self) -> bool {
        self.requests.is_contended() || self.answers.is_contended()
    }
}

fn group_bytes(config: &BrokerConfig) -> usize {
    usize::try_from(config.number_of(keys::STRANDLINE_GROUP_MEMORY_BYTES)).unwrap_or(0)
}

/// Half of the processors, because the other work goes on meanwhile.
fn codecs() -> usize {
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    (processors / 2).clamp(1, CODECS)
}
