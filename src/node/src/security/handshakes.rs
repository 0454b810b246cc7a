//! Turns for the TLS handshakes of one listener.
//!
//! A handshake costs up to a millisecond of CPU time, so thousands at once would occupy the network
//! threads for seconds. A handshake therefore computes only in its turn, and requests of established
//! connections run between the turns. A turn lasts for a round of the thread's other tasks, so there
//! are more turns while these rounds are long: handshakes then still get a share of the CPU time.
//!
//! Invariant: a turn lasts for one poll. A handshake that waits for its peer has no turn, and the wait
//! for a turn does not count towards the peer's deadline.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use strandline_types::sync::{Mutex, MutexGuard};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::limits::pool::{PoolUnit, PoolUsage};

/// One wait for the peer.
const SILENCE: Duration = Duration::from_secs(10);
/// The sum of all waits for the peer in one handshake.
const PATIENCE: Duration = Duration::from_secs(30);
/// With so many waiting handshakes for each turn, a new client waits for about a second.
const FULL_QUEUE: usize = 1000;
/// The other work in one round of a thread that allows one more turn.
const WORK_FOR_A_TURN: Duration = Duration::from_millis(2);
const MAX_EXTRA_TURNS: u128 = 32;

#[derive(Default)]
pub(super) struct Handshakes {
    /// Made at the first handshake, when the number of network threads is known.
    turns: OnceLock<Turns>,
    waiting: AtomicUsize,
}

struct Turns {
    /// The turns on threads that have little else to do.
    count: usize,
    computing: Gate,
    /// New handshakes queue here first, so that those that have begun complete before them.
    beginning: Gate,
    computed_micros: AtomicU64,
}

impl Turns {
    /// Lets the thread serve the sockets that are ready. Returns the turns that their work allows.
    async fn give_way(&self) -> usize {
        let computed = || self.computed_micros.load(Ordering::Relaxed);
        let began = Instant::now();
        let before = computed();
        tokio::task::yield_now().await;
        let of_handshakes = Duration::from_micros(computed().wrapping_sub(before));
        let of_others = began.elapsed().saturating_sub(of_handshakes);
        let extra = of_others.as_micros() / WORK_FOR_A_TURN.as_micros();
        self.count + extra.min(MAX_EXTRA_TURNS) as usize
    }
}

/// A semaphore whose number of permits can change.
struct Gate {
    permits: Semaphore,
    width: Mutex<usize>,
}

impl Gate {
    fn new(width: usize) -> Self {
        Self {
            permits: Semaphore::new(width),
            width: Mutex::new(width),
        }
    }

    fn width(&self) -> MutexGuard<'_, usize> {
        self.width.lock()
    }

    /// Returns a permit, and brings the number of permits as near to `wanted` as the others allow.
    fn leave(&self, permit: Option<SemaphorePermit<'_>>, wanted: usize) {
        debug_assert!(wanted > 0);
        let Some(permit) = permit else { return };
        let mut width = self.width();
        if wanted >= *width {
            self.permits.add_permits(wanted - *width);
            *width = wanted;
        } else {
            permit.forget();
            let forgotten = self.permits.forget_permits(*width - 1 - wanted);
            *width -= 1 + forgotten;
        }
    }
}

/// Wakes the handshake's task without polling the handshake.
#[derive(Default)]
struct Progress(Notify);

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Handshakes {
    /// Runs the handshake that `begin` makes. The kind of an error is `InvalidData` if the peer is too slow.
    pub async fn run<T, F: Future<Output = io::Result<T>>>(
        &self,
        stream: TcpStream,
        begin: impl FnOnce(TcpStream) -> F,
    ) -> io::Result<T> {
        let turns = self.turns.get_or_init(|| {
            let threads = Handle::try_current().map(|runtime| runtime.metrics().num_workers());
            let count = (threads.unwrap_or(0) / 2).max(1);
            Turns {
                count,
                computing: Gate::new(count),
                beginning: Gate::new(count),
                computed_micros: AtomicU64::new(0),
            }
        });
        let mut patience = PATIENCE;
        wait_for_peer(&mut patience, stream.readable()).await??;
        let mut first = self.wait_for(&turns.beginning).await;
        // A client that has timed out in the queue must not cost a signature.
        let readiness = stream.ready(Interest::READABLE).now_or_never();
        if readiness.is_some_and(|ready| ready.is_ok_and(tokio::io::Ready::is_read_closed)) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let progress = Arc::new(Progress::default());
        let waker = Waker::from(progress.clone());
        let mut handshake = pin!(begin(stream));
        loop {
            let turn = self.wait_for(&turns.computing).await;
            let wanted = turns.give_way().await;
            let began = Instant::now();
            let polled = handshake.as_mut().poll(&mut Context::from_waker(&waker));
            let micros = began.elapsed().as_micros() as u64;
            turns.computed_micros.fetch_add(micros, Ordering::Relaxed);
            turns.computing.leave(turn, wanted);
            turns.beginning.leave(first.take(), wanted);
            if let Poll::Ready(result) = polled {
                return result;
            }
            wait_for_peer(&mut patience, progress.0.notified()).await?;
        }
    }

    async fn wait_for<'a>(&self, gate: &'a Gate) -> Option<SemaphorePermit<'a>> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        gate.permits.acquire().await.ok()
    }

    /// The sum of these listeners.
    pub fn pool_usage<'a>(listeners: impl Iterator<Item = &'a Self>) -> PoolUsage {
        let mut usage = PoolUsage::new("tls-handshakes", PoolUnit::Slots, 0, 0);
        for listener in listeners {
            let Some(turns) = listener.turns.get() else {
                continue;
            };
            let waiting = listener.waiting.load(Ordering::Relaxed);
            let width = *turns.computing.width();
            usage.used += width.saturating_sub(turns.computing.permits.available_permits());
            usage.limit += width;
            usage.waiting += waiting;
            usage.is_full |= waiting >= FULL_QUEUE * turns.count;
        }
        usage.limit = usage.limit.max(1);
        usage.set_by("num.network.threads")
    }
}

