//! The last hour of the cluster's traffic, or of one topic's: the sum of the brokers' histories.

use futures::future::join_all;
use serde::Deserialize;
use serde_json::json;
use strandline_api::traffic::{Rates, STEP_MS, STEPS};
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_security::authorizer::Resource;
use strandline_types::BrokerId;
use strandline_types::acl::AclOperation;

use super::warnings::Warnings;
use super::{Reply, UserClient};

/// Brokers that start together may differ by this many steps.
const TOLERATED_STEPS: usize = 2;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TrafficQuery {
    topic: Option<String>,
}

impl UserClient {
    pub async fn describe_traffic(self, query: TrafficQuery) -> Reply {
        let topic = if let Some(name) = &query.topic {
            Some(self.topic(name)?.id)
        } else {
            self.require(AclOperation::Describe, Resource::CLUSTER)?;
            None
        };
        let image = self.image();
        let mut warnings = Warnings::default();
        let mut brokers = self.live_brokers();
        for down in image.brokers.keys().filter(|id| !brokers.contains(id)) {
            warnings.add(format!(
                "broker {down} is down, so the charts lack its traffic"
            ));
        }
        if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 && brokers.len() > 1 {
            let own = BrokerId(self.services().node.id());
            brokers = vec![own];
            warnings.add(format!(
                "below {STRANDLINE_VERSION} {LEVEL_4}, the charts have only the traffic of broker {own}"
            ));
        }
        let calls = brokers.iter().map(|id| self.handler.traffic(*id, topic));
        let reports = brokers.iter().zip(join_all(calls).await);
        let reports = reports.filter_map(|(id, report)| Some((*id, warnings.note(report)?)));
        let reports: Vec<_> = reports.collect();
        let sums = sum(&reports, &mut warnings);
        let series =
            |read: fn(Rates) -> f32| sums.iter().map(|sum| sum.map(read)).collect::<Vec<_>>();
        Ok(json!({
            "step_ms": STEP_MS,
            "bytes_in": series(|rates| rates.bytes_in),
            "bytes_out": series(|rates| rates.bytes_out),
            "remote_bytes": series(|rates| rates.remote_bytes),
            "copy_lag_bytes": series(|rates| rates.copy_lag_bytes),
            "warnings": warnings,
        }))
    }
}

/// The last step is unknown until every broker has a sample in it. Earlier steps have the brokers
/// that know them.
fn sum(reports: &[(BrokerId, Vec<Option<Rates>>)], warnings: &mut Warnings) -> Vec<Option<Rates>> {
    let sums: Vec<_> = (0..STEPS)
        .map(|step| {
            let known = || reports.iter().filter_map(|(_, steps)| *steps.get(step)?);
            let is_shown = step < STEPS - 1 || known().count() == reports.len();
            known().reduce(Rates::plus).filter(|_| is_shown)
        })
        .collect();
    for (broker, steps) in reports {
        let missing = sums
            .iter()
            .zip(steps)
            .filter(|(sum, own)| sum.is_some() && own.is_none());
        let missing = missing.count();
        if missing > TOLERATED_STEPS {
            warnings.add(format!(
                "the charts lack {} minutes of broker {broker}, which has restarted, stalled, or too many active topics",
                (missing as u64 * STEP_MS).div_ceil(60_000)
            ));
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_broker_is_named_and_a_late_sample_makes_no_dip() {
        let mut rates = Rates::default();
        rates.bytes_in = 1.0;
        let known_in = |known: std::ops::Range<usize>| {
            (0..STEPS)
                .map(|step| known.contains(&step).then_some(rates))
                .collect()
        };
        let reports = [
            (BrokerId(1), known_in(1..STEPS)),
            (BrokerId(2), known_in(11..STEPS - 1)),
        ];
        let mut warnings = Warnings::default();
        let sums = sum(&reports, &mut warnings);
        let shown = [0, 1, 11, STEPS - 1].map(|step| sums[step].map(|rates| rates.bytes_in));
        assert_eq!(shown, [None, Some(1.0), Some(2.0), None]);
        let warning = warnings.into_result().unwrap_err().to_string();
        assert!(warning.contains("5 minutes of broker 2"), "{warning}");
    }
}
