//! Measures the round-trip time to each member, for reads with [`Route::Nearest`].

use std::time::Duration;

use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use quorate_types::{CallOptions, Route};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{plan::Plan, retry::Kind, routing::Observation};
use crate::{
    Client,
    connection::{pipeline::Transport, services},
    pb::v1::MembersRequest,
};

/// How often round-trip times are measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout for fetching the member list, and for all the probes sent to one member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of probes per member. Only the fastest is used, because the first may include the time to
/// connect.
const PROBES: usize = 3;
/// How long the first read waits for the measurement.
const FIRST_WAIT_MAX: Duration = Duration::from_millis(500);

impl Client {
    /// Starts a measurement in the background if the last one is stale. Only the first measurement is
    /// awaited.
    pub(crate) async fn measure_if_due(&self, plan: &Plan) {
        let is_first = {
            let mut measured = self.inner.measured.lock();
            if measured.is_some_and(|at| at.elapsed() < MEASURE_INTERVAL) {
                return;
            }
            let is_first = measured.is_none();
            *measured = Some(Instant::now());
            is_first
        };

        let has_result = CancellationToken::new();
        tokio::spawn(self.clone().measure(has_result.clone()));
        if is_first {
            // The nearest member is the first to complete its probes.
            let _ = timeout(FIRST_WAIT_MAX.min(plan.remaining() / 4), has_result.cancelled()).await;
        }
    }

    /// Measures all members. The future is boxed because it is recursive: it makes calls, which can themselves
    /// start a measurement.
    fn measure(self, has_result: CancellationToken) -> BoxFuture<'static, ()> {
        async move {
            // The nearest member may be a read replica that is not a configured endpoint. If the member list
            // is unavailable, only the known members are measured.
            let _ = self.members(probe_options()).await;

            let addresses = self.addresses(|_| true);
            let measure = async |address: String| {
                let round_trip = self.round_trip(&address).await;
                self.record(&address, Observation::RoundTrip(round_trip));
                if round_trip.is_some() {
                    has_result.cancel();
                }
            };
            join_all(addresses.into_iter().map(measure)).await;
            has_result.cancel();
        }
        .boxed()
    }

    /// Returns the shortest round-trip time to `address`, or `None` if no member of this cluster responds
    /// there.
    async fn round_trip(&self, address: &str) -> Option<Duration> {
        let plan = self.plan(Kind::Read, Route::Any, probe_options()).ok()?;
        let send =
            |to: Transport, request| async move { services::cluster(to.channel).members(request).await };

        let mut shortest = Duration::MAX;
        for _ in 0..PROBES {
            let sent = Instant::now();
            let list = self.call_member(&plan, address, MembersRequest {}, &send).await.ok()?;
            shortest = shortest.min(sent.elapsed());
            self.learn_members(address, &list).ok()?;
        }
        Some(shortest)
    }
}

fn probe_options() -> CallOptions {
    CallOptions { timeout: Some(PROBE_TIMEOUT), ..CallOptions::default() }
}
