//! The subscriptions of `kafka-client-metrics`, and the metrics that they ask of one client.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use regex::Regex;
use strandline_coordinator::pattern;
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_wire::ErrorCode;
use uuid::Uuid;

use crate::Call;

const DEFAULT_INTERVAL_MS: i32 = 300_000;
const ALL_METRICS: &str = "*";

type Configs = BTreeMap<String, String>;
/// The client attributes that must match. An invalid pattern matches nothing.
type Selectors = Vec<(String, Option<Regex>)>;

/// The subscriptions of one metadata image, with their patterns compiled.
#[derive(Default)]
pub(super) struct Subscriptions {
    applied_index: u64,
    each: Vec<(Configs, Selectors)>,
}

/// The union of the subscriptions that match a client.
pub(super) struct ClientSubscription {
    /// Changes with the other fields.
    pub id: i32,
    pub prefixes: BTreeSet<String>,
    pub interval_ms: i32,
}

impl ClientSubscription {
    pub fn covers(&self, metric: &str) -> bool {
        self.prefixes
            .iter()
            .any(|prefix| prefix == ALL_METRICS || metric.starts_with(prefix))
    }
}

/// The id as Kafka's clients show it.
pub(super) fn instance_text(instance: Uuid) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(instance)
}

fn list<'a>(configs: &'a Configs, key: &str) -> impl Iterator<Item = &'a str> {
    let items = configs
        .get(key)
        .into_iter()
        .flat_map(|list| list.split(','));
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// Rejects a value of `match` with a pattern that does not compile.
pub fn check_patterns(selectors: &str) -> Result<(), (ErrorCode, String)> {
    for selector in selectors.split(',').map(str::trim) {
        if let Some(Err(error)) = selector
            .split_once('=')
            .map(|(_, expression)| pattern::compile(expression.trim()))
        {
            let shown: String = selector.chars().take(200).collect();
            let message = format!(
                "Illegal client matching pattern: {shown} ({})",
                pattern::reason(&error)
            );
            return Err((ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

impl Subscriptions {
    /// Compiles the patterns again if a subscription has changed.
    pub fn follow(&mut self, image: &ClusterImage) {
        if std::mem::replace(&mut self.applied_index, image.applied_index) == image.applied_index {
            return;
        }
        let resources = image
            .config_resources()
            .filter(|resource| matches!(resource, ConfigResource::ClientMetrics(_)));
        let all: Vec<_> = resources
            .map(|resource| image.configs(resource))
            .filter(|configs| !configs.is_empty())
            .collect();
        if self
            .each
            .iter()
            .map(|(configs, _)| configs)
            .eq(all.iter().copied())
        {
            return;
        }
        let compile = |(subject, expression): (&str, &str)| {
            let compiled = pattern::compile(expression.trim()).inspect_err(|error| {
                tracing::warn!(%error, "a client metrics subscription has an invalid pattern, and matches no client");
            });
            (subject.trim().to_owned(), compiled.ok())
        };
        let each = all.into_iter().map(|configs| {
            (
                configs.clone(),
                list(configs, "match")
                    .filter_map(|each| each.split_once('='))
                    .map(compile)
                    .collect(),
            )
        });
        self.each = each.collect();
    }

    pub fn of_client(&self, call: &Call, instance: Uuid) -> ClientSubscription {
        let value = |subject: &str| match subject {
            "client_id" => call.client_id.to_string(),
            "client_instance_id" => instance_text(instance),
            "client_software_name" => call.peer.software().0.to_owned(),
            "client_software_version" => call.peer.software().1.to_owned(),
            "client_source_address" => call.peer.host.trim_start_matches('/').to_owned(),
            _ => call.peer.port.to_string(),
        };
        let (mut prefixes, mut interval_ms) = (BTreeSet::new(), None);
        for (configs, patterns) in &self.each {
            if patterns.iter().all(|(subject, regex)| {
                regex
                    .as_ref()
                    .is_some_and(|regex| regex.is_match(&value(subject)))
            }) {
                prefixes.extend(list(configs, "metrics").map(str::to_owned));
                let own = list(configs, "interval.ms")
                    .find_map(|ms| ms.parse().ok())
                    .unwrap_or(DEFAULT_INTERVAL_MS);
                interval_ms = Some(own.min(interval_ms.unwrap_or(own)));
            }
        }
        if prefixes.contains(ALL_METRICS) {
            prefixes = [ALL_METRICS.to_owned()].into();
        }
        let interval_ms = interval_ms.unwrap_or(DEFAULT_INTERVAL_MS);
        let id = crc32c::crc32c(format!("{prefixes:?} {interval_ms} {instance}").as_bytes()) as i32;
        ClientSubscription {
            id,
            prefixes,
            interval_ms,
        }
    }
}
