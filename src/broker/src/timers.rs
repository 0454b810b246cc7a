//! The periodic work of a broker: looks at its disks and partitions, writes checkpoints. `retention` is a file of its own.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock::now;
use crate::context::BrokerContext;
use crate::coordinators::Fullness;
use crate::partition::Look;

/// How often checkpoints are written.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// How often partitions are looked at for flushes and rolls by time.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);

pub async fn housekeeping(context: Arc<BrokerContext>, stop: CancellationToken) {
    let mut timer = tokio::time::interval(HOUSEKEEPING_INTERVAL);
    let mut fullness = Fullness::default();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = timer.tick() => {}
        }
        fullness.look(&context.memory.groups);
        let broker = context.config();
        let max_lag_ms = broker.number("replica.lag.time.max.ms");
        // After this silence, the controller has let another broker lead.
        let session_ms = match broker.number("strandline.broker.silence.timeout.ms") {
            0 => broker.number("broker.session.timeout.ms"),
            silence_ms => silence_ms.min(broker.number("broker.session.timeout.ms")),
        };
        let silence_ms = context.quorum.controller_silence().as_millis() as i64;
        let look = Look {
            now: now(),
            max_lag_ms,
            cut_off_ms: (silence_ms > session_ms).then_some(session_ms),
            has_level_3: context.partitions.log_dirs.has_level_3(),
        };
        context.partitions.look(look).await;
    }
}

pub async fn checkpoints(context: Arc<BrokerContext>, stop: CancellationToken) {
    let mut timer = tokio::time::interval(CHECKPOINT_INTERVAL);
    timer.tick().await;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = timer.tick() => {}
        }
        let manager = context.partitions.clone();
        let _ = tokio::task::spawn_blocking(move || manager.write_checkpoints()).await;
    }
}
