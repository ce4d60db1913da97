//! Tests docs/metrics.md against what the members of a real cluster report.

use std::collections::{BTreeMap, BTreeSet};

use super::table::{Row, Table};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
    repository::report,
};

const PAGE: &str = "docs/metrics.md";

/// The units that the name of a metric ends in.
const UNITS: [&str; 2] = ["bytes", "seconds"];

#[derive(Default)]
struct Metric {
    kind: String,
    /// The values of each label, without the bounds of buckets.
    labels: BTreeMap<String, BTreeSet<String>>,
    /// The sum of the samples, or `None` if there are none.
    sum: Option<f64>,
}

type Metrics = BTreeMap<String, Metric>;

#[test_tag::tag(slow)]
#[tokio::test]
async fn every_metric_has_its_type_labels_and_unit() {
    let metrics = all_metrics().await;
    let mut findings = Table::read(PAGE, "metric").compare(&metrics, check_metric);
    let stages = metrics["quorate_stage_seconds"].labels["stage"].iter().map(|stage| (stage.clone(), ()));
    let check_stage = |row: &Row, (): &()| vec![row.require_filled("measures")];
    findings.extend(Table::read(PAGE, "stage").compare(&stages.collect(), check_stage));
    let resources =
        metrics["quorate_saturation_ratio"].labels["resource"].iter().map(|name| (name.clone(), ()));
    let check_resource = |row: &Row, (): &()| vec![row.require_filled("the limit")];
    findings.extend(Table::read(PAGE, "resource").compare(&resources.collect(), check_resource));
    report(findings);
}

fn check_metric(row: &Row, metric: &Metric) -> Vec<Option<String>> {
    let labels: BTreeSet<&str> = metric.labels.keys().map(String::as_str).collect();
    let has_labels = row.names_in("labels").collect::<BTreeSet<_>>() == labels;
    vec![
        row.require_text("type", &metric.kind),
        row.require("labels", has_labels, format!("{labels:?}, each in backticks")),
        check_unit(row),
        row.require_filled("meaning"),
    ]
}

fn check_unit(row: &Row) -> Option<String> {
    let (name, cell) = (row.name.trim_end_matches("_total"), row.cell("unit"));
    match UNITS.into_iter().find(|unit| name.ends_with(unit)) {
        Some(unit) => row.require_text("unit", unit),
        None => row.require("unit", !cell.is_empty() && !UNITS.contains(&cell), "what the metric counts"),
    }
}

/// Returns the metrics of a cluster in which everything has happened that makes a metric or a label appear.
async fn all_metrics() -> Metrics {
    let backups = tempfile::tempdir().expect("a directory");
    let flags = ["--backup-every", "1s", "--backup-to", backups.path().to_str().unwrap()].map(str::to_owned);
    let mut spec = Spec::stable_leader();
    spec.flags.extend(flags);
    let cluster = Cluster::start(spec).await;
    eventually("a backup is taken, and every metric has a sample", SOON, async || {
        let metrics = scrape(&cluster).await;
        match metrics.iter().find(|(_, metric)| metric.sum.is_none()) {
            Some((name, _)) => Err(format!("{name} has none, so its labels are unknown: cause one here")),
            None if metrics["quorate_backups_completed_total"].sum == Some(0.0) => Err("no backup".into()),
            None => Ok(metrics),
        }
    })
    .await
}

/// Merges the metrics of all members, because some are reported by only one.
async fn scrape(cluster: &Cluster) -> Metrics {
    let mut metrics = Metrics::new();
    for endpoint in cluster.endpoints() {
        let (_, page) = http::request(&endpoint, "GET", "/metrics").await.expect("the metrics");
        for family in page.split("# TYPE ").skip(1) {
            let mut lines = family.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            let (name, kind) = lines.next().and_then(|line| line.split_once(' ')).expect("a name and a type");
            let metric = metrics.entry(name.to_owned()).or_default();
            metric.kind = kind.to_owned();
            lines.for_each(|sample| metric.add(sample));
        }
    }
    metrics
}

impl Metric {
    /// Adds a sample such as `name{label="value"} 1`.
    fn add(&mut self, sample: &str) {
        let (series, value) = sample.rsplit_once(' ').expect("a value");
        *self.sum.get_or_insert(0.0) += value.parse::<f64>().expect("a number");
        let labels = series.split(['{', ',', '}']).filter_map(|label| label.split_once('='));
        for (label, value) in labels.filter(|(label, _)| *label != "le") {
            self.labels.entry(label.to_owned()).or_default().insert(value.trim_matches('"').to_owned());
        }
    }
}
