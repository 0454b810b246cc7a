//! The budget of one response: the bytes that the request and the broker's memory allow.

use strandline_node::limits::memory::{AnswerMemory, Budget, Held};
use strandline_node::runtime::stop::patience;
use strandline_wire::fetch::FetchRequest;
use tokio::time::Instant;

use super::reader::Reader;
use crate::Call;

/// The bytes that one response may still take.
pub(super) struct ResponseBudget<'a> {
    call: &'a Call,
    memory_pool: &'a Budget,
    /// Bytes that the request and `fetch.max.bytes` allow.
    limit: usize,
    /// Bytes of records in the response so far.
    used: usize,
    /// Some records did not fit. Later partitions are not read, even if their records are small
    /// enough.
    is_full: bool,
    /// Until when the first records wait for memory.
    deadline: Instant,
    /// A lack of memory has made the response smaller than the request allows.
    is_truncated: bool,
}

impl<'a> ResponseBudget<'a> {
    pub(super) fn new(
        call: &'a Call,
        request: &FetchRequest,
        reader: &Reader,
        deadline: Instant,
    ) -> Self {
        let memory = &call.services.memory.answers;
        let memory_pool = match reader {
            Reader::Consumer { .. } => &memory.records,
            Reader::Follower { .. } => &memory.replicas,
        };
        Self {
            call,
            memory_pool,
            limit: response_limit(call, request),
            used: 0,
            is_full: false,
            deadline,
            is_truncated: false,
        }
    }

    /// Bytes that the next records of the response may have.
    pub(super) fn left(&self) -> usize {
        if self.is_full {
            return 0;
        }
        self.limit
            .min(AnswerMemory::share(self.memory_pool))
            .saturating_sub(self.used)
    }

    /// Whether the response has no records yet. Its first batch may exceed every limit, because a
    /// large batch would otherwise block its reader for ever.
    pub(super) fn is_empty(&self) -> bool {
        self.used == 0
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Takes the memory for records. The first ones wait for it; later ones are left to the next fetch.
    pub(super) async fn take(&mut self, bytes: usize) -> Option<Held> {
        let holder = self.call.peer.holder();
        let held = if self.is_empty() {
            let patience = patience(&self.call.services.node.stopping, self.deadline);
            tokio::select! {
                biased;
                held = self.memory_pool.take_for(holder, bytes) => Some(held),
                () = patience => None,
            }
        } else {
            self.memory_pool.try_take_for(holder, bytes)
        };
        self.is_truncated |= held.is_none();
        held
    }

    /// Gives the rest of the budget to no other partition.
    pub(super) fn fill(&mut self) {
        self.is_full = true;
    }

    /// Counts records that are in the response.
    pub(super) fn add(&mut self, bytes: usize) {
        self.used += bytes;
    }
}

/// The most bytes of records that a response may have, except for its first batch.
pub(super) fn response_limit(call: &Call, request: &FetchRequest) -> usize {
    let asked = usize::try_from(request.max_bytes).unwrap_or(0);
    asked.min(call.services.node.hot().fetch_max_bytes)
}
