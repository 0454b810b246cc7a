//! Limits the bytes that are downloaded before a fetch asks for them.
//!
//! A reader earns credit with each delivery, and pays for the records that it leaves unread. So
//! the wasted bytes stay below a fixed part of the delivered ones, wherever readers stop or seek.
//! Credit fades, so a slow reader gets only the records of its next seconds.

/// A reader may read ahead by the delivered bytes divided by this.
const EARNING_DIVISOR: u64 = 2;
/// The time constant with which credit fades.
const FADING_MS: u64 = 5_000;
const MAX_ADVANCE_BYTES: u64 = 16 << 20;
/// The advance recovers by the delivered bytes divided by this.
const RECOVERY_DIVISOR: u64 = 16;

/// The bytes that one reader may hold beyond those that its fetch waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Credit(u64);

impl Credit {
    pub fn bytes(self) -> u64 {
        self.0
    }

    pub fn note_delivered(&mut self, bytes: u64) {
        self.0 = self.0.saturating_add(bytes / EARNING_DIVISOR);
    }

    pub fn note_wasted(&mut self, bytes: u64) {
        self.0 = self.0.saturating_sub(bytes);
    }

    pub fn fade(&mut self, elapsed_ms: u64) {
        self.0 -= self.0 / FADING_MS * elapsed_ms.min(FADING_MS);
    }
}

/// Credit that all readers of the broker divide, so that a replay begins with large GETs. The
/// advance outlives its readers, because a batch job opens a connection for each range.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Advance {
    wasted_bytes: u64,
}

impl Advance {
    pub fn bytes_for_each(self, readers: u64) -> u64 {
        (MAX_ADVANCE_BYTES - self.wasted_bytes)
            .checked_div(readers)
            .unwrap_or(0)
    }

    pub fn note_delivered(&mut self, bytes: u64) {
        self.wasted_bytes = self.wasted_bytes.saturating_sub(bytes / RECOVERY_DIVISOR);
    }

    pub fn note_wasted(&mut self, bytes: u64) {
        self.wasted_bytes = MAX_ADVANCE_BYTES.min(self.wasted_bytes.saturating_add(bytes));
    }
}
