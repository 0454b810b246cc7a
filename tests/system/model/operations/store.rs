//! A slow and failing object store. Every operation ends with the store healed.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;

use super::Worker;
use crate::random::{pause, pick};
use crate::s3::Fault;

const METHODS: &[&str] = &["*", "*", "PUT", "GET", "DELETE"];

#[expect(clippy::unnecessary_wraps, reason = "all operations have one type")]
impl Worker<'_> {
    pub(super) fn slow_store(&mut self) -> Result<()> {
        let delay = Duration::from_millis(pick(&mut self.rng, &[20, 80, 300, 1_000]));
        self.disturb_store(u32::MAX, Fault::SlowFirstByte(delay), 3_000);
        Ok(())
    }

    pub(super) fn hang_store(&mut self) -> Result<()> {
        let (_hang, end) = tokio::sync::watch::channel(());
        self.disturb_store(u32::MAX, Fault::HangUntilClosed(end), 5_000);
        Ok(())
    }

    /// Fails a few requests, before or after they have taken effect.
    pub(super) fn fail_requests(&mut self) -> Result<()> {
        let faults = [
            Fault::SlowDown,
            Fault::Error(500, "InternalError"),
            Fault::DropBefore,
            Fault::DropAfter,
            Fault::DropAfter,
            Fault::TruncateBody,
        ];
        let fault = faults[self.rng.random_range(0..faults.len())].clone();
        let times = self.rng.random_range(1..30);
        self.disturb_store(times, fault, 1_500);
        Ok(())
    }

    pub(super) fn store_outage(&mut self) -> Result<()> {
        self.disturb_store(u32::MAX, Fault::SlowDown, 3_000);
        Ok(())
    }
}

impl Worker<'_> {
    fn disturb_store(&mut self, times: u32, fault: Fault, max_ms: u64) {
        let method = pick(&mut self.rng, METHODS);
        self.event(format!("store: {fault:?} for {method}"));
        let store = &self.run.cluster.store;
        store.disturb_requests(Some((method, times, fault)));
        pause(&mut self.rng, max_ms);
        store.disturb_requests(None);
        self.event("store: healed");
    }
}

impl Worker<'_> {
    /// The old key may be revoked before the brokers have read the new one.
    pub(super) fn rotate_store_key(&mut self) -> Result<()> {
        let (store, id) = (
            &self.run.cluster.store,
            format!("key{}", self.rng.random::<u32>()),
        );
        if !store.may_rotate_key() {
            return Ok(());
        }
        store.issue_key(&id)?;
        pause(&mut self.rng, 3_000);
        store.revoke_others(&id);
        self.event(format!("store: only {id} is valid"));
        Ok(())
    }
}
