//! The dashboard and the alerts in `deploy/`. `scripts/interop/prometheus.sh` runs their queries.

use std::collections::BTreeSet;

use serde_json::Value;
use yaml_rust2::{Yaml, YamlLoader};

use super::{page::Page, patient_cluster};

const DASHBOARD: &str = include_str!("../../../../deploy/grafana/quorate.json");
const ALERTS: &str = include_str!("../../../../deploy/prometheus/alerts.yml");
const RUNBOOK: &str = include_str!("../../../../docs/runbook.md");

/// The metrics that the dashboard and the alerts of etcd's monitoring mixin query.
const ETCD_MIXIN: [&str; 18] = [
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_sent_failures_total",
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_bucket",
    "grpc_server_started_total",
    "process_resident_memory_bytes",
];

fn alerts() -> Vec<Yaml> {
    let rules = YamlLoader::load_from_str(ALERTS).expect("YAML")[0]["groups"][0]["rules"].clone();
    rules.into_vec().expect("rules")
}

fn queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let alerts = alerts();
    let queries =
        targets.map(|target| target["expr"].as_str()).chain(alerts.iter().map(|rule| rule["expr"].as_str()));
    queries.map(|query| query.expect("a query").to_owned()).collect()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn every_metric_that_a_dashboard_or_an_alert_queries_is_exported() {
    let queries = queries().join(" ");
    let words = queries.split(|c: char| !c.is_alphanumeric() && c != '_');
    let is_metric = |word: &&str| {
        ["quorate_", "etcd_", "grpc_server_", "process_"].iter().any(|its| word.starts_with(its))
    };
    let names: BTreeSet<_> = words.filter(is_metric).chain(ETCD_MIXIN).collect();
    assert!(names.contains("quorate_follower_lag"), "{names:?}");

    let cluster = patient_cluster(&[]).await;
    let leader = cluster.leader().await;
    cluster.cli_at(leader, &["put", "key", "value"]).expect(0);
    let page = Page::scrape(cluster.client_addr(leader)).await;
    let missing: Vec<_> = names.iter().filter(|name| page.values(name, &[]).is_empty()).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test_tag::tag(slow)]
#[test]
fn every_alert_links_to_its_entry_in_the_runbook() {
    let titles = RUNBOOK.lines().filter_map(|line| line.strip_prefix("## "));
    let entries: Vec<_> =
        titles.map(|title| format!("docs/runbook.md#{}", title.to_lowercase().replace(' ', "-"))).collect();
    for alert in alerts() {
        let link = alert["annotations"]["runbook"].as_str().unwrap_or_default().to_owned();
        assert!(entries.contains(&link), "{:?} links to {link:?}", alert["alert"]);
    }
}

/// Members that are down have no metrics. `tests/prometheus/alerts.yml` has the cases for promtool.
#[test_tag::tag(slow)]
#[test]
fn a_critical_alert_needs_no_running_member() {
    let needs_none = |alert: &Yaml| !alert["expr"].as_str().expect("a query").contains("quorate_");
    assert!(
        alerts()
            .iter()
            .any(|alert| alert["labels"]["severity"].as_str() == Some("critical") && needs_none(alert))
    );
}
