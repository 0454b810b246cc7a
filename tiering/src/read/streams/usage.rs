//! The read-ahead memory and the GETs, as operators see them.

use super::RemoteStreams;
use crate::read::cache::CONCURRENT_GETS;

/// The memory is reported as full while a reader has waited for so long.
const FULL_AFTER_MS: u64 = 1_000;

#[doc(hidden)]
pub struct ReadAheadUsage {
    pub held_bytes: u64,
    pub limit_bytes: u64,
    /// Readers that get no records until memory is free.
    pub waiting: usize,
    pub is_full: bool,
    /// The tenant with the most memory, and its bytes.
    pub largest_tenant: Option<(String, u64)>,
    /// In flight or waiting.
    pub wanted_gets: usize,
    pub max_gets: usize,
}

impl RemoteStreams {
    #[doc(hidden)]
    pub fn usage(&self) -> ReadAheadUsage {
        let state = self.state.lock();
        let waits_ms: Vec<u64> = state.scheduler.waits_ms(self.now_ms()).collect();
        let largest_tenant = state.scheduler.largest_tenant().and_then(|(id, bytes)| {
            let reader = state.readers.values().find(|reader| reader.tenant == id)?;
            Some((reader.tenant_name.clone(), bytes))
        });
        ReadAheadUsage {
            held_bytes: state.scheduler.held_bytes(),
            limit_bytes: self.reader.cache.ahead_bytes(),
            waiting: waits_ms.len(),
            is_full: waits_ms.iter().any(|ms| *ms >= FULL_AFTER_MS),
            largest_tenant,
            wanted_gets: self.reader.cache.wanted_gets(),
            max_gets: CONCURRENT_GETS,
        }
    }
}
