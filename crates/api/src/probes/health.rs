//! `grpc.health.v1`: reports `SERVING` while the member is ready, for the whole server (the empty
//! name) and for each service.

use tokio::sync::watch;
use tonic::{Code, Request, Status};
use tonic_health::{
    ServingStatus,
    pb::{
        HealthCheckRequest, HealthCheckResponse,
        health_server::{self, HealthServer},
    },
    server::{HealthReporter, HealthService},
};

use crate::{Reply, SERVICES};

/// Sets the status that the health service reports. Cheap to clone; all clones control the same
/// service.
#[derive(Clone)]
pub struct HealthSwitch {
    reporter: HealthReporter,
}

impl HealthSwitch {
    /// Creates the health service with status `NOT_SERVING`.
    pub async fn new() -> (HealthSwitch, HealthServer<Checks>) {
        let health = HealthSwitch { reporter: HealthReporter::new() };
        health.set(false).await;
        let service = HealthService::from_health_reporter(health.reporter.clone());
        (health, HealthServer::new(Checks(service)))
    }

    /// Keeps the status in sync with `ready`. When the sender of `ready` is dropped, sets the
    /// status to `NOT_SERVING` and returns.
    pub async fn follow(
        self,
        mut ready: watch::Receiver<bool>,
        mut sickness: watch::Receiver<Option<quorate_node::Sickness>>,
    ) {
        loop {
            let serving = *ready.borrow_and_update() && sickness.borrow_and_update().is_none();
            self.set(serving).await;
            let changed = tokio::select! {
                biased;
                changed = ready.changed() => changed,
                changed = sickness.changed() => changed,
            };
            if changed.is_err() {
                return self.set(false).await;
            }
        }
    }

    /// Sets the status of all services and notifies the clients that watch it.
    pub async fn set(&self, serving: bool) {
        let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        for name in names() {
            self.reporter.set_service_status(name, status).await;
        }
    }

    /// Ends the streams of clients that watch the status. Otherwise their connections would stay
    /// open.
    pub async fn close(mut self) {
        for name in names() {
            self.reporter.clear_service_status(name).await;
        }
    }
}

/// Wraps the health service to return etcd's error for an unknown service name.
pub struct Checks(HealthService);

#[tonic::async_trait]
impl health_server::Health for Checks {
    type WatchStream = <HealthService as health_server::Health>::WatchStream;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Reply<HealthCheckResponse> {
        self.0.check(request).await.map_err(|status| match status.code() {
            Code::NotFound => Status::not_found("unknown service"),
            _ => status,
        })
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Reply<Self::WatchStream> {
        self.0.watch(request).await
    }
}

fn names() -> impl Iterator<Item = &'static str> {
    SERVICES.into_iter().chain([""])
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use tonic::Request;
    use tonic_health::pb::{HealthCheckRequest, health_check_response, health_server::Health as _};

    use super::*;

    async fn serving(service: &HealthService, name: &str) -> bool {
        let request = Request::new(HealthCheckRequest { service: name.into() });
        let response = service.check(request).await.expect("a known service").into_inner();
        response.status() == health_check_response::ServingStatus::Serving
    }

    #[tokio::test]
    async fn health_follows_readiness_and_close_ends_its_watch_streams() {
        let (health, _) = HealthSwitch::new().await;
        let service = HealthService::from_health_reporter(health.reporter.clone());
        assert!(!serving(&service, "").await);

        let (ready, readiness) = watch::channel(true);
        let (_health, sickness) = watch::channel(None);
        let following = tokio::spawn(health.clone().follow(readiness, sickness));
        let request = Request::new(HealthCheckRequest { service: SERVICES[0].into() });
        let mut watching = service.watch(request).await.expect("watching").into_inner();
        while !serving(&service, SERVICES[2]).await {
            tokio::task::yield_now().await;
        }
        drop(ready);
        following.await.expect("no panic");
        for name in names() {
            assert!(!serving(&service, name).await, "{name}");
        }

        health.close().await;
        while let Some(seen) = watching.next().await {
            seen.expect("a status");
        }
    }
}
