//! The rate at which a listener, or the whole broker, accepts connections (`max.connection.creation.rate`, KIP-612).

use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;

use super::account::Account;
use super::{QuotaWindows, full_windows};

#[derive(Default)]
pub struct CreationRate(Mutex<Option<Account>>);

impl CreationRate {
    /// Counts a connection; returns how long the listener pauses. As in Kafka the pause is one window at most, so an administrator
    /// can undo a rate of 0.
    pub fn charge(&self, rate: f64, windows: &QuotaWindows) -> Duration {
        let (sample, samples) = windows.clients;
        let (window, now) = (full_windows(sample, samples), Instant::now());
        let mut account = self.0.lock();
        let account = account.get_or_insert_with(|| Account::new(rate, window, now));
        account.settle(rate, window, now);
        account.spend(1.0);
        account.wait(sample)
    }
}
