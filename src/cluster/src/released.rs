//! Names and wrappers that only remain because a release has exported them (ADR 72).

use crate::membership::Lifecycle;

impl Lifecycle {
    /// Moves this broker's leaderships to other brokers before a stop.
    pub async fn say_goodbye(&self) {
        self.controlled_shutdown().await;
    }
}
