//! SIGTERM, SIGINT and SIGHUP stop a server at any moment of its life. The handlers are installed
//! before anything can wait, because the kernel drops a signal to PID 1 that has none.

use std::io;
use std::sync::Arc;

use futures::future::select_all;
use strandline_types::sync::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Until [`StopSignal::defer`], a signal ends the process at once and with success.
pub struct StopSignal(Arc<Mutex<Option<CancellationToken>>>);

impl StopSignal {
    /// Listens on a thread of its own, because a start blocks on disks and name servers.
    #[expect(clippy::disallowed_methods, reason = "ends with a signal")]
    pub fn install() -> io::Result<Self> {
        let mut kinds = vec![SignalKind::terminate(), SignalKind::interrupt()];
        if !strandline_platform::ignores_hangup() {
            kinds.push(SignalKind::hangup());
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        let mut signals = {
            let _entered = runtime.enter();
            kinds
                .into_iter()
                .map(signal)
                .collect::<io::Result<Vec<_>>>()?
        };
        let deferred = Arc::new(Mutex::new(None::<CancellationToken>));
        let shared = deferred.clone();
        std::thread::Builder::new()
            .name("signals".into())
            .spawn(move || {
                runtime.block_on(select_all(signals.iter_mut().map(|s| Box::pin(s.recv()))));
                match &*shared.lock() {
                    Some(token) => token.cancel(),
                    None => std::process::exit(0),
                }
            })?;
        Ok(Self(deferred))
    }

    /// From now on a signal cancels the token. Call this before the first change on disk.
    pub fn defer(self) -> CancellationToken {
        let mut deferred = self.0.lock();
        deferred.insert(CancellationToken::new()).clone()
    }
}
