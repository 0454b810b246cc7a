//! Ends a broker after a panic, also if standard error does not take the report.
//!
//! The process aborts only when the panic hook returns. Until then the thread keeps its locks, and
//! the other threads still send heartbeats, so nobody would replace the broker.

use std::time::Duration;

/// For builds in which a panic aborts.
pub(crate) fn install(limit: Duration) {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report_within(limit, || report(panic), || std::process::abort());
    }));
}

/// Calls `end` after `limit`, whether `report` has returned or not.
fn report_within(limit: Duration, report: impl FnOnce(), end: impl FnOnce() + Send + 'static) {
    // Without a free thread, the report is still worth the risk of a wait.
    #[expect(clippy::disallowed_methods, reason = "it ends the process")]
    let _ = std::thread::Builder::new().spawn(move || {
        std::thread::sleep(limit);
        end();
    });
    report();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_comes_while_the_report_blocks() {
        let (end, ended) = std::sync::mpsc::sync_channel(1);
        let report = || ended.recv_timeout(Duration::from_secs(60)).unwrap();
        report_within(Duration::ZERO, report, move || end.send(()).unwrap());
    }
}
