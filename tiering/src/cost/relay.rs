//! The effect of `strandline.relay.enable` on a topic's price: measured where the topic has the
//! setting, and predicted from its leaders' rates elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::usage::{TopicUsage, Traffic};

/// A broker writes a relay object early once it has so many bytes.
pub const RELAY_OBJECT_BYTES: usize = 8 << 20;
/// References and fallbacks still cross zones.
const RELAYED_SHARE: f64 = 0.97;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RelayUsage {
    pub interval_seconds: f64,
    pub min_bytes_per_second: f64,
    /// The measured requests of all brokers, per second.
    pub requests: Traffic,
    pub topics: BTreeMap<String, TopicRelay>,
    /// The brokers' own observations, for an operator.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicRelay {
    pub is_enabled: bool,
    /// The measured cross-zone bytes per second that the relay saves.
    pub saved: f64,
    /// The reason why the setting can save nothing.
    pub obstacle: Option<String>,
    pub leaders: BTreeMap<i32, RelayLeader>,
}

/// A broker's part of a topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RelayLeader {
    /// Of the partitions with a follower in another rack.
    pub partitions: u64,
    /// Their replicas in other racks, and the brokers of those.
    pub replicas: u64,
    pub followers: BTreeSet<i32>,
}

/// Per second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RelayEffect {
    pub saved: f64,
    pub requests: Traffic,
}

/// The relayed bytes per second and the followers of each leader, for a set of topics.
pub(super) struct RelayLoad<'a> {
    relay: &'a RelayUsage,
    leaders: BTreeMap<i32, (f64, BTreeSet<i32>)>,
    saved: f64,
}

impl<'a> RelayLoad<'a> {
    pub fn of(relay: &'a RelayUsage, topics: impl Iterator<Item = &'a TopicUsage>) -> Self {
        let mut leaders = BTreeMap::<_, (f64, BTreeSet<_>)>::new();
        for (id, rate, leader) in topics.flat_map(|topic| relay.leaders(topic)) {
            let (total, followers) = leaders.entry(id).or_default();
            *total += rate;
            followers.extend(&leader.followers);
        }
        let saved = relay.topics.values().map(|topic| topic.saved).sum();
        Self {
            relay,
            leaders,
            saved,
        }
    }

    /// The requests are split by the bytes that they save.
    pub fn measured(&self, topic: &TopicUsage) -> RelayEffect {
        let saved = self
            .relay
            .topics
            .get(&topic.topic)
            .map_or(0.0, |topic| topic.saved);
        let requests = self.relay.requests * (saved / self.saved.max(f64::MIN_POSITIVE));
        RelayEffect { saved, requests }
    }

    /// For a topic of the set.
    pub fn predicted(&self, topic: &TopicUsage) -> RelayEffect {
        self.predict(topic, |_| 0.0)
    }

    /// For a topic that joins the set.
    pub fn predicted_with(&self, topic: &TopicUsage) -> RelayEffect {
        self.predict(topic, |own| own)
    }

    fn predict(&self, topic: &TopicUsage, added: impl Fn(f64) -> f64) -> RelayEffect {
        let mut effect = RelayEffect::default();
        for (id, own, leader) in self.relay.leaders(topic) {
            let (rate, followers) = self.leaders.get(&id).cloned().unwrap_or_default();
            let rate = rate + added(own);
            if own > 0.0 && rate >= self.relay.min_bytes_per_second {
                let objects = self
                    .relay
                    .interval_seconds
                    .recip()
                    .max(rate / RELAY_OBJECT_BYTES as f64);
                let puts = objects * own / rate;
                effect.requests.puts += puts;
                effect.requests.gets += puts * followers.union(&leader.followers).count() as f64;
                effect.saved +=
                    own * RELAYED_SHARE * leader.replicas as f64 / leader.partitions as f64;
            }
        }
        effect
    }

    /// The reason why the relay saves nothing for a topic of the set.
    pub fn obstacle(&self, topic: &TopicUsage) -> Option<String> {
        let known = self
            .relay
            .topics
            .get(&topic.topic)
            .and_then(|own| own.obstacle.clone());
        let is_slow = self.predicted(topic).saved + self.measured(topic).saved <= 0.0;
        known.or_else(|| {
            is_slow
                .then(|| "if its partitions are equally busy, its leaders get less than strandline.relay.min.bytes.per.second".into())
        })
    }
}

impl RelayUsage {
    pub(super) fn is_enabled(&self, topic: &TopicUsage) -> bool {
        self.topics
            .get(&topic.topic)
            .is_some_and(|own| own.is_enabled)
    }

    /// With the bytes per second of each. All partitions count as equally busy.
    fn leaders<'a>(
        &'a self,
        topic: &TopicUsage,
    ) -> impl Iterator<Item = (i32, f64, &'a RelayLeader)> + use<'a> {
        let rate = topic.ingest / topic.partitions.max(1) as f64;
        let own = self
            .topics
            .get(&topic.topic)
            .filter(|own| own.obstacle.is_none());
        let leaders = own.into_iter().flat_map(|own| &own.leaders);
        leaders.map(move |(id, leader)| (*id, rate * leader.partitions as f64, leader))
    }
}

#[cfg(test)]
mod tests {
    use strandline_metadata::config::BrokerConfig;

    use super::super::{CostReport, MeasuredUsage, PriceSheet, WhatIf};
    use super::*;

