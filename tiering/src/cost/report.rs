//! The output of `strandline tier cost`: each topic's price, and the changes that would save most.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use strandline_metadata::config::{RELAY_KEY, STORAGE_CLASS_KEY, storage_classes};
use strandline_types::is_internal_topic;

use super::budget::{Archive, CheckBudget};
use super::error::CostQueryError;
use super::estimate::{Dollars, Estimate, GB, request_dollars};
use super::format::{FormatEffect, conversion_note};
use super::relay::{RelayEffect, RelayLoad};
use super::settings::{CostSettings, WhatIf};
use super::usage::{ClusterUsage, MeasuredUsage, TopicUsage};

const SAVINGS: usize = 3;
const MAX_OBSTACLES: usize = 100;
const RELAY_EFFECT: &str = "followers in other zones read from the bucket, and each produce request takes about 300 ms longer";
const DIRECT_EFFECT: &str = "direct replication costs less than the relay's requests, which end once no topic has the setting";
const FREE_TRAFFIC: &str = "cross-zone traffic is free, and its requests are not";
const RELAY_LOSS: &str = "its requests cost more than the traffic that they replace";
/// The checks of a store at the start fail on purpose.
const EXPECTED_FAILURES: u64 = 10;
/// A saving is worth a line from so many dollars on, or from this share of a smaller bill.
const MIN_SAVING: f64 = 0.005;
const MIN_SAVING_SHARE: f64 = 0.001;
/// Larger segments save hardly any more requests.
const LARGE_SEGMENT_BYTES: i64 = 128 << 20;
const HOUR_MS: i64 = 3_600_000;
/// The retention that is suggested in place of an unlimited one.
const QUARTER_MS: i64 = 90 * 24 * HOUR_MS;
/// Never suggested, because they are less durable.
const REDUCED_CLASSES: [&str; 2] = ["ONEZONE_IA", "REDUCED_REDUNDANCY"];

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct CostReport {
    pub prices_date: String,
    pub prices_source: String,
    /// The shortest period of a broker, and that of each.
    pub period_seconds: f64,
    pub broker_periods: BTreeMap<i32, f64>,
    pub partial: bool,
    pub missing: Vec<String>,
    pub what_if: WhatIf,
    /// The most expensive first.
    pub topics: Vec<TopicCost>,
    /// The cost of no topic; 0 in the report of one topic.
    pub other_dollars_per_month: f64,
    pub dollars_per_month: f64,
    /// These three are measured in the whole cluster.
    pub bucket_bytes: u64,
    pub put_requests: u64,
    pub get_requests: u64,
    /// The failed ones among `put_requests`.
    pub failed_put_requests: u64,
    pub savings: Vec<Saving>,
    /// The reasons why the relay saves less than it could.
    pub relay_notes: Vec<String>,
    /// The effects of a change of the format, and its costs that occur once.
    #[doc(hidden)]
    pub format_notes: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TopicCost {
    pub topic: String,
    pub storage_class: Option<String>,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub restore_point_bytes: u64,
    pub dollars: Dollars,
    pub dollars_per_month: f64,
    pub dollars_per_month_without_tiering: f64,
    pub projected_dollars_per_month: f64,
    /// Contained in the amounts above.
    pub relay_saving_dollars_per_month: f64,
    /// Without the changes of `what_if`.
    pub current_dollars_per_month: f64,
    pub current_projected_dollars_per_month: f64,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Saving {
    pub topic: String,
    /// At the projected size.
    pub dollars_per_month: f64,
    pub effect: &'static str,
    pub command: String,
}

impl CostReport {
    /// Of one topic, or of all. `what_if` leaves internal topics alone.
    #[doc(hidden)]
    pub fn compute(
        measured: &MeasuredUsage,
        topic: Option<&str>,
        what_if: WhatIf,
    ) -> Result<Self, CostQueryError> {
        let MeasuredUsage {
            usage: cluster,
            checks,
            relay,
            formats,
        } = measured;
        if let Some(topic) = topic.filter(|topic| is_internal_topic(topic) && !what_if.is_empty()) {
            return Err(CostQueryError::InternalTopic(topic.into()));
        }
        let prices = &cluster.prices;
        let is_reported = |name: &str| topic.is_none_or(|topic| topic == name);
        let is_changed = |name: &str| is_reported(name) && !is_internal_topic(name);
        let changed_settings = cluster.topics.iter().map(|usage| match &usage.settings {
            own if is_changed(&usage.topic) => what_if.apply(own, &cluster.provider),
            own => Ok(own.clone()),
        });
        let changed_settings = changed_settings.collect::<Result<Vec<_>, _>>()?;
        let own_settings = cluster.topics.iter().map(|usage| &usage.settings);
        let is_relayed = |usage: &TopicUsage| {
            what_if
                .relays()
                .filter(|_| is_changed(&usage.topic))
                .unwrap_or(relay.is_enabled(usage))
        };
        let own_load = RelayLoad::of(
            relay,
            cluster
                .topics
                .iter()
                .filter(|usage| relay.is_enabled(usage)),
        );
        let load = RelayLoad::of(
            relay,
            cluster.topics.iter().filter(|usage| is_relayed(usage)),
        );
        let effect = |usage: &TopicUsage| match (relay.is_enabled(usage), is_relayed(usage)) {
            (_, false) => RelayEffect::default(),
            (true, true) => load.measured(usage),
            (false, true) => load.predicted(usage),
        };
        let format = |usage: &TopicUsage, wants_parquet: Option<bool>| {
            let wants_parquet = wants_parquet.filter(|_| is_changed(&usage.topic));
            FormatEffect::of(formats.get(&usage.topic), wants_parquet)
        };
        let own_format = |usage: &TopicUsage| format(usage, None);
        let own = estimates(cluster, checks, own_settings, own_format, |usage| {
            if relay.is_enabled(usage) {
                load.measured(usage)
            } else {
                RelayEffect::default()
            }
        });
        let new_format = |usage: &TopicUsage| format(usage, what_if.wants_parquet());
        let changed = estimates(cluster, checks, changed_settings.iter(), new_format, effect);
        let converted = cluster.topics.iter().filter(|one| is_changed(&one.topic));
        let format_notes = converted.filter_map(|usage| {
            let class = prices.class(usage.settings.storage_class.as_deref());
            conversion_note(
                usage,
                formats.get(&usage.topic),
                what_if.wants_parquet()?,
                class,
            )
        });
        let format_notes = format_notes.take(MAX_OBSTACLES).collect();
        let relayed = changed
            .iter()
            .filter(|one| is_reported(&one.usage.topic) && is_relayed(one.usage));
        let obstacles = relayed.filter_map(|one| {
            let loss = || (one.relay_saving() < 0.0).then(|| RELAY_LOSS.into());
            let free = (prices.cross_zone_gb <= 0.0).then(|| FREE_TRAFFIC.into());
            let reason = free.or_else(|| load.obstacle(one.usage)).or_else(loss)?;
            Some(format!(
                "{RELAY_KEY} saves nothing on {}: {reason}",
                one.usage.topic
            ))
        });
        let relay_notes = relay
            .notes
            .iter()
            .cloned()
            .chain(obstacles.take(MAX_OBSTACLES))
            .collect();
        let mut topics = Vec::new();
        let mut savings = Vec::new();
        for (own, changed) in own.iter().zip(&changed) {
            topics.extend(is_reported(&own.usage.topic).then(|| TopicCost::new(own, changed)));
            if is_changed(&own.usage.topic) {
                savings.extend(savings_of(own, cluster));
                savings.extend(if relay.is_enabled(own.usage) {
                    let change = format!("{RELAY_KEY}=false");
                    Saving::of(own, cluster, -own.relay_saving(), &change, DIRECT_EFFECT)
                } else {
                    let relayed = Estimate {
                        relay: own_load.predicted_with(own.usage),
                        ..*own
                    };
                    let change = format!("{RELAY_KEY}=true");
                    Saving::of(own, cluster, relayed.relay_saving(), &change, RELAY_EFFECT)
                });
            }
        }
        if let Some(topic) = topic.filter(|_| topics.is_empty()) {
            return Err(CostQueryError::UnknownTopic(topic.into()));
        }
        topics.sort_by(|a, b| b.dollars_per_month.total_cmp(&a.dollars_per_month));
        savings.sort_by(|a, b| b.dollars_per_month.total_cmp(&a.dollars_per_month));
        let bill: f64 = topics
            .iter()
            .map(|topic| topic.current_projected_dollars_per_month)
            .sum();
        savings.retain(|saving| saving.dollars_per_month > MIN_SAVING.min(bill * MIN_SAVING_SHARE));
        let mut named = BTreeSet::new();
        savings.retain(|saving| {
            named.len() < SAVINGS && named.insert((saving.topic.clone(), saving.effect))
        });
        let other = if topic.is_some() {
            0.0
        } else {
            cluster.other_bytes as f64 / GB * prices.bucket_gb_month
                + request_dollars(cluster.other, prices.class(None))
        };
        let mut report = Self {
            prices_date: prices.date.clone(),
            prices_source: prices.source.clone(),
            period_seconds: cluster
                .periods
                .values()
                .copied()
                .reduce(f64::min)
                .unwrap_or(0.0),
            broker_periods: cluster.periods.clone(),
            partial: !cluster.missing.is_empty(),
            missing: cluster.missing.clone(),
            what_if,
            other_dollars_per_month: other,
            dollars_per_month: other
                + topics
                    .iter()
                    .map(|topic| topic.dollars_per_month)
                    .sum::<f64>(),
            topics,
            bucket_bytes: cluster
                .topics
                .iter()
                .flat_map(|usage| [usage.stored.remote_bytes(), usage.stored.restore_points])
                .fold(cluster.other_bytes, u64::saturating_add),
            put_requests: cluster.put_requests,
            get_requests: cluster.get_requests,
            failed_put_requests: cluster.failed_put_requests,
            savings,
            relay_notes,
            format_notes,
        };
        if report.has_failing_uploads() {
            report.savings.clear();
        }
        Ok(report)
    }

    /// Whether more than a tenth of the PUT-class requests failed. Retries then distort the rates that savings are
    /// computed from.
    pub fn has_failing_uploads(&self) -> bool {
        self.failed_put_requests > (self.put_requests / 10).max(EXPECTED_FAILURES)
    }
}

impl TopicCost {
    fn new(own: &Estimate<'_>, changed: &Estimate<'_>) -> Self {
        let sizes = changed.present();
        let dollars = changed.dollars(changed.next_month());
        Self {
            topic: own.usage.topic.clone(),
            storage_class: changed.settings.storage_class.clone(),
            local_bytes: sizes.local as u64,
            remote_bytes: sizes.remote as u64,
            restore_point_bytes: own.usage.stored.restore_points,
            dollars,
            dollars_per_month: dollars.total(),
            dollars_per_month_without_tiering: changed.without_tiering(),
            projected_dollars_per_month: changed.dollars(changed.projected()).total(),
            relay_saving_dollars_per_month: changed.relay_saving(),
            current_dollars_per_month: own.dollars(own.next_month()).total(),
            current_projected_dollars_per_month: own.dollars(own.projected()).total(),
        }
    }
}

/// All topics, each with one of `settings`.
fn estimates<'a>(
    cluster: &'a ClusterUsage,
    checks: &'a CheckBudget,
    settings: impl Iterator<Item = &'a CostSettings>,
    format: impl Fn(&TopicUsage) -> FormatEffect,
    relay: impl Fn(&TopicUsage) -> RelayEffect,
) -> Vec<Estimate<'a>> {
    let topics = cluster
        .topics
        .iter()
        .zip(settings)
        .map(|(usage, settings)| Estimate {
            usage,
            settings,
            prices: &cluster.prices,
            checks,
            others: Archive::default(),
            relay: relay(usage),
            format: format(usage),
        });
    let mut topics: Vec<_> = topics.collect();
    let archive = |one: &Estimate<'_>| one.archive(one.next_month());
    let all: Archive = topics.iter().map(archive).sum();
    for one in &mut topics {
        one.others = all - archive(one);
    }
    topics
}

