//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::sync::Arc;

use crate::Recovery;
use crate::relay::{ReadSection, Relay};

impl Recovery {
    /// Must succeed before a broker accepts a producer's records. Needs the store once after a
    /// restore.
    pub async fn before_produce(self: &Arc<Self>) -> Result<(), String> {
        let admitted = self.admit_produce().await;
        admitted.map_err(|error| error.to_string())
    }
}

impl ReadSection {
    pub async fn serve(self, relay: Option<Arc<Relay>>) -> Result<bool, String> {
        let downloaded = self.download(relay).await;
        downloaded.map_err(|error| error.to_string())
    }
}
