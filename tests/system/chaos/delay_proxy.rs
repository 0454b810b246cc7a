//! A TCP proxy that adds a round-trip time, for kernels without `netem`. Bytes stay in order, and
//! the delay does not limit the throughput.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const CHUNK_BYTES: usize = 16 << 10;
const CHUNKS_IN_FLIGHT: usize = 1024;

/// Forwards connections until it is dropped.
pub struct DelayProxy {
    _accepting: JoinSet<()>,
}

impl DelayProxy {
    pub async fn start(listen: &str, target: String, round_trip: Duration) -> Result<Self, String> {
        let listener = TcpListener::bind(listen).await;
        let listener = listener.map_err(|e| format!("{listen}: {e}"))?;
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(relay(client, target.clone(), round_trip));
            }
        });
        Ok(Self {
            _accepting: accepting,
        })
    }
}

async fn relay(client: TcpStream, target: String, round_trip: Duration) -> std::io::Result<()> {
    // The handshake of TCP.
    sleep(round_trip).await;
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) =
        (client.into_split(), server.into_split());
    tokio::select! {
        result = forward(from_client, to_server, round_trip / 2) => result,
        result = forward(from_server, to_client, round_trip / 2) => result,
    }
}

/// Returns when the end of the stream has been delayed, too.
async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
) -> std::io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let reading = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let chunk = (Instant::now() + delay, buffer[..length].to_vec());
            if sender.send(chunk).await.is_err() || length == 0 {
                return Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(reading, writing).map(|((), ())| ())
}
