//! The bytes of requests that have been read: `queued.max.request.bytes`.
//!
//! A connection has an allowance of its own for small requests, so heartbeats and commits never wait for memory.
//! Larger requests count against the process, in three lanes:
//!
//! | lane | part | requests |
//! |---|---|---|
//! | ordinary | 7/32 | up to 1 MiB from prompt connections, and those of brisk ones while the large lane is full |
//! | express | 1/32 | up to 1 MiB, from connections that have sent one promptly, when new connections fill the first lane |
//! | large | 3/4 | larger ones, and those of slow connections |
//!
//! A request's bytes are held until its last slice is dropped; for a batch, that is when the batch is in the log.
//!
//! An array element costs more in memory than on the wire: elements have a budget of their own, and are held until the
//! request is answered.

use std::sync::Arc;
use std::time::Duration;

use super::budget::{Budget, Held};
use super::frame::{FrameMemory, Lane};
use super::holder::Holder;

/// The default of `queued.max.request.bytes`. Kafka has no limit there.
const DEFAULT_BYTES: usize = 160 << 20;
/// Requests above this size use the lane of large ones.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// The room for small requests that each connection has. Also the size of a connection's read buffer.
pub const READ_BYTES: usize = 16 << 10;
/// Elements of a request that are not counted.
const FREE_ELEMENTS: usize = 256;
/// Bytes that an element costs while its request is served.
const ELEMENT_BYTES: usize = 256;
/// Bytes of the elements of all requests. The largest request, of 64 MiB, leaves some for others.
const ELEMENTS_BYTES: usize = 80 << 20;

/// The pause of a large frame whose application has its share of the ordinary lane.
const PASSING_RETRY: Duration = Duration::from_millis(100);

/// The memory of one connection for its small requests.
pub struct Allowance(pub(crate) Budget);

impl Default for Allowance {
    fn default() -> Self {
        Self(Budget::new(READ_BYTES))
    }
}

impl Allowance {
    /// The memory of a frame, if the frame fits now.
    #[doc(hidden)]
    pub fn try_take(&self, length: usize) -> Option<FrameMemory> {
        let held = self.0.try_take(length)?;
        Some(FrameMemory::new(held, length))
    }
}

/// The memory of all connections for requests.
pub struct RequestMemory {
    pub(super) ordinary: Budget,
    pub(super) express: Budget,
    pub(super) large: Budget,
    /// Limits the bytes in the large lane that belong to frames with only a part of their memory.
    pub(super) partial: Budget,
    /// Limits the large frames in the ordinary lane, so that small ones can always pass.
    passing: Budget,
    /// For the array elements of decoded requests.
    pub elements: Budget,
}

impl RequestMemory {
    /// A `limit` of 0 or less is the default.
    pub fn new(limit: i64) -> Self {
        let bytes = usize::try_from(limit).unwrap_or(0);
        let bytes = if bytes == 0 { DEFAULT_BYTES } else { bytes };
        Self {
            ordinary: Budget::new(bytes / 4 - bytes / 32),
            express: Budget::new(bytes / 32),
            large: Budget::new(bytes - bytes / 4),
            partial: Budget::new(bytes / 3),
            passing: Budget::new(bytes / 32 * 3),
            elements: Budget::new(ELEMENTS_BYTES),
        }
    }

    pub(crate) fn lane(&self, bytes: usize) -> &Budget {
        if bytes > LARGE_BYTES {
            &self.large
        } else {
            &self.ordinary
        }
    }

    /// Waits for the memory of a whole frame. A cancelled call has taken nothing.
    #[doc(hidden)]
    pub async fn take_frame(
        &self,
        holder: &Arc<Holder>,
        allowance: &Allowance,
        length: usize,
    ) -> FrameMemory {
        if length <= READ_BYTES {
            return tokio::select! {
                biased;
                held = allowance.0.take(length) => FrameMemory::new(held, length),
                frame = self.take_from_lane(holder, length) => frame,
            };
        }
        self.take_from_lane(holder, length).await
    }

    async fn take_from_lane(&self, holder: &Arc<Holder>, length: usize) -> FrameMemory {
        if length > LARGE_BYTES || holder.is_slow() {
            return self.take_for_slow(holder, length).await;
        }
        let is_express = holder.has_sent_promptly() && length <= self.express.capacity_bytes();
        let held: Held = tokio::select! {
            biased;
            held = self.ordinary.take_for(holder, length) => held,
            held = self.express.take_for(holder, length), if is_express => held,
        };
        FrameMemory::new(held, length)
    }

    pub(super) async fn take_for_slow(&self, holder: &Arc<Holder>, length: usize) -> FrameMemory {
        tokio::select! {
            biased;
            held = self.large.take_for(holder, length) => FrameMemory::in_lane(held, length, Lane::Large),
            Some(frame) = self.pass(holder, length) => frame,
        }
    }

    /// A brisk connection need not wait for the frames that crawl through the large lane. A large
    /// frame passes only if its application has little of that lane, or the crowd would fill both lanes.
    pub(super) async fn pass(&self, holder: &Arc<Holder>, length: usize) -> Option<FrameMemory> {
        if !holder.may_pass_slow_senders() {
            return None;
        }
        if length > LARGE_BYTES {
            return self.pass_large(holder, length).await;
        }
        let held = self.ordinary.take_for(holder, length).await;
        Some(FrameMemory::passing(held, length, None))
    }

