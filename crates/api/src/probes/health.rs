//! `grpc.health.v1`. For the whole server (the empty name) and for each service, it reports `SERVING` while the member can
//! answer any call at all. The names `readyz` and `leader` have stricter checks, in [`Readiness`].

use std::sync::Arc;

use futures::StreamExt;
use quorate_node::Node;
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};
use tonic_health::{
    ServingStatus,
    pb::{
        HealthCheckRequest, HealthCheckResponse, health_check_response,
        health_server::{self, HealthServer},
    },
    server::{HealthReporter, HealthService},
};

use super::readiness::{Passing, Readiness};
use crate::{Messages, Reply, SERVICES};

/// Controls the health service of one port.
pub struct HealthSwitch {
    services: ServiceStatus,
    readiness: Arc<[Readiness; 2]>,
}

impl HealthSwitch {
    /// Creates the health service with status `NOT_SERVING`.
    pub async fn new(node: &Node) -> (HealthSwitch, HealthServer<Checks>) {
        let services = ServiceStatus::new().await;
        let readiness = Arc::new([Passing::All, Passing::Leader].map(|it| Readiness::new(node.clone(), it)));
        let checks = Checks { services: services.service(), readiness: readiness.clone() };
        (HealthSwitch { services, readiness }, HealthServer::new(checks))
    }

    /// Keeps all checks current. Returns when the sender of `ready` is dropped.
    pub async fn follow(
        &self,
        ready: watch::Receiver<bool>,
        sickness: watch::Receiver<Option<quorate_node::Sickness>>,
    ) {
        let [of_all, of_leader] = &*self.readiness;
        tokio::select! {
            () = self.services.follow(ready, sickness) => {}
            never = of_all.probe_for_watchers() => match never {},
            never = of_leader.probe_for_watchers() => match never {},
        }
    }

    /// Reports `NOT_SERVING` for all names.
    pub async fn stop_serving(&self) {
        self.readiness.iter().for_each(Readiness::close);
        self.services.set(false).await;
    }

    /// Ends the streams of clients that watch the status. Otherwise their connections would stay
    /// open.
    pub async fn close(self) {
        self.services.close().await;
    }
}

/// The status of the server and of its services.
#[derive(Clone)]
struct ServiceStatus {
    reporter: HealthReporter,
}

impl ServiceStatus {
    async fn new() -> ServiceStatus {
        let status = ServiceStatus { reporter: HealthReporter::new() };
        status.set(false).await;
        status
    }

    fn service(&self) -> HealthService {
        HealthService::from_health_reporter(self.reporter.clone())
    }

    /// Keeps the status in sync with `ready`. When the sender of `ready` is dropped, sets the
    /// status to `NOT_SERVING` and returns.
    async fn follow(
        &self,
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
    async fn set(&self, serving: bool) {
        for name in names() {
            self.reporter.set_service_status(name, status(serving)).await;
        }
    }

    async fn close(mut self) {
        for name in names() {
            self.reporter.clear_service_status(name).await;
        }
    }
}

/// Answers the calls of the health service. An unknown name gets etcd's error.
pub struct Checks {
    services: HealthService,
    readiness: Arc<[Readiness; 2]>,
}

impl Checks {
    fn readiness_for(&self, request: &Request<HealthCheckRequest>) -> Option<&Readiness> {
        self.readiness.iter().find(|check| check.name() == request.get_ref().service)
    }
}

#[tonic::async_trait]
impl health_server::Health for Checks {
    type WatchStream = Messages<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Reply<HealthCheckResponse> {
        if let Some(readiness) = self.readiness_for(&request) {
            return Ok(Response::new(response(readiness.probe().await)));
        }

        self.services.check(request).await.map_err(|status| match status.code() {
            Code::NotFound => Status::not_found("unknown service"),
            _ => status,
        })
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Reply<Self::WatchStream> {
        if let Some(readiness) = self.readiness_for(&request) {
            return Ok(Response::new(readiness.watch().map(response).map(Ok).boxed()));
        }

        Ok(self.services.watch(request).await?.map(StreamExt::boxed))
    }
}

fn status(serving: bool) -> ServingStatus {
    if serving { ServingStatus::Serving } else { ServingStatus::NotServing }
}

fn response(serving: bool) -> HealthCheckResponse {
    HealthCheckResponse { status: health_check_response::ServingStatus::from(status(serving)).into() }
}

fn names() -> impl Iterator<Item = &'static str> {
    SERVICES.into_iter().chain([""])
}

#[cfg(test)]
mod tests {
    use tonic_health::pb::health_server::Health as _;

    use super::*;

    async fn serving(service: &HealthService, name: &str) -> bool {
        let request = Request::new(HealthCheckRequest { service: name.into() });
        let response = service.check(request).await.expect("a known service").into_inner();
        response.status() == health_check_response::ServingStatus::Serving
    }

    #[tokio::test]
    async fn health_follows_readiness_and_close_ends_its_watch_streams() {
        let health = ServiceStatus::new().await;
        let service = health.service();
        assert!(!serving(&service, "").await);

        let (ready, readiness) = watch::channel(true);
        let (_health, sickness) = watch::channel(None);
        let follower = health.clone();
        let following = tokio::spawn(async move { follower.follow(readiness, sickness).await });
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
