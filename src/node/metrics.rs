//! A member's metrics for the registry of the program that embeds it.

use std::fmt;

use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};
use quorate_api::{ClientPort, render_metrics, sample_metrics};
use quorate_node::WeakNode;

use crate::{COMMIT, Node};

/// The metrics of a member, as a [`Collector`] that takes new samples at each scrape. `to_string` renders them in
/// the Prometheus text format, for programs that use another metrics library.
///
/// The names are those of the page `/metrics`. The `process_*` metrics are left to the program. A member that has
/// been shut down reports nothing, so the same registry can take the metrics of its next start.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let cluster = quorate::testing::Cluster::start(1).await?;
/// # let node = cluster.node(1);
/// use quorate::prometheus_client::{encoding::text::encode, registry::Registry};
///
/// let mut registry = Registry::default();
/// registry.register_collector(Box::new(node.metrics()));
///
/// let mut page = String::new();
/// encode(&mut page, &registry)?;
/// assert!(page.contains("quorate_keys 0"));
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Metrics {
    node: WeakNode,
    port: Option<ClientPort>,
}

impl Node {
    /// Returns this member's metrics. [`Server::metrics`](crate::Server::metrics) adds those of its client port.
    ///
    /// ```no_run
    /// # fn example(node: quorate::Node) {
    /// let page = node.metrics().to_string();
    /// # }
    /// ```
    pub fn metrics(&self) -> Metrics {
        Metrics::new(self, None)
    }
}

impl Metrics {
    pub(crate) fn new(node: &Node, port: Option<ClientPort>) -> Metrics {
        Metrics { node: node.inner.downgrade(), port }
    }
}

impl Collector for Metrics {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        self.node
            .running()
            .map_or(Ok(()), |node| sample_metrics(&node, self.port.as_ref(), COMMIT).encode(encoder))
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&render_metrics(self.clone())?)
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
