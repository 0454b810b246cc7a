//! `strandline.authority.secret`: TLS without files. Every process that knows the secret makes the same certificate authority, and a
//! certificate of its own (ADR 53).
//!
//! The value may have several secrets, separated by spaces. The first signs, and all are trusted: that is how one replaces another.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use strandline_metadata::config::BrokerConfig;
use strandline_net::LocalHost;
use strandline_security::authority::Authority;
use strandline_security::tls::{OWN_AUTHORITY, OWN_CHAIN, OWN_KEY};
use strandline_types::Secret;
use strandline_types::sync::Mutex;

use super::endpoint::{endpoints, host_name, is_unspecified};
use super::{SettingsError, invalid};
use crate::runtime::clock::now_ms;

pub(super) const KEY: &str = "strandline.authority.secret";
/// The name in the certificate of every process: `User:CN=broker`.
const NAME: &str = "broker";
/// Anybody with the authority's certificate, which is no secret, can try short secrets out.
const LEAST_CHARACTERS: usize = 32;
/// A certificate is made anew at this age.
const RENEW: Duration = Duration::from_secs(30 * 24 * 3600);
/// Certificates that are kept: more than one only where one program runs several brokers.
const MOST_KEPT: usize = 16;

struct Made {
    secrets: Secret,
    hosts: BTreeSet<String>,
    at: Instant,
    pairs: [(&'static str, Secret); 3],
}

static MADE: Mutex<Vec<Made>> = Mutex::new(Vec::new());

/// The authorities of `strandline.authority.secret`, the one that signs first.
pub(super) fn authorities_of(secrets: &str) -> Result<Vec<Authority>, SettingsError> {
    let made = secrets.split_whitespace().map(|secret| {
        if secret.chars().count() < LEAST_CHARACTERS {
            let reason = format!(
                "a secret has at least {LEAST_CHARACTERS} characters, made at random: openssl rand -hex 32"
            );
            return Err(invalid(KEY, reason));
        }
        Authority::from_secret(&Secret::new(secret)).map_err(|e| invalid(KEY, e.to_string()))
    });
    made.collect()
}

/// Adds what listeners and links have where no key store and no trust store is configured.
pub(super) fn add_own_certificate(config: &mut BrokerConfig) -> Result<(), SettingsError> {
    let secrets = config.get(KEY).unwrap_or_default();
    if secrets.trim().is_empty() {
        return Ok(());
    }
    let hosts = hosts(config);
    let secrets = Secret::new(secrets);
    let mut kept = MADE.lock();
    kept.retain(|made| made.at.elapsed() < RENEW);
    let known = kept
        .iter()
        .find(|made| made.secrets == secrets && made.hosts == hosts);
    let pairs = if let Some(made) = known {
        made.pairs.clone()
    } else {
        let pairs = make(&secrets, &hosts)?;
        if kept.len() >= MOST_KEPT {
            kept.clear();
        }
        kept.push(Made {
            secrets,
            hosts,
            at: Instant::now(),
            pairs: pairs.clone(),
        });
        pairs
    };
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.expose().to_owned()));
    config.file.extend(pairs);
    Ok(())
}

fn make(
    secrets: &Secret,
    hosts: &BTreeSet<String>,
) -> Result<[(&'static str, Secret); 3], SettingsError> {
    let authorities = authorities_of(secrets.expose())?;
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let signs = authorities
        .first()
        .ok_or_else(|| invalid(KEY, "it is empty"))?;
    let issued = signs.issue_until(NAME, &hosts, this_year() + 2);
    let issued = issued.map_err(|e| invalid(KEY, e.to_string()))?;
    let trusted: String = authorities.iter().map(Authority::certificate).collect();
    Ok([
        (OWN_KEY, Secret::new(issued.key)),
        (OWN_CHAIN, Secret::new(issued.certificate)),
        (OWN_AUTHORITY, Secret::new(trusted)),
    ])
}

fn this_year() -> i32 {
    const MILLISECONDS: i64 = 31_556_952_000;
    1970 + i32::try_from(now_ms() / MILLISECONDS).unwrap_or(0)
}

/// The hosts by which others reach this process, as its properties say.
fn hosts(config: &BrokerConfig) -> BTreeSet<String> {
    // A dynamic change of listeners must not take a name out of the certificate.
    let text = |key: &str| config.file.get(key).cloned().unwrap_or_default();
    let mut hosts: BTreeSet<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
    hosts.extend([host_name(), LocalHost::get().name.clone()]);
    for key in ["listeners", "advertised.listeners"] {
        let named = endpoints(key, &text(key)).unwrap_or_default();
        hosts.extend(named.into_iter().map(|endpoint| endpoint.host));
    }
    let (voters, own) = (text("controller.quorum.voters"), text("node.id"));
    for voter in voters.split(',') {
        if let Some((id, address)) = voter.trim().split_once('@')
            && id == own
            && let Some((host, _)) = address.rsplit_once(':')
        {
            hosts.insert(host.trim_matches(['[', ']']).to_owned());
        }
    }
    // A bootstrap name may lead to any controller, as that of a Kubernetes service does.
    if text("process.roles").contains("controller") {
        for address in text("controller.quorum.bootstrap.servers").split(',') {
            let host = address.trim().rsplit_once(':').unwrap_or_default().0;
            hosts.insert(host.trim_matches(['[', ']']).to_owned());
        }
    }
    hosts.retain(|host| !is_unspecified(host));
    hosts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn config(secrets: &str) -> BrokerConfig {
        let file = [
            (KEY, secrets),
            ("node.id", "2"),
            ("listeners", "SSL://:9092,CONTROLLER://0.0.0.0:9093"),
            ("advertised.listeners", "SSL://kafka-2.example.org:9092"),
            ("controller.quorum.voters", "1@one:9093,2@two:9093"),
            ("process.roles", "broker,controller"),
            (
                "controller.quorum.bootstrap.servers",
                "controllers.svc:9093",
            ),
        ];
        let file = file.map(|(key, value)| (key.to_owned(), value.to_owned()));
        BrokerConfig {
            file: BTreeMap::from(file),
            ..BrokerConfig::default()
        }
    }

    #[test]
    fn one_secret_makes_one_authority_and_names_every_host() {
        let (one, two) = ("1".repeat(32), "2".repeat(32));
        let mut made = config(&format!("{one} {two}"));
        add_own_certificate(&mut made).unwrap();
        let mut again = config(&format!("{one} {two}"));
        add_own_certificate(&mut again).unwrap();
        assert_eq!(made.file, again.file, "looking again changes nothing");
        let trusted = &made.file[OWN_AUTHORITY];
        assert_eq!(trusted.matches("BEGIN CERTIFICATE").count(), 2);
        let named = hosts(&made);
        for host in ["kafka-2.example.org", "two", "localhost", "controllers.svc"] {
            assert!(named.contains(host), "{host}: {named:?}");
        }
        assert!(!named.contains("one") && !named.contains("0.0.0.0") && !named.contains(""));
        let short = add_own_certificate(&mut config("short")).unwrap_err();
        assert!(short.to_string().contains("32 characters"), "{short}");
        let mut without = config(" ");
        add_own_certificate(&mut without).unwrap();
        assert!(!without.file.contains_key(OWN_KEY));
    }
}
