//! The settings of `strandline dev`: its defaults, `KAFKA_…` variables over them, and `--override` over both.

use std::collections::BTreeMap;
use std::path::Path;

use strandline_broker::settings::{Properties, Settings, key_of_variable};
use strandline_metadata::METADATA_TOPIC;
use strandline_metadata::config::broker_or_listener_def;
use strandline_metadata::config::quantity::parse_for_key;

use super::Dev;
use super::security::Secured;
use crate::commands::{environment, parse_overrides, tell_oddities};

/// Short intervals show tiered storage at work.
const DEFAULTS: [(&str, &str); 10] = [
    ("node.id", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("remote.log.storage.system.enable", "true"),
    ("log.remote.storage.enable", "true"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("log.retention.check.interval.ms", "5000"),
    ("strandline.remote.restore.point.interval.ms", "60000"),
    ("strandline.remote.store.create.bucket", "true"),
    ("strandline.table.interval.ms", "2000"),
];

/// The keys that give access to the store of `--remote`.
const STORE_ACCESS: [&str; 4] = ["endpoint", "region", "access.key.id", "secret.access.key"];

/// The parts of the keys that choose directories, stores, listeners, security and the quorum. A shell
/// may have such variables for another broker, whose data `dev` must not touch.
const RESERVED: [&str; 25] = [
    ".dir.",
    ".dirs.",
    ".file.",
    ".audit.",
    ".store.",
    ".storage.system.",
    ".listener.",
    ".listeners.",
    ".http.",
    ".console.",
    ".anonymous.",
    ".ssl.",
    ".sasl.",
    ".security.",
    ".authority.",
    ".super.",
    ".token.",
    ".class.",
    ".providers.",
    ".acl.",
    ".controller.",
    ".roles.",
    ".node.id.",
    ".broker.id.",
    ".cluster.id.",
];

/// The settings that the user has given.
#[derive(Default)]
pub struct Given {
    pub values: BTreeMap<String, String>,
    /// The names of variables, by the reason.
    ignored: BTreeMap<String, Vec<String>>,
}

impl Given {
    pub fn read(dev: &Dev) -> Result<Self, String> {
        let mut given = Self::default();
        for (name, value) in environment() {
            // KAFKA_OPTS, KAFKA_HEAP_OPTS and other names of one word are switches of Kafka's scripts.
            let key = key_of_variable(&name).filter(|key| key.contains('.') || key == "listeners");
            let Some(key) = key.filter(|_| !name.ends_with("_OPTS")) else {
                continue;
            };
            let value = in_base_unit(&key, value);
            if let Some(reason) = objection(&key, &value) {
                given.ignored.entry(reason).or_default().push(name);
            } else {
                given.values.insert(key, value);
            }
        }
        let overrides = parse_overrides(&dev.overrides)?;
        given.values.retain(|key, _| {
            !overrides
                .iter()
                .any(|(other, _)| without_unit(key) == without_unit(other))
        });
        for (key, value) in overrides {
            let value = in_base_unit(&key, value);
            given.values.insert(key, value);
        }
        Ok(given)
    }

    /// `data` is absolute.
    pub(super) fn settings(
        &self,
        dev: &Dev,
        data: &Path,
        secured: Option<&Secured>,
    ) -> Result<Settings, String> {
        for (reason, names) in &self.ignored {
            tracing::warn!("dev ignores {}: {reason}", names.join(", "));
        }
        let protocol = secured.map_or("PLAINTEXT", |_| "SASL_SSL");
        let path = |name: &str| data.join(name).display().to_string();
        let mut own = Vec::from(DEFAULTS.map(|(key, value)| (key, value.to_owned())));
        own.extend([
            ("listeners", format!("{protocol}://{}", dev.listen())),
            ("strandline.http.listener", dev.http().to_owned()),
            ("strandline.registry.listener", dev.registry().to_owned()),
            (
                "strandline.remote.store.url",
                format!("file://{}", path("remote")),
            ),
            ("strandline.remote.cache.dir", path("remote-cache")),
        ]);
        own.extend(
            dev.remote
                .clone()
                .map(|url| ("strandline.remote.store.url", url)),
        );
        own.extend(
            secured
                .iter()
                .flat_map(|secured| secured.properties.clone()),
        );
        let has = |keys: &[&str]| keys.iter().any(|key| self.values.contains_key(*key));
        // Records are as old as their timestamps say, so those of an import would expire at once.
        if !has(&["log.retention.minutes", "log.retention.hours"]) {
            own.push(("log.retention.ms", "-1".to_owned()));
        }
        let mut log_dir = None;
        if !has(&["log.dirs", "log.dir"]) {
            own.push(("log.dirs", path("log")));
            if was_split_at_comma(data) {
                tracing::warn!(
                    "an earlier release split the path of --data at its comma, and the logs stay in those directories; remove the data directory to start afresh"
                );
            } else {
                log_dir = Some(data.join("log"));
            }
        }
        let own = own.into_iter().map(|(key, value)| (key.to_owned(), value));
        let all: Vec<_> = own.chain(self.values.clone()).collect();
        let properties = Properties::load(None, [], &all).map_err(|e| e.to_string())?;
        tell_oddities(&properties);
        Settings::resolve_with_log_dir(&properties, log_dir).map_err(|e| e.to_string())
    }
}

/// `log.retention.ms` and `log.retention.hours` are one setting.
fn without_unit(key: &str) -> &str {
    let stripped = [".ms", ".minutes", ".hours"]
        .iter()
        .find_map(|unit| key.strip_suffix(unit));
    stripped.unwrap_or(key)
}

/// `7d` as milliseconds, and `1GB` as bytes. The setting's own check reports any other value.
fn in_base_unit(key: &str, value: String) -> String {
    parse_for_key(key, &value)
        .and_then(Result::ok)
        .map_or(value, |number| number.to_string())
}

/// The reason why a variable is not applied.
fn objection(key: &str, value: &str) -> Option<String> {
    let Some(def) = broker_or_listener_def(key) else {
        return Some("no such broker setting".into());
    };
    let store_key = key.strip_prefix("strandline.remote.store.");
    let is_reserved = RESERVED
        .iter()
        .any(|part| format!(".{key}.").contains(part))
        && !store_key.is_some_and(|rest| STORE_ACCESS.contains(&rest));
    let counts_replicas = ["replication.factor", "min.isr", "min.insync.replicas"];
    if is_reserved {
        Some(
            "only options and --override choose its directories, stores, listeners and security"
                .into(),
        )
    } else if counts_replicas.iter().any(|end| key.ends_with(end)) && value.trim() != "1" {
        Some("it has a single broker".into())
    } else {
        def.validate(value).err()
    }
}

/// Whether a release up to 0.1.2 has run here, and has taken the parts of the path for log directories.
fn was_split_at_comma(data: &Path) -> bool {
    let first = data.to_str().and_then(|path| path.split_once(','));
    first.is_some_and(|(first, _)| Path::new(first.trim()).join(METADATA_TOPIC).exists())
        && data.join("remote-cache").exists()
        && !data.join("log").exists()
}
