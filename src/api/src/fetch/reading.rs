//! One partition of a fetch request, and its response so far.

use std::sync::Arc;

use strandline_replica::partition::Partition;
use strandline_types::LeaderEpoch;
use strandline_wire::ErrorCode;
use strandline_wire::fetch::FetchPartitionResponse;

use super::reader::Reader;
use crate::fetch_session::Visit;

/// A partition, and its response so far.
pub(super) struct Reading {
    pub visit: Visit,
    pub partition: Option<Arc<Partition>>,
    /// The leader epoch, if this broker has read the partition as its leader.
    pub led_in: Option<LeaderEpoch>,
    pub response: FetchPartitionResponse,
    /// The offset is only in remote segments.
    pub remote: bool,
    pub throttle: Throttled,
}

/// The effect of a replication throttle on a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Throttled {
    No,
    /// The bytes that are read count.
    Counts,
    /// Nothing is read until the throttle allows it.
    Waits,
}

impl Reading {
    /// Whether the response is complete without records.
    pub(super) fn is_complete(&self) -> bool {
        self.response.error != ErrorCode::None
            || self.response.diverging_epoch.is_some()
            || self.response.preferred_read_replica >= 0
    }

    /// Whether another look may find records although the partition has announced no news.
    pub(super) fn may_have_more(&self, reader: &Reader) -> bool {
        let Some(partition) = &self.partition else {
            return true;
        };
        self.is_complete()
            || self.remote
            || self.visit.request.fetch_offset < reader.limit(&partition.view())
    }
}
