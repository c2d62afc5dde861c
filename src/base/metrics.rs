//! Metrics that are collected at scrape time. `prometheus-client` encodes them, as OpenMetrics text.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// Media type of a finished [`Exposition`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The labels of a series, in order. Values may contain any character. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct Labels(Arc<[(&'static str, String)]>);

impl Labels {
    /// Labels from names and values.
    pub fn new<V: Display>(labels: impl IntoIterator<Item = (&'static str, V)>) -> Self {
        Self(labels.into_iter().map(|(name, value)| (name, value.to_string())).collect())
    }

    /// These labels and one more.
    #[must_use]
    pub fn with(&self, name: &'static str, value: impl Display) -> Self {
        Self(self.0.iter().cloned().chain([(name, value.to_string())]).collect())
    }
}

/// The value of a gauge or counter. A `Duration` becomes seconds, a `bool` 0 or 1.
#[derive(Debug, Clone, Copy)]
pub enum Value {
    /// Encoded without a fraction.
    Integer(u64),
    /// Any other number.
    Float(f64),
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Integer(value)
    }
}

impl From<u32> for Value {
    fn from(value: u32) -> Self {
        Self::Integer(value.into())
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::Integer(u64::try_from(value).unwrap_or(u64::MAX))
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Integer(value.into())
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl From<Duration> for Value {
    fn from(value: Duration) -> Self {
        Self::Float(value.as_secs_f64())
    }
}

/// A histogram of durations that is updated without locks.
#[derive(Debug)]
pub struct Histogram {
    /// Inclusive upper bounds in ascending order, with their counts. The last bound is `Duration::MAX`.
    buckets: Box<[(Duration, AtomicU64)]>,
    nanoseconds: AtomicU64,
}

impl Histogram {
    /// An empty histogram with these upper bounds, in ascending order.
    pub fn new(bounds: impl IntoIterator<Item = Duration>) -> Self {
        let buckets = bounds.into_iter().chain([Duration::MAX]).map(|bound| (bound, AtomicU64::new(0)));
        Self { buckets: buckets.collect(), nanoseconds: AtomicU64::new(0) }
    }

    /// An empty histogram with `count` upper bounds, each twice the previous one.
    pub fn doubling(first: Duration, count: usize) -> Self {
        Self::new(std::iter::successors(Some(first), |bound| bound.checked_mul(2)).take(count))
    }

    /// Records one duration.
    pub fn observe(&self, took: Duration) {
        if let Some((_, count)) = self.buckets.iter().find(|(bound, _)| took <= *bound) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.nanoseconds.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Each bucket's upper bound and its own count, not cumulative. The last bound is `Duration::MAX`.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        self.buckets.iter().map(|(bound, count)| (*bound, count.load(Ordering::Relaxed)))
    }

    fn sample(&self) -> Sample {
        let seconds = |bound: Duration| if bound == Duration::MAX { f64::INFINITY } else { bound.as_secs_f64() };
        Sample::Histogram {
            sum: Duration::from_nanos(self.nanoseconds.load(Ordering::Relaxed)).as_secs_f64(),
            buckets: self.buckets().map(|(bound, count)| (seconds(bound), count)).collect(),
        }
    }
}

/// The text of a scrape, built family by family. Add each family once, with all its series. A help text has no final
/// period.
#[derive(Debug, Default)]
pub struct Exposition(String);

impl Exposition {
    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.gauges(name, help, [(Labels::default(), value)]);
    }

    /// Adds a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.counters(name, help, [(Labels::default(), value)]);
    }

    /// Adds a family of gauges.
    pub fn gauges<V: Into<Value>>(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (Labels, V)>) {
        let series = series.into_iter().map(|(labels, value)| (labels, Sample::Gauge(value.into())));
        self.add(name, help, Family { kind: MetricType::Gauge, series: series.collect() });
    }

