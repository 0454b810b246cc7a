//! The names of this machine.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::LazyLock;

/// This machine's names, as they were at the first use.
#[derive(Debug, PartialEq, Eq)]
pub struct LocalHost {
    /// As `hostname` prints it.
    pub name: String,
    /// The fully qualified name, if there is one, else `name`. `None` if `name` does not resolve.
    pub canonical: Option<String>,
}

static LOCAL: LazyLock<LocalHost> = LazyLock::new(|| {
    let system = rustix::system::uname();
    let forward = |name: &str| {
        let found = (name, 0).to_socket_addrs().into_iter().flatten();
        found.map(|address| address.ip()).collect()
    };
    let reverse = |address| dns_lookup::lookup_addr(&address).ok();
    LocalHost::find(&system.nodename().to_string_lossy(), forward, reverse)
});

impl LocalHost {
    /// The first call blocks on the name server.
    pub fn get() -> &'static Self {
        &LOCAL
    }

    /// As Java's `getCanonicalHostName`: the name of the first address, if it leads back to that address.
    fn find(
        name: &str,
        forward: impl Fn(&str) -> Vec<IpAddr>,
        reverse: impl Fn(IpAddr) -> Option<String>,
    ) -> Self {
        let first = forward(name).into_iter().min_by_key(IpAddr::is_ipv6);
        let canonical = first.map(|address| {
            let is_usable = |found: &String| {
                // Other machines may resolve `name`, and `localhost` never leads them to this one.
                !found.starts_with("localhost")
                    && found.parse::<IpAddr>().is_err()
                    && (found == name || forward(found).contains(&address))
            };
            let found = reverse(address).filter(is_usable);
            found.unwrap_or_else(|| name.to_owned())
        });
        Self {
            name: name.to_owned(),
            canonical,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canonical_name_leads_back_to_this_machine() {
        let canonical = |name: &str, reverse: Option<&str>| {
            let forward = |name: &str| match name {
                "kafka-0" | "kafka-0.svc" | "localhost" => vec![[10, 0, 0, 1].into()],
                "other.svc" => vec![[10, 0, 0, 2].into()],
                _ => Vec::new(),
            };
            LocalHost::find(name, forward, |_| reverse.map(str::to_owned)).canonical
        };
        assert_eq!(
            canonical("kafka-0", Some("kafka-0.svc")).unwrap(),
            "kafka-0.svc"
        );
        for unusable in [None, Some("other.svc"), Some("localhost"), Some("10.0.0.1")] {
            assert_eq!(canonical("kafka-0", unusable).unwrap(), "kafka-0");
        }
        assert_eq!(canonical("unknown", Some("kafka-0.svc")), None);
    }
}
