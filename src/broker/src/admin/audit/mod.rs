//! The task that moves lines from the queue to the target. A line is written at least once.

mod output;

use std::io;
use std::time::Duration;

use strandline_api::{RequestHandler, Services};
use strandline_node::runtime::clock::now_ms;
use strandline_node::security::AuditTarget;
use tokio_util::sync::CancellationToken;

/// Lines gather for so long between two writes. A write to a topic causes fetches, whose grants may be lines again.
const PAUSE: Duration = Duration::from_millis(100);
/// Between attempts to write to a target that has failed.
const RETRY: Duration = Duration::from_secs(1);
/// How long a broker that stops waits for its target.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// Writes the audit log until the broker stops, and the lines that wait then.
pub(crate) async fn write_audit(handler: RequestHandler, stop: CancellationToken) {
    let audit = &handler.services().audit;
    let Some(target) = &audit.target else { return };
    let late = async {
        stop.cancelled().await;
        tokio::time::sleep(LAST_WRITE).await;
    };
    tokio::select! {
        () = keep_writing(handler.services(), target, &stop) => {}
        () = late => {}
    }
    let lines = audit.queue().len();
    if lines > 0 {
        tracing::error!(lines, "the broker stops and drops lines of the audit log");
    }
}

/// Waits a moment for the lines in the queue: an audit topic may take none once the broker has handed over its leaderships.
pub(crate) async fn flush_audit(broker: &Services) {
    let written = broker.audit.written.notified();
    if broker.audit.queue().len() > 0 {
        let _ = tokio::time::timeout(LAST_WRITE, written).await;
    }
}

async fn keep_writing(broker: &Services, target: &AuditTarget, stop: &CancellationToken) {
    let mut has_failed = false;
    loop {
        let is_last = stop.is_cancelled();
        let written = write_queue(broker, target).await;
        match &written {
            Err(error) if !has_failed => {
                tracing::error!(%error, "the audit log cannot be written; its lines wait (strandline.audit.log)");
            }
            Ok(()) if has_failed => tracing::info!("the audit log is written again"),
            _ => {}
        }
        has_failed = written.is_err();
        if is_last {
            return;
        }
        let waiting = async {
            if has_failed {
                tokio::time::sleep(RETRY).await;
            } else {
                tokio::time::sleep(PAUSE).await;
                broker.audit.more.notified().await;
            }
        };
        stop.run_until_cancelled(waiting).await;
    }
}

/// Writes the lines that are in the queue now. Later lines may wait for the next call.
async fn write_queue(broker: &Services, target: &AuditTarget) -> io::Result<()> {
    let audit = &broker.audit;
    loop {
        let (lines, waiting) = {
            let mut queue = audit.queue();
            (queue.oldest(now_ms()), queue.len())
        };
        let count = lines.len();
        if count > 0 {
            output::write(broker, target, lines).await?;
            audit.queue().remove(count);
        }
        if count == waiting {
            if audit.queue().len() == 0 {
                audit.written.notify_waiters();
            }
            return Ok(());
        }
    }
}
