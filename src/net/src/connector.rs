//! Connects to a name's addresses with staggered attempts (RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::resolver::resolve;

/// The head start of one attempt over the next (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `host:port`, with `TCP_NODELAY`. `limit` applies to each address, and does not
/// include the look-up. Only a TCP handshake fails with the kind `TimedOut`.
pub async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    Rotation::default().connect(address, limit).await
}

/// Takes a name's addresses in turn, for a caller that may reach the wrong peer at some of them.
#[derive(Debug, Default)]
pub struct Rotation {
    /// The current addresses that have accepted a connection, the latest last.
    used: Vec<SocketAddr>,
    has_untried: bool,
}

impl Rotation {
    /// Like [`connect`], beginning with the address that was used least recently.
    pub async fn connect(&mut self, address: &str, limit: Duration) -> io::Result<TcpStream> {
        self.has_untried = false;
        let addresses = self.order(interleave(resolve(address).await?));
        let attempt = |address| async move {
            Ok((
                unless_own(TcpStream::connect(address).await?, address)?,
                address,
            ))
        };
        let (stream, reached) = race(addresses.clone(), limit, attempt).await?;
        self.note(reached, &addresses);
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Whether the last connection was the first to its address, and the name has further ones.
    pub fn has_untried(&self) -> bool {
        self.has_untried
    }

    fn order(&self, mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        addresses.sort_by_key(|address| self.used.iter().position(|used| used == address));
        addresses
    }

    fn note(&mut self, reached: SocketAddr, addresses: &[SocketAddr]) {
        let is_first = !self.used.contains(&reached);
        self.used
            .retain(|used| *used != reached && addresses.contains(used));
        self.used.push(reached);
        self.has_untried = is_first && self.used.len() < addresses.len();
    }
}

/// A socket that dials a closed local port in the ephemeral range can get that very port, and then
/// connects to itself (TCP's simultaneous open). The caller would receive its own requests.
fn unless_own(stream: TcpStream, dialled: SocketAddr) -> io::Result<TcpStream> {
    if stream.local_addr()? != dialled {
        return Ok(stream);
    }
    // A reset leaves no TIME_WAIT, which would keep the port's owner from restarting.
    stream.set_zero_linger()?;
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Alternates the address families, beginning with the resolver's first choice.
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first_is_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| address.is_ipv6() == first_is_v6);
    let mut others = others.into_iter();
    let mut all = Vec::new();
    for address in preferred {
        all.push(address);
        all.extend(others.next());
    }
    all.extend(others);
    all
}

/// The first attempt that succeeds. A failure starts the next attempt at once.
async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut waiting = addresses.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        running.extend(waiting.next().map(|next| timeout(limit, attempt(next))));
        tokio::select! {
            ended = running.next() => match ended {
                Some(Ok(Ok(connected))) => return Ok(connected),
                Some(Ok(Err(error))) => failure = error,
                Some(Err(_)) => failure = io::ErrorKind::TimedOut.into(),
                None => return Err(failure),
            },
            () = sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const DROPS: u16 = 1;
    const REFUSES: u16 = 2;
    const ACCEPTS: u16 = 3;
    const ACCEPTS_LATE: u16 = 4;

    /// The port that has connected, and the milliseconds until the result.
    async fn raced(ports: &[u16]) -> (Result<u16, io::ErrorKind>, u128) {
        let attempt = |address: SocketAddr| async move {
            match address.port() {
                DROPS => std::future::pending().await,
                REFUSES => return Err(io::ErrorKind::ConnectionRefused.into()),
                ACCEPTS_LATE => sleep(Duration::from_millis(900)).await,
                _ => {}
            }
            Ok(address.port())
        };
        let addresses = ports.iter().map(|port| ([127, 0, 0, 1], *port).into());
        let began = Instant::now();
        let result = race(addresses.collect(), Duration::from_secs(1), attempt).await;
        (result.map_err(|e| e.kind()), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_drops_packets_only_delays_the_next() {
        use io::ErrorKind::{ConnectionRefused, NotFound, TimedOut};
        assert_eq!(raced(&[ACCEPTS, DROPS]).await, (Ok(ACCEPTS), 0));
        assert_eq!(raced(&[REFUSES, ACCEPTS]).await, (Ok(ACCEPTS), 0));
        assert_eq!(raced(&[DROPS, ACCEPTS]).await, (Ok(ACCEPTS), 250));
        let many = [DROPS, DROPS, DROPS, DROPS, DROPS, ACCEPTS];
        assert!(matches!(raced(&many).await, (Ok(ACCEPTS), ..=1250)));
        assert_eq!(raced(&[ACCEPTS_LATE, DROPS]).await, (Ok(ACCEPTS_LATE), 900));
        assert_eq!(raced(&[DROPS, DROPS]).await, (Err(TimedOut), 1250));
        assert_eq!(raced(&[REFUSES]).await, (Err(ConnectionRefused), 0));
        assert_eq!(raced(&[]).await, (Err(NotFound), 0));
    }

    #[test]
    fn a_rotation_takes_each_address_in_turn_whatever_the_resolvers_order() {
        let mut resolved: Vec<SocketAddr> =
            (1..=3).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let mut rotation = Rotation::default();
        let mut turns = Vec::new();
        for _ in 0..5 {
            let first = rotation.order(resolved.clone())[0];
            rotation.note(first, &resolved);
            turns.push((first.port(), rotation.has_untried()));
            resolved.rotate_right(1);
        }
        assert_eq!(
            turns,
            [(1, true), (3, true), (2, false), (1, false), (3, false)]
        );
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_socket_that_has_connected_to_itself_is_rejected_and_frees_its_port() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 77], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        let error = unless_own(socket.connect(address).await.unwrap(), address).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        let _listener = std::net::TcpListener::bind(address).unwrap();
        connect(&address.to_string(), Duration::from_secs(30))
            .await
            .unwrap();
    }

    #[test]
    fn the_families_alternate() {
        let parse = |text: &str| text.split(' ').map(|a| a.parse().unwrap()).collect();
        let given = parse("[::1]:1 [::2]:1 1.0.0.1:1 1.0.0.2:1 1.0.0.3:1");
        let expected: Vec<SocketAddr> = parse("[::1]:1 1.0.0.1:1 [::2]:1 1.0.0.2:1 1.0.0.3:1");
        assert_eq!(interleave(given), expected);
    }
}