    /// Adds a family of counters. The names of its series end in `_total`, whether or not `name` does.
    pub fn counters<V: Into<Value>>(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (Labels, V)>) {
        let series = series.into_iter().map(|(labels, value)| (labels, Sample::Counter(value.into())));
        let name = name.strip_suffix("_total").unwrap_or(name);
        self.add(name, help, Family { kind: MetricType::Counter, series: series.collect() });
    }

    /// Adds a family of histograms.
    pub fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels, &'a Histogram)>,
    ) {
        let series = series.into_iter().map(|(labels, histogram)| (labels, histogram.sample()));
        self.add(name, help, Family { kind: MetricType::Histogram, series: series.collect() });
    }

    /// The complete text, of type [`CONTENT_TYPE`].
    pub fn finish(mut self) -> String {
        // Writing to a string cannot fail.
        let _ = encode_eof(&mut self.0);
        self.0
    }

    /// The text without its end marker, to become part of another exposition.
    pub fn into_families(self) -> String {
        self.0
    }

    /// Encodes at once, so that only the series of one family are in memory at a time.
    fn add(&mut self, name: &str, help: &str, family: Family) {
        let mut registry = Registry::default();
        registry.register(name, help, family);
        // Writing to a string cannot fail.
        let _ = encode_registry(&mut self.0, &registry);
    }
}

/// Unlike the library's own family, it keeps the order of its series and is listed even when it has none.
#[derive(Debug)]
struct Family {
    kind: MetricType,
    series: Vec<(Labels, Sample)>,
}

#[derive(Debug)]
enum Sample {
    Gauge(Value),
    Counter(Value),
    Histogram { sum: f64, buckets: Vec<(f64, u64)> },
}

impl EncodeMetric for Family {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        for (labels, sample) in &self.series {
            let labels: &[(&str, String)] = &labels.0;
            if labels.is_empty() {
                sample.encode(&mut encoder)?;
            } else {
                sample.encode(&mut encoder.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}

impl Sample {
    fn encode(&self, encoder: &mut MetricEncoder) -> fmt::Result {
        match self {
            Self::Gauge(Value::Integer(value)) => encoder.encode_gauge(value),
            Self::Gauge(Value::Float(value)) => encoder.encode_gauge(value),
            Self::Counter(Value::Integer(value)) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Self::Counter(Value::Float(value)) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Self::Histogram { sum, buckets } => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                encoder.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauges_and_counters_keep_their_order_and_escape_label_values() {
        let mut text = Exposition::default();
        let pod = Labels::new([("pod", "a\"b\\c\nd")]);
        text.gauges("bytes", "Size", [(pod.with("n", 2), 7_u64), (pod.with("n", 1), 8)]);
        text.counter("cpu_seconds_total", "Time", Duration::from_millis(1_500));
        text.counters::<u64>("errors", "Errors", []);
        let expected = r#"# HELP bytes Size.
# TYPE bytes gauge
bytes{pod="a\"b\\c\nd",n="2"} 7
bytes{pod="a\"b\\c\nd",n="1"} 8
# HELP cpu_seconds Time.
# TYPE cpu_seconds counter
cpu_seconds_total 1.5
# HELP errors Errors.
# TYPE errors counter
# EOF
"#;
        assert_eq!(text.finish(), expected);
    }

    #[test]
    fn buckets_are_cumulative_and_their_bounds_inclusive() {
        let histogram = Histogram::doubling(Duration::from_millis(1), 3);
        for microseconds in [500, 1000, 1001, 4000, 4001] {
            histogram.observe(Duration::from_micros(microseconds));
        }
        let mut text = Exposition::default();
        text.histograms("took_seconds", "Duration", [(Labels::new([("zone", ".")]), &histogram)]);
        let expected = r#"# HELP took_seconds Duration.
# TYPE took_seconds histogram
took_seconds_sum{zone="."} 0.010502
took_seconds_count{zone="."} 5
took_seconds_bucket{le="0.001",zone="."} 2
took_seconds_bucket{le="0.002",zone="."} 3
took_seconds_bucket{le="0.004",zone="."} 4
took_seconds_bucket{le="+Inf",zone="."} 5
"#;
        assert_eq!(text.into_families(), expected);
    }
}