    /// The example of `docs/COST.md`: six brokers in three zones.
    fn example(ingest: f64) -> MeasuredUsage {
        let mut measured = MeasuredUsage::default();
        measured.usage.prices = PriceSheet::built_in(&BrokerConfig::default()).unwrap();
        measured.usage.topics.push(TopicUsage {
            topic: "t".into(),
            partitions: 60,
            ingest,
            cross_zone: ingest * (2.0 + 2.0 / 3.0),
            ..TopicUsage::default()
        });
        let leader = |id: i32| {
            let followers = (0..6).filter(|other| other % 3 != id % 3).collect();
            (
                id,
                RelayLeader {
                    partitions: 10,
                    replicas: 20,
                    followers,
                },
            )
        };
        let topic = TopicRelay {
            leaders: (0..6).map(leader).collect(),
            ..TopicRelay::default()
        };
        measured.relay.topics.insert("t".into(), topic);
        measured.relay.interval_seconds = 0.25;
        measured.relay.min_bytes_per_second = 1e6;
        measured
    }

    fn report(measured: &MeasuredUsage, value: &str) -> CostReport {
        let what_if = WhatIf::parse(&format!("strandline.relay.enable={value}")).unwrap();
        CostReport::of(measured, None, what_if).unwrap()
    }

    #[test]
    fn the_saving_is_the_replication_less_the_requests_and_is_suggested() {
        let mut measured = example(30e6);
        let predicted = report(&measured, "true");
        let topic = &predicted.topics[0];
        // 97 % of $2 937, less $315 for PUTs and $101 for GETs.
        assert_eq!(topic.relay_saving_dollars_per_month.round(), 2433.0);
        assert_eq!(
            (topic.current_dollars_per_month - topic.dollars_per_month).round(),
            2433.0
        );
        let suggested = predicted
            .savings
            .iter()
            .find(|saving| saving.command.ends_with("strandline.relay.enable=true"));
        assert_eq!(suggested.unwrap().dollars_per_month.round(), 2433.0);

        let own = measured.relay.topics.get_mut("t").unwrap();
        (own.is_enabled, own.saved) = (true, 30e6);
        measured.relay.requests.puts = 24.0;
        let [kept, ended] = ["true", "false"].map(|value| report(&measured, value));
        assert_eq!(
            kept.topics[0].relay_saving_dollars_per_month.round(),
            1153.0
        );
        assert_eq!(
            (ended.dollars_per_month - kept.dollars_per_month).round(),
            1153.0
        );
    }

    fn in_cloud(url: &str, ingest: f64) -> MeasuredUsage {
        let config = BrokerConfig {
            dynamic: [("strandline.remote.store.url".into(), url.into())].into(),
            ..BrokerConfig::default()
        };
        let mut measured = example(ingest);
        measured.usage.prices = PriceSheet::built_in(&config).unwrap();
        measured
    }

    /// The dollars of the advice to give the setting this value.
    fn advice(measured: &MeasuredUsage, value: &str) -> Option<f64> {
        let report = CostReport::of(measured, None, WhatIf::default()).unwrap();
        let change = format!("strandline.relay.enable={value}");
        let mut savings = report.savings.iter();
        let advised = savings.find(|saving| saving.command.ends_with(&change))?;
        Some(advised.dollars_per_month.round())
    }

    #[test]
    fn each_cloud_bills_its_own_cross_zone_price_and_gets_the_relay_only_for_a_saving() {
        for (url, cross_zone, at_30_mb, at_9_mb) in [
            ("s3://b", 3916.0, Some(2433.0), Some(438.0)),
            ("gs://b", 1958.0, Some(1008.0), Some(11.0)),
            ("az://b", 0.0, None, None),
        ] {
            let busy = in_cloud(url, 30e6);
            let billed = report(&busy, "false").topics[0].dollars.cross_zone;
            assert_eq!(billed.round(), cross_zone, "{url}");
            assert_eq!(advice(&busy, "true"), at_30_mb, "{url}");
            assert_eq!(advice(&in_cloud(url, 9e6), "true"), at_9_mb, "{url}");
        }
        assert_eq!(advice(&in_cloud("s3://b", 7e6), "true"), Some(248.0));
        assert_eq!(advice(&in_cloud("gs://b", 7e6), "true"), None);
        let notes = report(&in_cloud("az://b", 30e6), "true").relay_notes;
        assert!(notes[0].contains("cross-zone traffic is free"));
    }

    #[test]
    fn a_relay_that_loses_money_is_advised_against() {
        for (url, saving) in [("s3://b", None), ("az://b", Some(315.0))] {
            let mut measured = in_cloud(url, 30e6);
            let own = measured.relay.topics.get_mut("t").unwrap();
            (own.is_enabled, own.saved) = (true, 58e6);
            measured.relay.requests.puts = 24.0;
            assert_eq!(advice(&measured, "false"), saving, "{url}");
        }
    }

    #[test]
    fn a_slow_topic_saves_nothing_and_the_report_says_so() {
        let slow = report(&example(5e6), "true");
        assert_eq!(slow.topics[0].relay_saving_dollars_per_month, 0.0);
        assert!(slow.relay_notes[0].contains("min.bytes.per.second"));
        let mut one_follower = example(6.1e6);
        let leaders = &mut one_follower.relay.topics.get_mut("t").unwrap().leaders;
        leaders.values_mut().for_each(|leader| leader.replicas = 10);
        assert!(
            report(&one_follower, "true").relay_notes[0]
                .ends_with("cost more than the traffic that they replace")
        );
        assert!(
            slow.savings
                .iter()
                .all(|saving| !saving.command.contains("relay"))
        );
    }
}
