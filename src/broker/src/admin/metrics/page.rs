//! Collects the current values of all metrics; the `prometheus` crate encodes them.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus::TextEncoder;
use prometheus::proto::{
    Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType, Quantile, Summary,
};
use strandline_node::telemetry::latencies::Latencies;

/// A number that a sample can have.
pub(super) trait Value {
    fn to_f64(self) -> f64;
}

macro_rules! values {
    ($($number:ty),*) => {$(
        impl Value for $number {
            #[allow(clippy::cast_lossless)]
            fn to_f64(self) -> f64 {
                self as f64
            }
        }
    )*};
}
values!(u8, i32, i64, u64, usize, f64);

impl Value for &AtomicU64 {
    fn to_f64(self) -> f64 {
        self.load(Ordering::Relaxed).to_f64()
    }
}

#[derive(Default)]
pub(super) struct Page(Vec<Family>);

/// One metric with its samples.
pub(super) struct Family(MetricFamily);

impl Family {
    /// The only sample of a counter or a gauge without labels.
    pub fn set(&mut self, value: impl Value) {
        self.sample(&[], value);
    }

    /// A sample of a counter or a gauge.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Value) {
        if self.0.get_field_type() == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value.to_f64());
            self.add(labels).set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value.to_f64());
            self.add(labels).set_gauge(gauge);
        }
    }

    /// A summary of times, in milliseconds.
    pub fn times(&mut self, labels: &[(&str, &str)], times: &Latencies) {
        let quantiles = [0.5, 0.95, 0.99, 0.999].map(|rank| {
            let mut quantile = Quantile::default();
            quantile.set_quantile(rank);
            quantile.set_value(times.quantile_ms(rank));
            quantile
        });
        let mut summary = Summary::default();
        summary.set_quantile(quantiles.into());
        summary.set_sample_sum(times.sum_ms());
        summary.set_sample_count(times.count());
        self.add(labels).set_summary(summary);
    }

    fn add(&mut self, labels: &[(&str, &str)]) -> &mut Metric {
        let labels = labels.iter().map(|(name, value)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value((*value).to_owned());
            pair
        });
        let mut metric = Metric::default();
        metric.set_label(labels.collect());
        self.0.mut_metric().push_mut(metric)
    }
}

impl Page {
    pub fn counter(&mut self, name: &str, help: &str) -> &mut Family {
        self.family(name, MetricType::COUNTER, help)
    }

    pub fn gauge(&mut self, name: &str, help: &str) -> &mut Family {
        self.family(name, MetricType::GAUGE, help)
    }

    /// Begins a counter, a gauge or a summary.
    pub fn family(&mut self, name: &str, kind: MetricType, help: &str) -> &mut Family {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        self.0.push_mut(Family(family))
    }

    pub fn into_text(self) -> String {
        let mut text = String::new();
        for Family(family) in self.0 {
            if TextEncoder
                .encode_utf8(std::slice::from_ref(&family), &mut text)
                .is_err()
            {
                // The encoder rejects a metric without samples, whose name and help are still of use.
                let name = family.name();
                let help = family.help();
                let kind = match family.get_field_type() {
                    MetricType::COUNTER => "counter",
                    MetricType::SUMMARY => "summary",
                    _ => "gauge",
                };
                text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_a_metric_without_samples_is_named() {
        let mut page = Page::default();
        let counter = page.counter("a_total", "First.");
        counter.sample(&[("user", "x\"y\\\n")], 1u64 << 40);
        page.gauge("b", "Second.");
        let expected = "# HELP a_total First.\n# TYPE a_total counter\na_total{user=\"x\\\"y\\\\\\n\"} 1099511627776\n\
                        # HELP b Second.\n# TYPE b gauge\n";
        assert_eq!(page.into_text(), expected);
    }
}
