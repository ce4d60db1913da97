//! The values of all metrics at one moment, and their encoding.

use std::{fmt, time::Duration};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};
use quorate_telemetry::stages::Buckets;

/// The names and values of the labels of one series.
pub type Labels = Vec<(&'static str, String)>;

/// Returns a set of one label.
pub fn label(name: &'static str, value: impl ToString) -> Labels {
    vec![(name, value.to_string())]
}

/// The values of metrics. Names are given in full, with their unit and `_total`.
#[derive(Debug, Default)]
pub struct Samples(Vec<Metric>);

#[derive(Clone, Debug)]
struct Metric {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    series: Vec<(Labels, Value)>,
}

#[derive(Clone, Debug)]
enum Value {
    Gauge(f64),
    Counter(u64),
    Seconds(f64),
    Histogram(Buckets),
    Info,
}

/// The series of a metric.
pub trait Series<T>: IntoIterator<Item = (Labels, T)> {}

impl<T, I: IntoIterator<Item = (Labels, T)>> Series<T> for I {}

impl Samples {
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.gauges(name, help, [(Labels::new(), value)]);
    }

    pub fn flag(&mut self, name: &'static str, help: &'static str, is_set: bool) {
        self.gauge(name, help, u8::from(is_set).into());
    }

    pub fn counter(&mut self, name: &'static str, help: &'static str, count: u64) {
        self.counters(name, help, [(Labels::new(), count)]);
    }

    /// Adds a counter of seconds.
    pub fn total_time(&mut self, name: &'static str, help: &'static str, time: Duration) {
        let series = vec![(Labels::new(), Value::Seconds(time.as_secs_f64()))];
        self.0.push(Metric { name, help, kind: MetricType::Counter, series });
    }

    pub fn histogram(&mut self, name: &'static str, help: &'static str, times: Buckets) {
        self.histograms(name, help, [(Labels::new(), times)]);
    }

    pub fn gauges(&mut self, name: &'static str, help: &'static str, series: impl Series<f64>) {
        self.0.push(Metric { name, help, kind: MetricType::Gauge, series: values(series, Value::Gauge) });
    }

    pub fn counters(&mut self, name: &'static str, help: &'static str, series: impl Series<u64>) {
        self.0.push(Metric { name, help, kind: MetricType::Counter, series: values(series, Value::Counter) });
    }

    pub fn histograms(&mut self, name: &'static str, help: &'static str, series: impl Series<Buckets>) {
        let series = values(series, Value::Histogram);
        self.0.push(Metric { name, help, kind: MetricType::Histogram, series });
    }

    pub fn info(&mut self, name: &'static str, help: &'static str, labels: Labels) {
        self.0.push(Metric { name, help, kind: MetricType::Info, series: vec![(labels, Value::Info)] });
    }

    /// Adds the metric `original` again under another name, if it is present.
    pub fn copy(&mut self, original: &str, name: &'static str) {
        let original = self.0.iter().find(|metric| metric.name == original).cloned();
        self.0.extend(original.map(|metric| Metric { name, ..metric }));
    }
}

fn values<T>(series: impl Series<T>, value: fn(T) -> Value) -> Vec<(Labels, Value)> {
    series.into_iter().map(|(labels, sample)| (labels, value(sample))).collect()
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for metric in &self.0 {
            let (stem, unit) = split_name(metric.name);
            let mut encoder = encoder.encode_descriptor(stem, metric.help, unit.as_ref(), metric.kind)?;
            for (labels, value) in &metric.series {
                value.encode(labels, &mut encoder)?;
            }
        }
        Ok(())
    }
}

/// Separates a name from its unit and from the suffix of its type. The encoder appends both again.
fn split_name(name: &str) -> (&str, Option<Unit>) {
    let name = name.trim_end_matches("_total").trim_end_matches("_info");
    match name.rsplit_once('_') {
        Some((stem, "bytes")) => (stem, Some(Unit::Bytes)),
        Some((stem, "seconds")) => (stem, Some(Unit::Seconds)),
        _ => (name, None),
    }
}

impl Value {
    fn encode(&self, labels: &Labels, encoder: &mut MetricEncoder) -> fmt::Result {
        match self {
            Value::Info => encoder.encode_info(labels),
            _ if !labels.is_empty() => self.encode(&Labels::new(), &mut encoder.encode_family(labels)?),
            Value::Gauge(value) => encoder.encode_gauge(value),
            Value::Counter(count) => encoder.encode_counter::<NoLabelSet, u64, u64>(count, None),
            Value::Seconds(sum) => encoder.encode_counter::<NoLabelSet, f64, u64>(sum, None),
            Value::Histogram(Buckets { sum, count, counts }) => {
                encoder.encode_histogram::<NoLabelSet>(*sum, *count, counts, None)
            }
        }
    }
}
