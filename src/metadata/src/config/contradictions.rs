//! Settings that are legal one by one and make no sense together, or that exceed what this software can do.
//!
//! One table for all: `strandline check`, the start of a server, and changes at run time. Values that Kafka refuses are
//! refused here, too. Values that Kafka accepts are refused only if the broker could not do what they ask for.

use super::layers::BrokerConfig;
use super::protection::{self, protections};
use super::ranges::{RANGES, Range};
use crate::config::keys;
use crate::config::keys::NumberKey;

/// Keys that do not go together, with a line for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// The key to name first, then the others that play a part.
    pub keys: Vec<String>,
    pub reason: String,
}

/// The first key's value is at most the second's; with the kind of comparison and the reason.
const ORDERED: &[(NumberKey, Order, NumberKey, &str)] = &[
    (
        keys::BROKER_HEARTBEAT_INTERVAL_MS,
        Order::Below,
        keys::BROKER_SESSION_TIMEOUT_MS,
        "a broker would be fenced between two heartbeats",
    ),
    (
        keys::REPLICA_FETCH_WAIT_MAX_MS,
        Order::AtMost,
        keys::REPLICA_LAG_TIME_MAX_MS,
        "replica.fetch.wait.max.ms should always be less than or equal to replica.lag.time.max.ms to prevent frequent \
         changes in ISR",
    ),
    (
        keys::REPLICA_FETCH_WAIT_MAX_MS,
        Order::AtMost,
        keys::REPLICA_SOCKET_TIMEOUT_MS,
        "replica.socket.timeout.ms should always be at least replica.fetch.wait.max.ms to prevent unnecessary socket \
         timeouts",
    ),
    (
        keys::GROUP_MIN_SESSION_TIMEOUT_MS,
        Order::AtMost,
        keys::GROUP_MAX_SESSION_TIMEOUT_MS,
        "no member could join",
    ),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Below,
    AtMost,
}

/// For each kind of group, the minimum, default and maximum of its sessions and of its heartbeats.
const GROUP_TIMES: [[[NumberKey; 3]; 2]; 3] = [
    [
        [
            keys::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
        ],
        [
            keys::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
        ],
    ],
    [
        [
            keys::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS,
        ],
        [
            keys::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS,
        ],
    ],
    [
        [
            keys::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS,
        ],
        [
            keys::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS,
        ],
    ],
];

/// Every contradiction of a broker's effective configuration; empty where there is none.
pub fn contradictions(config: &BrokerConfig) -> Vec<Contradiction> {
    let mut found = Vec::new();
    for (low, order, high, why) in ORDERED {
        found.extend(out_of_order(config, *low, *order, *high, why));
    }
    nothing_kept(config, &mut found);
    closed_at_once(config, &mut found);
    for times in GROUP_TIMES {
        group_times(config, times, &mut found);
    }
    unknown_assignors(config, &mut found);
    if config.is_on(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE) {
        local_retention(config, &mut found);
    }
    if config.number_of(keys::MAX_CONNECTIONS_PER_IP) == 0
        && config
            .get("max.connections.per.ip.overrides")
            .is_none_or(|overrides| overrides.trim().is_empty())
    {
        let reason = "0 is allowed only where max.connections.per.ip.overrides names addresses";
        found.push(one("max.connections.per.ip", reason.into()));
    }
    protections(config, &mut found);
    found
}

/// The rules in words, for the document.
pub(super) fn rules() -> Vec<String> {
    let limits = RANGES.iter().map(Range::in_words);
    let ordered = ORDERED.iter().map(|(low, order, high, why)| match order {
        Order::Below => format!("`{low}` that is not below `{high}`: {why}"),
        Order::AtMost => format!("`{low}` above `{high}`: {why}"),
    });
    let others = [
        "`log.retention.ms`, `.minutes` or `.hours` that is neither −1 nor positive; `log.retention.bytes=0`",
        "`connections.max.idle.ms` that is not above `connection.failed.authentication.delay.ms`",
        "`broker.id` that is not `node.id`",
        "`controller.quorum.voters` without the own `node.id` for a controller, or with it for a node that is only a broker",
        "a store in `memory://`, except in `strandline dev`; a store in a relative directory that does not exist",
        "tiered storage turned off (`remote.log.storage.system.enable`) while topics use it",
        "of groups: a session's or heartbeat's default outside of its minimum and maximum, or a heartbeat that is not below \
         the session",
        "`group.*.assignors` with an assignor that is not built in",
        "with tiered storage: `log.local.retention.*` above `log.retention.*`, `log.remote.copy.lag.*` above the local retention",
        "`max.connections.per.ip=0` without `max.connections.per.ip.overrides`",
        "`log.dirs` one of which lies within another; `strandline.remote.cache.dir` or a store in a local directory that \
         overlaps a log directory or the metadata",
    ];
    limits
        .chain(ordered)
        .chain(others.map(str::to_owned))
        .chain(protection::rules())
        .collect()
}