impl Saving {
    fn of(
        own: &Estimate<'_>,
        cluster: &ClusterUsage,
        saved: f64,
        change: &str,
        effect: &'static str,
    ) -> Option<Self> {
        let topic = &own.usage.topic;
        (saved > 0.0).then(|| Self {
            topic: topic.clone(),
            dollars_per_month: saved,
            effect,
            command: format!(
                "kafka-configs.sh --bootstrap-server {} --alter --entity-type topics --entity-name={topic} --add-config {change}",
                cluster.bootstrap_server
            ),
        })
    }
}

fn savings_of(own: &Estimate<'_>, cluster: &ClusterUsage) -> Vec<Saving> {
    let before = own.dollars(own.projected()).total();
    let saving = |(change, effect): (String, _)| {
        let settings = &WhatIf::from_pairs(&change)
            .ok()?
            .apply(own.settings, &cluster.provider)
            .ok()?;
        let changed = Estimate { settings, ..*own };
        let saved = before - changed.dollars(changed.projected()).total();
        Saving::of(own, cluster, saved, &change, effect)
    };
    candidates(own.settings, &cluster.provider)
        .into_iter()
        .filter_map(saving)
        .collect()
}

/// Changes that a broker accepts, each with its effect.
fn candidates(settings: &CostSettings, provider: &str) -> Vec<(String, &'static str)> {
    let mut changes = Vec::new();
    if settings.is_read_only {
        return changes;
    }
    if !(0..=HOUR_MS).contains(&settings.retention_ms) {
        let enable = if settings.is_tiered {
            ""
        } else {
            "remote.storage.enable=true,"
        };
        changes.push((
            format!("{enable}local.retention.ms={HOUR_MS}"),
            "consumers that lag by more than an hour read from the bucket",
        ));
    }
    if settings.is_tiered {
        changes.push((
            format!(
                "segment.ms={},segment.bytes={}",
                settings.segment_ms.max(HOUR_MS),
                settings.segment_bytes.max(LARGE_SEGMENT_BYTES)
            ),
            "larger segments need fewer requests, and reach the bucket later",
        ));
        let classes = storage_classes(if ["gs", "az"].contains(&provider) {
            provider
        } else {
            "s3"
        })
        .into_iter()
        .filter(|class| !REDUCED_CLASSES.contains(class));
        changes.extend(classes.map(|class| {
            (
                format!("{STORAGE_CLASS_KEY}={class}"),
                "new segments get another storage class, which the store must offer",
            )
        }));
    }
    if settings.expires {
        let shorter = if settings.retention_ms < 0 {
            QUARTER_MS
        } else {
            settings.retention_ms / 2
        };
        let local = if settings.local_retention_ms == -1 || settings.local_retention_ms > shorter {
            ",local.retention.ms=-2"
        } else {
            ""
        };
        changes.push((
            format!("retention.ms={shorter}{local}"),
            if settings.retention_ms < 0 {
                "DELETES the records that are older than 90 days"
            } else {
                "halves the retention, and DELETES the older records"
            },
        ));
    }
    changes
}
