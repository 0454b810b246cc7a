//! Detects a hung metadata log on a controller that is no broker (ADR 85).
//!
//! A broker's log directory monitor does the same for a broker. The quorum passes the result to the
//! other nodes, whose status then names the directory. A hang shows only at the log's next write.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::config::{BrokerConfig, keys};
use strandline_quorum::{Quorum, SlowDisk};
use strandline_replication::{DiskState, HangDetector};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Never returns. Cancel safe.
#[doc(hidden)]
pub async fn watch_metadata_disk(quorum: Arc<Quorum>, config: BrokerConfig) {
    let timeout_ms = config.number_of(keys::STRANDLINE_LOG_DIR_HANG_TIMEOUT_MS);
    let mut detector = HangDetector::new(Duration::from_millis(timeout_ms.unsigned_abs()));
    let mut was_hung = false;
    loop {
        let state = detector.observe(quorum.writing_since(), Instant::now());
        let is_hung = state == DiskState::Hung;
        if is_hung != was_hung {
            let directory = quorum.directory().display();
            if is_hung {
                tracing::warn!(%directory, "the log directory hangs; this controller stores no metadata meanwhile (strandline.log.dir.hang.timeout.ms)");
            } else {
                tracing::info!(%directory, "the log directory responds again");
            }
        }
        was_hung = is_hung;
        quorum.set_slow_disk((state != DiskState::Healthy).then_some(SlowDisk { is_hung }));
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