fn one(key: &str, reason: String) -> Contradiction {
    Contradiction {
        keys: vec![key.to_owned()],
        reason,
    }
}

fn out_of_order(
    config: &BrokerConfig,
    low: NumberKey,
    order: Order,
    high: NumberKey,
    why: &str,
) -> Option<Contradiction> {
    let small = config.number_of(low);
    let large = config.number_of(high);
    let (wrong, words) = match order {
        Order::Below => (small >= large, "less than"),
        Order::AtMost => (small > large, "at most"),
    };
    wrong.then(|| Contradiction {
        keys: vec![low.to_string(), high.to_string()],
        reason: format!("{small} must be {words} {high} ({large}): {why}"),
    })
}

/// Defaults under which topics keep no record. A topic's own `retention.ms=0` is a way to empty it.
fn nothing_kept(config: &BrokerConfig, found: &mut Vec<Contradiction>) {
    let key = "log.retention.ms";
    let value = config.number_of(keys::LOG_RETENTION_MS);
    if value < 1 && value != -1 {
        let reason =
            format!("{value}: log.retention.ms must be unlimited (-1) or, equal or greater than 1");
        let mut wrong = one(key, reason);
        let coarser = ["log.retention.minutes", "log.retention.hours"];
        wrong.keys.extend(coarser.map(str::to_owned));
        found.push(wrong);
    }
    let key = "log.retention.bytes";
    if config.number_of(keys::LOG_RETENTION_BYTES) == 0 {
        let reason = "0 would delete every record: -1 is unlimited";
        found.push(one(key, reason.into()));
    }
}

/// A Java plug-in cannot run, and another assignor in its place would be a surprise.
fn unknown_assignors(config: &BrokerConfig, found: &mut Vec<Contradiction>) {
    const PACKAGE: &str = "org.apache.kafka.coordinator.group.assignor.";
    let built_in: [(_, &[_], &[_]); 3] = [
        (
            "group.consumer.assignors",
            &["uniform", "range"],
            &["UniformAssignor", "RangeAssignor"],
        ),
        ("group.share.assignors", &["simple"], &["SimpleAssignor"]),
        ("group.streams.assignors", &["sticky"], &[]),
    ];
    for (key, names, classes) in built_in {
        let is_known = |name: &&str| {
            name.strip_prefix(PACKAGE)
                .map_or(names.contains(name), |class| classes.contains(&class))
        };
        let given = config.get(key).unwrap_or_default();
        let mut given = given
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty());
        if let Some(name) = given.find(|name| !is_known(name)) {
            found.push(one(
                key,
                format!(
                    "the assignor {name} is not supported; use {}",
                    names.join(" or ")
                ),
            ));
        }
    }
}

/// Kafka refuses an idle time that closes a connection before the client can learn why it was refused.
fn closed_at_once(config: &BrokerConfig, found: &mut Vec<Contradiction>) {
    let idle_key = keys::CONNECTIONS_MAX_IDLE_MS;
    let delay_key = keys::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS;
    let idle = config.number_of(idle_key);
    let delay = config.number_of(delay_key);
    if idle >= 0 && idle <= delay {
        found.push(Contradiction { keys: vec![idle_key.to_string(), delay_key.to_string()],
            reason: format!(
                "{delay_key}={delay} should always be less than {idle_key}={idle} to prevent failed authentication \
                 responses from timing out"
            ),
        });
    }
}

fn group_times(config: &BrokerConfig, times: [[NumberKey; 3]; 2], found: &mut Vec<Contradiction>) {
    for [least, value, most] in times {
        let why = "no group could have its default";
        for (low, high) in [(least, value), (value, most)] {
            found.extend(out_of_order(config, low, Order::AtMost, high, why));
        }
    }
    let [[_, session, _], [_, heartbeat, _]] = times;
    let why = "a member would be removed between two heartbeats";
    found.extend(out_of_order(config, heartbeat, Order::Below, session, why));
}