    /// Checks the application's share before and after each wait. A frame that waits in vain delays
    /// those behind it, and its siblings can gain memory meanwhile.
    async fn pass_large(&self, holder: &Arc<Holder>, length: usize) -> Option<FrameMemory> {
        let limit = self.passing.capacity_bytes();
        let siblings = |lane: &Budget| lane.inspect(|ledger| ledger.sibling_bytes(holder));
        let may_pass = || length.max(siblings(&self.large)) <= limit;
        // A frame that has stopped has no turn, but still counts for its application.
        let check_share =
            || (length + siblings(&self.ordinary) <= limit && may_pass()).then_some(());
        while may_pass() {
            let attempt = async {
                check_share()?;
                let turn = self.passing.take(length).await;
                check_share()?;
                let held = self.ordinary.take_for(holder, length).await;
                check_share()?;
                Some(FrameMemory::passing(held, length, Some(turn)))
            };
            if let Some(frame) = attempt.await {
                return Some(frame);
            }
            tokio::time::sleep(PASSING_RETRY).await;
        }
        None
    }

    pub(super) fn lanes(&self) -> [&Budget; 3] {
        [&self.ordinary, &self.express, &self.large]
    }

    /// Bytes that count for a decoded request with so many array elements.
    pub fn element_bytes(elements: usize) -> usize {
        elements.saturating_sub(FREE_ELEMENTS) * ELEMENT_BYTES
    }

    /// Bytes that the elements of requests cost now, and the limit.
    pub fn elements_usage(&self) -> (usize, usize) {
        (self.elements.used_bytes(), self.elements.capacity_bytes())
    }

    pub fn is_contended(&self) -> bool {
        self.elements.is_contended() || self.lanes().iter().any(|lane| lane.is_contended())
    }

    /// Bytes of requests that are held now, and the limit.
    pub fn usage(&self) -> (usize, usize) {
        let lanes = self.lanes();
        (
            lanes.iter().map(|lane| lane.used_bytes()).sum(),
            lanes.iter().map(|lane| lane.capacity_bytes()).sum(),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::limits::memory::Slowness;

    async fn is_free(
        memory: &RequestMemory,
        allowance: &Allowance,
        bytes: usize,
    ) -> Option<FrameMemory> {
        let holder = Arc::<Holder>::default();
        holder.remove(Slowness::Sending);
        let taking = memory.take_frame(&holder, allowance, bytes);
        tokio::time::timeout(Duration::from_secs(1), taking)
            .await
            .ok()
    }

    #[tokio::test(start_paused = true)]
    async fn small_and_ordinary_requests_pass_large_ones() {
        let memory = RequestMemory::new(-1);
        let one = Allowance::default();
        let hundred = is_free(&memory, &one, 100 << 20).await;
        assert!(hundred.is_some(), "one request of 100 MB fits the default");
        assert!(is_free(&memory, &one, 100 << 20).await.is_none());
        assert!(is_free(&memory, &one, 1 << 20).await.is_some());
        // Ordinary requests have a limit, too.
        let mut held = Vec::new();
        while let Some(one_more) = is_free(&memory, &one, 1 << 20).await {
            held.push(one_more);
        }
        assert_eq!(held.len(), 40);
        let (used, limit) = memory.usage();
        assert_eq!((used, limit), (140 << 20, 160 << 20));
        // A heartbeat needs none of them, until its connection has its allowance.
        let small = is_free(&memory, &one, 10 << 10).await;
        assert!(small.is_some());
        assert!(is_free(&memory, &one, 10 << 10).await.is_none());
        assert!(
            is_free(&memory, &Allowance::default(), 10 << 10)
                .await
                .is_some()
        );
        drop(small);
        assert!(is_free(&memory, &one, 10 << 10).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_above_the_limit_passes_alone() {
        let memory = RequestMemory::new(4 << 20);
        let one = Allowance::default();
        let first = is_free(&memory, &one, 100 << 20).await;
        assert!(first.is_some());
        assert!(is_free(&memory, &one, 2 << 20).await.is_none());
        drop(first);
        assert!(is_free(&memory, &one, 2 << 20).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn requests_of_many_elements_wait_for_each_other_and_small_ones_do_not() {
        let memory = RequestMemory::new(-1);
        let limit = Duration::from_secs(1);
        let take = async |elements: usize| {
            let taking = memory.elements.take(RequestMemory::element_bytes(elements));
            tokio::time::timeout(limit, taking).await
        };
        let most = strandline_wire::elements::MAX_ELEMENTS;
        let first = take(most).await;
        assert!(first.is_ok(), "the largest request passes");
        assert!(take(most).await.is_err());
        assert!(take(10_000).await.is_ok());
        let (used, bytes) = memory.elements_usage();
        assert!(used <= bytes && bytes == ELEMENTS_BYTES, "{used}");
        drop(first);
        assert_eq!(memory.elements_usage().0, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn new_connections_leave_memory_for_those_that_have_been_prompt() {
        let memory = RequestMemory::new(-1);
        let allowance = Allowance::default();
        let mut held = Vec::new();
        loop {
            let new = Arc::default();
            let taking = memory.take_frame(&new, &allowance, 1 << 20);
            match tokio::time::timeout(Duration::from_secs(1), taking).await {
                Ok(frame) => held.push(frame),
                Err(_) => break,
            }
        }
        assert_eq!(held.len(), 35);
        assert!(is_free(&memory, &allowance, 1 << 20).await.is_some());
    }
}
