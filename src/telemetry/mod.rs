//! Logs, traces and metrics.
//!
//! To add a metric, count it in `measures`, or time it in `stages`. Then give it a name in `api/probes/metrics`, which
//! serves the page for Prometheus.

#[cfg(feature = "cli")]
pub mod logs;
pub(crate) mod measures;
pub mod stages;
pub mod trace;
