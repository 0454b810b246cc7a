//! A TCP forwarder, which stands for a name whose address changes, or for a NAT.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// The fate of the connections that are open.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Closed,
    Forgotten,
}

/// Ends with the value, and so do its connections.
pub struct Forwarder {
    address: String,
    target: Arc<Mutex<String>>,
    fate: watch::Sender<Fate>,
    swallowed: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Forwarder {
    pub async fn start(address: &str, target: &str) -> Self {
        let listener = TcpListener::bind(address).await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let target = Arc::new(Mutex::new(target.to_owned()));
        let (fate, swallowed) = (
            watch::channel(Fate::Closed).0,
            Arc::<AtomicUsize>::default(),
        );
        let (to, fates, count) = (target.clone(), fate.clone(), swallowed.clone());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let target = to.lock().expect("no holder panics").clone();
                connections.spawn(forward(client, target, fates.subscribe(), count.clone()));
            }
        });
        Self {
            address,
            target,
            fate,
            swallowed,
            task,
        }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    /// Closes the open connections; new ones lead to `target`.
    pub fn redirect(&self, target: &str) {
        target.clone_into(&mut self.target.lock().expect("no holder panics"));
        self.fate.send_replace(Fate::Closed);
    }

    /// The open connections stay open and carry nothing any more.
    pub fn forget(&self) {
        self.fate.send_replace(Fate::Forgotten);
    }

    /// The forgotten connections on which the client has sent something.
    pub fn swallowed(&self) -> usize {
        self.swallowed.load(Ordering::SeqCst)
    }

    /// Returns when the address is free.
    pub async fn stop(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }
}

async fn forward(
    mut client: TcpStream,
    target: String,
    mut fate: watch::Receiver<Fate>,
    swallowed: Arc<AtomicUsize>,
) {
    let Ok(mut server) = TcpStream::connect(target).await else {
        return;
    };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    tokio::select! {
        // No byte passes that was sent after the change.
        biased;
        _ = fate.changed() => {}
        _ = copy_bidirectional(&mut client, &mut server) => return,
    }
    if *fate.borrow() == Fate::Forgotten && client.peek(&mut [0]).await.is_ok_and(|read| read > 0) {
        swallowed.fetch_add(1, Ordering::SeqCst);
        std::future::pending::<()>().await;
    }
}
