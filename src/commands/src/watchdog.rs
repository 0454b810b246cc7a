//! Keeps the runtime going while one of its threads is blocked.
//!
//! One thread of Tokio polls all sockets and timers. If it then blocks in a task, the parked threads
//! sleep until they get a task (tokio-rs/tokio#4730). No network thread writes to a file, but one
//! can still wait for a page that the kernel has just evicted (ADR 85).

use std::io;
use std::time::Duration;

use tokio::runtime::Handle;

const INTERVAL: Duration = Duration::from_millis(250);

/// Wakes a parked thread from time to time, which then takes over the polling.
#[expect(
    clippy::disallowed_methods,
    reason = "the thread ends with the process, and its tasks are empty"
)]
pub(crate) fn start(runtime: Handle) -> io::Result<()> {
    let wake = move || {
        loop {
            std::thread::sleep(INTERVAL);
            drop(runtime.spawn(async {}));
        }
    };
    std::thread::Builder::new()
        .name("watchdog".into())
        .spawn(wake)
        .map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods)]
    fn timers_fire_while_the_thread_that_polled_them_is_blocked() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        start(runtime.handle().clone()).unwrap();
        let (fired, has_fired) = mpsc::channel();
        let blocked = runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            has_fired.recv_timeout(Duration::from_secs(60))
        });
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(150)).await;
            fired.send(())
        });
        assert_eq!(runtime.block_on(blocked).unwrap(), Ok(()));
    }
}
