//! A member's Prometheus metrics. The name of a metric that measures a size or a time ends in its unit.
//!
//! Requests only add to atomic counters. Everything else happens when the metrics are read.

mod etcd;
mod member;
mod port;
mod process;
mod requests;
mod samples;

use std::{fmt, sync::Arc};

use prometheus_client::{collector::Collector, encoding::prometheus_text, registry::Registry};
use quorate_node::Node;
use quorate_transport::{Acceptor, Connections};

pub use self::port::count_error;
use self::samples::Samples;
use super::calls::Calls;

/// The content type of the Prometheus text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The port on which a member serves clients.
#[derive(Clone)]
pub struct ClientPort {
    /// The open connections.
    pub connections: Arc<Connections>,
    /// The acceptor, if the port uses TLS.
    pub tls: Option<Arc<Acceptor>>,
    /// The counts of the port's calls.
    pub calls: Arc<Calls>,
    /// The commit of this build, which the status and the metrics report.
    pub commit: &'static str,
}

/// Renders the current metrics of a member, its client port and its process.
pub async fn page(node: &Node, port: &ClientPort) -> Result<String, fmt::Error> {
    render_with_process(|| take(node, Some(port), port.commit)).await
}

/// Renders the metrics of a process whose member has not started yet.
pub async fn page_while_starting() -> Result<String, fmt::Error> {
    let mut samples = Samples::default();
    member::add_readiness(&mut samples, None);
    etcd::add_copies(&mut samples);
    render_with_process(|| samples).await
}

/// Adds the metrics of the process, and renders the page on a blocking thread. Listing thousands of descriptors
/// would delay heartbeats. Scrapes take turns, so they occupy one thread, and hold one set of samples.
async fn render_with_process(sample: impl FnOnce() -> Samples) -> Result<String, fmt::Error> {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = TURN.lock().await;
    let mut samples = sample();
    let rendering = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        process::add(&mut samples);
        render(samples)
    });
    rendering.await.unwrap_or(Err(fmt::Error))
}

/// Takes a sample of each metric of a member, and of its client port if it has one.
pub fn take(node: &Node, port: Option<&ClientPort>, commit: &str) -> Samples {
    let (mut samples, status) = (Samples::default(), node.status_now());
    member::add(&mut samples, node, &status, commit);
    member::add_certificates(&mut samples, node, port);
    requests::add(&mut samples, node, port);
    if let Some(port) = port {
        port::add(&mut samples, port);
    }
    etcd::add(&mut samples, node, &status);
    etcd::add_copies(&mut samples);
    samples
}

/// Renders metrics in the Prometheus text format.
pub fn render(metrics: impl Collector) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(metrics));
    let mut page = String::new();
    prometheus_text::encode(&mut page, &registry)?;
    Ok(page)
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc::sync_channel};

    use super::*;

    #[test]
    fn descriptors_are_listed_on_a_blocking_thread() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
        let (release, released) = sync_channel::<()>(0);
        let _busy = runtime.spawn_blocking(move || released.recv());
        runtime.block_on(async {
            let mut reading = pin!(page_while_starting());
            assert!(futures::poll!(&mut reading).is_pending(), "the only blocking thread is busy");
            drop(release);
            let page = reading.await.expect("a page");
            assert!(page.contains("\nprocess_open_fds ") && !page.contains("process_open_fds 0.0"), "{page}");
        });
    }
}
