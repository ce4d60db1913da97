//! The `bandwidth` drill: large values on slow links.

use std::time::Duration;

use quorate_client::{Client, api::KvApi};
use quorate_types::{CallOptions, Error, Limits, Put};
use rand::{rngs::SmallRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep};

use super::{FaultInjector, Injected};
use crate::torture::cluster::proxy::LinkFault;

/// The bandwidths to choose from, in MB/s. The first is the lowest that the default settings support.
const RATES: [u64; 4] = [1, 1, 2, 4];

/// How long the cluster may take to acknowledge the large value. Its transfer takes 1.6 s at most.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The key of the large value. No workload reads it, which keeps the value out of the history.
const KEY: &str = "bandwidth/large";

impl FaultInjector {
    /// Limits the bandwidth between all members, and writes a value of the largest size. It is a violation if
    /// the write does not succeed.
    pub(super) async fn limit_bandwidth(&self, rng: &mut SmallRng) -> Injected {
        let rate = *RATES.choose(rng).unwrap_or(&1);
        let cluster = self.cluster.lock().await;
        let (client, nodes) = (cluster.monitor().client().clone(), cluster.ids());
        let links = cluster.network().between_members();
        let before = cluster.network().traffic(&links);
        let fault = cluster.network().inject(links.clone(), LinkFault::Throttle(rate * 1_000_000));
        drop(cluster);

        let began = Instant::now();
        let outcome = match write_large_value(&client).await {
            Ok(()) => format!("the largest value was written in {:.1?}", began.elapsed()),
            Err(error) => {
                let outcome = format!("the largest value was not written within {PROGRESS_TIMEOUT:?}");
                self.recorder.violation(format!("on links of {rate} MB/s, {outcome}: {error}"));
                outcome
            }
        };

        let cluster = self.cluster.lock().await;
        let landed = cluster.network().traffic(&links).delayed > before.delayed;
        cluster.network().end(fault);
        Injected::new(format!("all links carry {rate} MB/s; {outcome}"), &nodes, landed)
    }
}

/// Repeats the write until it succeeds, or [`PROGRESS_TIMEOUT`] has passed.
async fn write_large_value(client: &Client) -> Result<(), Error> {
    let value = vec![b'v'; Limits::default().value_bytes_max];
    let put = Put { key: KEY.into(), value: value.into(), ..Put::default() };

    let deadline = Instant::now() + PROGRESS_TIMEOUT;

    loop {
        let timeout = Some(deadline.saturating_duration_since(Instant::now()));
        let written = client.put_with(put.clone(), CallOptions { timeout, ..CallOptions::default() }).await;

        // After the pause, another attempt must still have some time.
        if written.is_ok() || Instant::now() + 2 * RETRY_PAUSE >= deadline {
            return written.map(drop);
        }
        sleep(RETRY_PAUSE).await;
    }
}