/// The rules of [`super::validate_topic_configs`] for the defaults that a broker gives its topics.
fn local_retention(config: &BrokerConfig, found: &mut Vec<Contradiction>) {
    for [total_key, local_key, lag_key] in [
        [
            keys::LOG_RETENTION_MS,
            keys::LOG_LOCAL_RETENTION_MS,
            keys::LOG_REMOTE_COPY_LAG_MS,
        ],
        [
            keys::LOG_RETENTION_BYTES,
            keys::LOG_LOCAL_RETENTION_BYTES,
            keys::LOG_REMOTE_COPY_LAG_BYTES,
        ],
    ] {
        let total = config.number_of(total_key);
        let local = config.number_of(local_key);
        if total >= 0 && local != -2 && (local < 0 || local > total) {
            found.push(Contradiction {
                keys: vec![local_key.to_string(), total_key.to_string()],
                reason: format!("{local} must not be more than {total_key} ({total})"),
            });
        }
        let local = if local == -2 { total } else { local };
        let lag = config.number_of(lag_key);
        if local >= 0 && lag > local {
            found.push(Contradiction {
                keys: vec![lag_key.to_string(), local_key.to_string()],
                reason: format!(
                    "{lag} must not be more than the local retention ({local}): a segment would be deleted before \
                     its copy is due"
                ),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(pairs: &[(&str, &str)]) -> BrokerConfig {
        let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        BrokerConfig {
            file: pairs.iter().map(own).collect(),
            ..BrokerConfig::default()
        }
    }

    #[test]
    fn the_defaults_do_not_contradict_each_other() {
        assert_eq!(contradictions(&BrokerConfig::default()), []);
        let tiered = with(&[("remote.log.storage.system.enable", "true")]);
        assert_eq!(contradictions(&tiered), []);
    }

    #[test]
    fn each_rule_names_the_key_that_is_at_fault() {
        const TIERED: (&str, &str) = ("remote.log.storage.system.enable", "true");
        let cases: &[(&[(&str, &str)], &str)] = &[
            (
                &[("broker.session.timeout.ms", "2000")],
                "broker.heartbeat.interval.ms",
            ),
            (
                &[("replica.lag.time.max.ms", "499")],
                "replica.fetch.wait.max.ms",
            ),
            (
                &[("replica.socket.timeout.ms", "1")],
                "replica.fetch.wait.max.ms",
            ),
            (
                &[("group.max.session.timeout.ms", "1")],
                "group.min.session.timeout.ms",
            ),
            (&[("log.retention.ms", "0")], "log.retention.ms"),
            (&[("log.retention.hours", "0")], "log.retention.ms"),
            (&[("log.retention.minutes", "-7")], "log.retention.ms"),
            (
                &[("group.consumer.assignors", "range,com.example.Own")],
                "group.consumer.assignors",
            ),
            (
                &[("group.consumer.min.session.timeout.ms", "45001")],
                "group.consumer.min.session.timeout.ms",
            ),
            (
                &[("group.consumer.max.heartbeat.interval.ms", "4999")],
                "group.consumer.heartbeat.interval.ms",
            ),
            (
                &[
                    TIERED,
                    ("log.retention.bytes", "10"),
                    ("log.local.retention.bytes", "11"),
                ],
                "log.local.retention.bytes",
            ),
            (
                &[
                    TIERED,
                    ("log.retention.ms", "10"),
                    ("log.local.retention.ms", "-1"),
                ],
                "log.local.retention.ms",
            ),
            (
                &[
                    TIERED,
                    ("log.retention.ms", "10"),
                    ("log.remote.copy.lag.ms", "11"),
                ],
                "log.remote.copy.lag.ms",
            ),
            (&[("max.connections.per.ip", "0")], "max.connections.per.ip"),
            (&[("log.retention.bytes", "0")], "log.retention.bytes"),
            (
                &[("connections.max.idle.ms", "100")],
                "connections.max.idle.ms",
            ),
        ];
        for (pairs, key) in cases {
            let found = contradictions(&with(pairs));
            assert_eq!(found.len(), 1, "{pairs:?}: {found:?}");
            assert_eq!(found[0].keys[0], *key, "{pairs:?}");
        }
        let allowed = [
            ("max.connections.per.ip", "0"),
            ("max.connections.per.ip.overrides", "10.0.0.1:5"),
        ];
        assert_eq!(contradictions(&with(&allowed)), []);
    }
}
