//! Resolves names with the system's resolver, one look-up at a time for each name.
//!
//! Every call asks for the current addresses. If the name server is slow, the call returns the
//! previous addresses and the look-up goes on, so a caller with a short deadline succeeds at its
//! next attempt.

use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use strandline_types::sync::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a call waits for a look-up when it has previous addresses (RFC 8305, section 3).
const RESOLUTION_DELAY: Duration = Duration::from_millis(50);
/// How long previous addresses may be used. Java caches addresses for as long.
const MAX_AGE: Duration = Duration::from_secs(30);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
type Outcome = Result<Vec<SocketAddr>, String>;

static SYSTEM: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|address| Ok(address.to_socket_addrs()?.collect())));

/// `host:port`, with brackets around an IPv6 address.
#[doc(hidden)]
pub fn host_and_port(host: &str, port: impl Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// The addresses of `host:port`. Cancel safe.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => SYSTEM.resolve(address).await,
    }
}

struct Name {
    /// The newest look-up, which sends its outcome and the time at which it ended.
    lookup: watch::Receiver<Option<(Outcome, Instant)>>,
    previous: Option<(Vec<SocketAddr>, Instant)>,
}

impl Name {
    fn ended_at(&self) -> Option<Instant> {
        self.lookup.borrow().as_ref().map(|(_, at)| *at)
    }

    /// The result of the newest look-up that has ended, if it succeeded recently.
    fn recent(&self) -> Option<(Vec<SocketAddr>, Instant)> {
        let newest = match &*self.lookup.borrow() {
            Some((outcome, at)) => outcome.clone().ok().map(|addresses| (addresses, *at)),
            None => self.previous.clone(),
        };
        newest.filter(|(_, at)| at.elapsed() < MAX_AGE)
    }
}

struct Resolver {
    lookup: Arc<Lookup>,
    names: Mutex<HashMap<String, Name>>,
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self {
            lookup: Arc::new(lookup),
            names: Mutex::default(),
        }
    }

    fn names(&self) -> MutexGuard<'_, HashMap<String, Name>> {
        self.names.lock()
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let Name {
            mut lookup,
            previous,
        } = self.join_or_start(address)?;
        let limit = previous
            .as_ref()
            .map_or(LOOKUP_TIMEOUT, |_| RESOLUTION_DELAY);
        let ended = timeout(limit, lookup.wait_for(Option::is_some)).await;
        let outcome = ended.ok().and_then(|ended| ended.ok()?.clone());
        match (outcome, previous) {
            (Some((outcome, _)), _) => outcome.map_err(io::Error::other),
            (None, Some((addresses, _))) => Ok(addresses),
            (None, None) => Err(io::Error::other("the name server does not respond")),
        }
    }

    /// Look-ups have threads of their own: a slow name server must not occupy those that read logs.
    #[expect(clippy::disallowed_methods, reason = "one for each name")]
    fn join_or_start(&self, address: &str) -> io::Result<Name> {
        let mut names = self.names();
        names.retain(|_, name| name.ended_at().is_none_or(|at| at.elapsed() < MAX_AGE));
        let previous = names.get(address).and_then(Name::recent);
        if let Some(running) = names.get(address).filter(|name| name.ended_at().is_none()) {
            let lookup = running.lookup.clone();
            return Ok(Name { lookup, previous });
        }
        let (sender, lookup) = watch::channel(None);
        let (function, name) = (self.lookup.clone(), address.to_owned());
        let thread = std::thread::Builder::new().name("resolver".into());
        thread.spawn(move || {
            let outcome = function(&name).map_err(|error| error.to_string());
            sender.send_replace(Some((outcome, Instant::now())));
        })?;
        let stored = Name {
            lookup: lookup.clone(),
            previous: previous.clone(),
        };
        names.insert(address.to_owned(), stored);
        Ok(Name { lookup, previous })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn only_an_ipv6_address_gets_brackets() {
        assert_eq!(host_and_port("::1", 9092), "[::1]:9092");
        assert_eq!(host_and_port("kafka.test", 9092), "kafka.test:9092");
    }

    /// Each look-up waits for its port from the sender; 0 is a failure.
    fn scripted() -> (Resolver, mpsc::Sender<u16>) {
        let (sender, ports) = mpsc::channel();
        let ports = Mutex::new(ports);
        let resolver = Resolver::new(move |_| match ports.lock().recv() {
            Ok(0) | Err(_) => Err(io::Error::other("no such name")),
            Ok(port) => Ok(vec![([127, 0, 0, 1], port).into()]),
        });
        (resolver, sender)
    }

    async fn finish(resolver: &Resolver, sender: &mpsc::Sender<u16>, port: u16) {
        let mut lookup = resolver.names()["a:1"].lookup.clone();
        sender.send(port).unwrap();
        lookup.wait_for(Option::is_some).await.unwrap();
    }

    #[tokio::test]
    async fn a_slow_look_up_outlives_its_callers_and_serves_the_next() {
        let (resolver, sender) = scripted();
        let port = async || resolver.resolve("a:1").await.map(|found| found[0].port());
        for _ in 0..3 {
            assert!(timeout(Duration::from_millis(10), port()).await.is_err());
        }
        // One result is enough: the three callers have shared a look-up.
        finish(&resolver, &sender, 1).await;
        assert_eq!(port().await.unwrap(), 1);
        finish(&resolver, &sender, 2).await;
        assert_eq!(port().await.unwrap(), 2);

        // A name that is gone has no previous addresses.
        finish(&resolver, &sender, 0).await;
        sender.send(0).unwrap();
        assert_eq!(port().await.unwrap_err().to_string(), "no such name");
    }
}
