//! The owner's part in the reuse of segment files ([`crate::recycling`]): it says how long the bytes
//! of deleted segments may stay, and removes them in time.

use std::time::{Duration, Instant};

use super::PartitionLog;
use crate::error::LogError;

impl PartitionLog {
    /// Sets how long the bytes of a deleted segment may stay on the disk; with `None`, no file is
    /// recycled. Touches no file. Returns whether [`PartitionLog::remove_expired_bytes`] is due.
    #[doc(hidden)]
    pub fn review_recycling(&mut self, max_age: Option<Duration>, now: Instant) -> bool {
        // A log that seldom flushes gains nothing.
        let max_age = max_age.filter(|_| self.config.flushes_every_append());
        self.spares.review(max_age, self.log_end_offset, now);
        self.spares.has_expired_spare(now) || self.spares.has_expired_active(self.active(), now)
    }

    /// Keeps and reuses no file before the next review. Touches no file.
    #[doc(hidden)]
    pub fn forbid_recycling(&mut self) {
        self.spares.forbid();
    }

    #[doc(hidden)]
    pub fn remove_expired_bytes(&mut self, now: Instant) -> Result<(), LogError> {
        if self.spares.has_expired_active(self.active(), now) {
            self.trim_active()?;
        }
        self.spares.remove_expired(now)
    }

    /// The bytes of deleted segments that are still on the disk.
    #[doc(hidden)]
    pub fn old_bytes(&self) -> u64 {
        self.spares.bytes() + self.active().old_bytes()
    }

    /// Whether the log has spares or a recycled segment.
    #[doc(hidden)]
    pub fn is_recycling(&self) -> bool {
        self.spares.bytes() > 0 || self.active().recycled.is_recycled()
    }

    /// Leaves only Kafka's files in a log that is being closed.
    #[doc(hidden)]
    pub fn end_recycling(&mut self) -> Result<(), LogError> {
        self.spares.end();
        self.stop_recycling()
    }

    /// Leaves only Kafka's files, and recycles none before the next review.
    pub(super) fn stop_recycling(&mut self) -> Result<(), LogError> {
        let now = Instant::now();
        self.review_recycling(None, now);
        self.remove_expired_bytes(now)
    }

    pub(super) fn stop_recycling_for_truncation(&mut self) -> Result<(), LogError> {
        self.spares.note_truncation(self.log_end_offset);
        self.stop_recycling()
    }

    pub(super) fn trim_active(&self) -> Result<(), LogError> {
        let active = self.active();
        active.trim().map_err(LogError::io(&active.log_path))
    }
}