/// Subtracts the time of the wait from `patience`.
async fn wait_for_peer<T>(patience: &mut Duration, wait: impl Future<Output = T>) -> io::Result<T> {
    let began = Instant::now();
    let is_last = *patience < SILENCE;
    let result = timeout(SILENCE.min(*patience), wait).await;
    *patience = patience.saturating_sub(began.elapsed());
    result.map_err(|_| {
        let limit = if is_last { PATIENCE } else { SILENCE };
        let reason = format!("no handshake within {limit:?}");
        io::Error::new(io::ErrorKind::InvalidData, reason)
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Both ends of a connection whose first byte has arrived.
    async fn greeted(listener: &TcpListener) -> (TcpStream, TcpStream) {
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(&[1]).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        server.readable().await.unwrap();
        (client, server)
    }

    #[tokio::test]
    async fn a_storm_of_handshakes_lets_established_connections_and_begun_handshakes_pass() {
        const STORM: usize = 200;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut clients = Vec::new();
        let mut servers = Vec::new();
        for _ in 0..STORM {
            let (client, server) = greeted(&listener).await;
            clients.push(client);
            servers.push(server);
        }
        let (mut sender, mut established) = greeted(&listener).await;
        established.read_u8().await.unwrap();
        tokio::time::pause();
        let handshakes = Arc::new(Handshakes::default());
        let steps = Arc::new(Mutex::new(Vec::new()));
        let mut storm = tokio::task::JoinSet::new();
        for server in servers {
            let handshakes = handshakes.clone();
            let steps = steps.clone();
            storm.spawn(async move {
                let two_steps = |_stream| async move {
                    steps.lock().push("begins");
                    tokio::task::yield_now().await;
                    steps.lock().push("ends");
                    Ok(())
                };
                handshakes.run(server, two_steps).await
            });
        }
        sender.write_all(&[2]).await.unwrap();
        established.read_u8().await.unwrap();
        assert!(steps.lock().len() < STORM / 10);
        assert!(storm.join_all().await.iter().all(Result::is_ok));
        let first_end = steps.lock().iter().position(|s| *s == "ends");
        assert!(first_end.unwrap() < STORM / 10, "{first_end:?}");
    }

    #[tokio::test]
    async fn handshakes_keep_their_share_of_a_busy_thread() {
        const STORM: usize = 100;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut pairs = Vec::new();
        for _ in 0..=STORM {
            pairs.push(greeted(&listener).await);
        }
        let (_client, later) = pairs.pop().unwrap();
        tokio::time::pause();
        let handshakes = Arc::new(Handshakes::default());
        let mut storm = tokio::task::JoinSet::new();
        for (client, server) in pairs {
            let handshakes = handshakes.clone();
            storm.spawn(async move { handshakes.run(server, |_| async { Ok(client) }).await });
        }
        let mut rounds = 0;
        while !storm.is_empty() {
            tokio::time::advance(Duration::from_millis(50)).await;
            rounds += 1;
            while let Some(ended) = storm.try_join_next() {
                ended.unwrap().unwrap();
            }
        }
        assert!(rounds < STORM / 2, "{rounds}");
        // The thread is idle again.
        handshakes.run(later, |_| async { Ok(()) }).await.unwrap();
        let usage = Handshakes::pool_usage([&*handshakes].into_iter());
        assert_eq!((usage.used, usage.limit), (0, 1));
    }

    #[tokio::test]
    async fn only_the_wait_for_the_peer_counts_towards_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_client, silent) = greeted(&listener).await;
        let (_other_client, queued) = greeted(&listener).await;
        tokio::time::pause();
        let handshakes = Handshakes::default();
        let stalled = handshakes.run(silent, |_| std::future::pending::<io::Result<()>>());
        assert_eq!(
            stalled.await.unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
        let turns = handshakes.turns.get().unwrap();
        let turn = turns.computing.permits.acquire().await;
        let (result, ()) = tokio::join!(handshakes.run(queued, |_| async { Ok(()) }), async {
            tokio::time::sleep(2 * PATIENCE).await;
            drop(turn);
        });
        result.unwrap();
    }
}
