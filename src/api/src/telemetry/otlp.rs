//! Turns the gauges and sums of OpenTelemetry's `MetricsData` into Prometheus series.
//!
//! The structures have only the fields that are read, with the numbers of `metrics.proto` 1.0.

use std::collections::BTreeMap;

use prost::{DecodeError, Message};

/// The longest name, label or label value.
pub(super) const MAX_TEXT_BYTES: usize = 256;
const MAX_LABELS: usize = 12;
const MAX_SERIES_PER_PUSH: usize = 2000;
const PREFIX: &str = "kafka_client_";
/// The broker sets these labels itself, and Prometheus the last two.
const RESERVED: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "principal",
    "job",
    "instance",
];

#[derive(Debug, PartialEq)]
pub struct Series {
    /// Ends in `_total` for a counter.
    pub name: String,
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

#[derive(Message)]
struct MetricsData {
    #[prost(message, repeated, tag = 1)]
    resource_metrics: Vec<ResourceMetrics>,
}

#[derive(Message)]
struct ResourceMetrics {
    #[prost(message, optional, tag = 1)]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = 2)]
    scope_metrics: Vec<ScopeMetrics>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = 1)]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeMetrics {
    #[prost(message, repeated, tag = 2)]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(message, optional, tag = 5)]
    gauge: Option<Points>,
    #[prost(message, optional, tag = 7)]
    sum: Option<Points>,
}

#[derive(Message)]
struct Points {
    #[prost(message, repeated, tag = 1)]
    data_points: Vec<Point>,
    /// Only a sum has this field.
    #[prost(bool, tag = 3)]
    is_monotonic: bool,
}

#[derive(Message)]
struct Point {
    #[prost(double, optional, tag = 4)]
    as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = 6)]
    as_int: Option<i64>,
    #[prost(message, repeated, tag = 7)]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(message, optional, tag = 2)]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = 1)]
    text: Option<String>,
    #[prost(int64, optional, tag = 3)]
    number: Option<i64>,
}

/// The series of the metrics that `is_wanted`, and the number of those that exceed a limit.
pub(super) fn decode(
    bytes: &[u8],
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(Vec<Series>, usize), DecodeError> {
    let (mut all, mut dropped) = (BTreeMap::new(), 0);
    for resource in MetricsData::decode(bytes)?.resource_metrics {
        let common = resource.resource.unwrap_or_default().attributes;
        let metrics = resource
            .scope_metrics
            .into_iter()
            .flat_map(|scope| scope.metrics);
        for metric in metrics.filter(|metric| is_wanted(&metric.name)) {
            let Some(points) = metric.sum.or(metric.gauge) else {
                dropped += 1;
                continue;
            };
            let name =
                (metric.name.len() <= MAX_TEXT_BYTES).then(|| metric_name(&metric.name, &points));
            for point in &points.data_points {
                let value = point.as_double.or(point.as_int.map(|value| value as f64));
                match (&name, labels(&common, &point.attributes), value) {
                    (Some(name), Some(labels), Some(value)) if all.len() < MAX_SERIES_PER_PUSH => {
                        all.insert((name.clone(), labels), value);
                    }
                    _ => dropped += 1,
                }
            }
        }
    }
    let series = all.into_iter().map(|((name, labels), value)| Series {
        name,
        labels,
        value,
    });
    Ok((series.collect(), dropped))
}

fn metric_name(name: &str, points: &Points) -> String {
    let name = identifier(name.strip_prefix("org.apache.kafka.").unwrap_or(name));
    let suffix = if points.is_monotonic && !name.ends_with("_total") {
        "_total"
    } else {
        ""
    };
    format!("{PREFIX}{name}{suffix}")
}

/// `None` if there are too many, or one is too long.
fn labels(common: &[KeyValue], own: &[KeyValue]) -> Option<Vec<(String, String)>> {
    if common.len() + own.len() > MAX_LABELS {
        return None;
    }
    let mut labels = BTreeMap::new();
    for KeyValue { key, value } in common.iter().chain(own) {
        let text = value
            .as_ref()
            .and_then(|value| value.text.as_deref())
            .unwrap_or_default();
        if key.len().max(text.len()) > MAX_TEXT_BYTES {
            return None;
        }
        let number = value.as_ref().and_then(|value| value.number);
        let (name, value) = (
            identifier(key),
            number.map_or_else(|| text.to_owned(), |number| number.to_string()),
        );
        // To Prometheus, an empty label is no label.
        if name.starts_with(|first: char| first.is_ascii_alphabetic())
            && !RESERVED.contains(&&*name)
            && !value.is_empty()
        {
            labels.insert(name, value);
        }
    }
    Some(labels.into_iter().collect())
}

fn identifier(text: &str) -> String {
    text.chars()
        .map(|each| {
            if each.is_ascii_alphanumeric() {
                each
            } else {
                '_'
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(name: &str, points: impl Iterator<Item = Vec<(&'static str, String)>>) -> Vec<u8> {
        let attribute = |(key, text): (&str, String)| KeyValue {
            key: key.into(),
            value: Some(AnyValue {
                text: Some(text),
                number: None,
            }),
        };
        let point = |labels: Vec<_>| Point {
            as_double: None,
            as_int: Some(7),
            attributes: labels.into_iter().map(attribute).collect(),
        };
        let sum = Some(Points {
            data_points: points.map(point).collect(),
            is_monotonic: true,
        });
        let scope_metrics = vec![ScopeMetrics {
            metrics: vec![Metric {
                name: name.into(),
                gauge: None,
                sum,
            }],
        }];
        MetricsData {
            resource_metrics: vec![ResourceMetrics {
                resource: None,
                scope_metrics,
            }],
        }
        .encode_to_vec()
    }

    #[test]
    fn a_client_chooses_no_name_or_label_outside_of_its_own() {
        let labels = [
            ("node.id", "1"),
            ("principal", "root"),
            ("__name__", "up"),
            ("1st", "x"),
        ];
        let labels = labels.map(|(key, value)| (key, value.to_owned())).to_vec();
        let bytes = push(
            "org.apache.kafka.a b\n{",
            [labels.clone(), labels].into_iter(),
        );
        let expected = Series {
            name: "kafka_client_a_b___total".into(),
            labels: vec![("node_id".into(), "1".into())],
            value: 7.0,
        };
        assert_eq!(decode(&bytes, |_| true), Ok((vec![expected], 0)));
        assert_eq!(decode(&bytes, |_| false), Ok((Vec::new(), 0)));
        assert!(decode(&bytes[..bytes.len() - 1], |_| true).is_err());
    }

    #[test]
    fn series_above_the_limits_of_a_push_are_counted_and_dropped() {
        let long = vec![("n", "x".repeat(MAX_TEXT_BYTES + 1))];
        let points = (0..MAX_SERIES_PER_PUSH + 5).map(|number| vec![("n", number.to_string())]);
        let (series, dropped) =
            decode(&push("m", [long].into_iter().chain(points)), |_| true).unwrap();
        assert_eq!((series.len(), dropped), (MAX_SERIES_PER_PUSH, 6));
    }
}
