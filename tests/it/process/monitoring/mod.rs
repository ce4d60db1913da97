//! Tests what operators watch: the port for probes, the metrics, and the traces.

mod collector;
mod files;
mod metrics;
mod page;
mod probes;
mod traces;
