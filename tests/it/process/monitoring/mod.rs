//! Tests what operators watch: the port for probes, the metrics, and the traces.

mod collector;
mod files;
mod metrics;
pub mod page;
mod probes;
mod traces;

use crate::support::cluster::{Cluster, Spec};

/// Starts three members whose leader stays even if the machine stalls for seconds.
async fn patient_cluster(flags: &[&str]) -> Cluster {
    let timing = ["--heartbeat", "500ms", "--election-timeout-min", "3s", "--election-timeout-max", "4s"];
    let flags = timing.iter().chain(flags).map(|flag| (*flag).to_owned()).collect();
    Cluster::start(Spec { flags, ..Spec::default() }).await
}
