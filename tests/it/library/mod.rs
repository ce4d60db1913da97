//! What a program that embeds Quorate uses beside the requests, and requests of several steps under faults.

mod cluster;
mod faults;
mod local_reads;
mod server;

use quorate::{Error, testing::Cluster};

use crate::support::SOON;

/// Starts a cluster whose nodes are patient enough for a loaded machine.
async fn start(size: usize) -> Result<Cluster, Error> {
    Cluster::start_with(size, |config| (config.default_timeout, config.shutdown_timeout) = (SOON, SOON)).await
}
