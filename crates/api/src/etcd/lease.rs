//! `etcdserverpb.Lease`. All times are in seconds.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use quorate_client::api::LeaseApi;
use quorate_types::{Error, Grant, LeaseInfo, LeaseSummary};
use tonic::{Request, Response, Status, Streaming};

use super::{
    super::{Messages, Reply},
    Etcd,
    call::EtcdCall,
    error::{EtcdError, LEASE_NOT_FOUND, TTL_TOO_LARGE},
    header, pb,
};
use crate::{large::encode, native::lease::respond_concurrently};

/// The minimum time to live. Shorter ones are raised to it, as in etcd with default settings.
const TTL_MIN_S: i64 = 2;
/// The maximum time to live, as in etcd. Longer ones are refused.
const TTL_MAX_S: i64 = 9_000_000_000;

impl Etcd {
    async fn grant(
        &self,
        request: pb::LeaseGrantRequest,
        call: &EtcdCall,
    ) -> Result<pb::LeaseGrantResponse, EtcdError> {
        if request.ttl > TTL_MAX_S {
            return Err(TTL_TOO_LARGE);
        }

        let requested = Duration::from_secs(request.ttl.max(TTL_MIN_S) as u64);
        let ttl = requested.max(self.node.limits().lease_ttl_min);
        let grant = Grant { id: request.id as u64, ttl, session: call.opens_session };
        let answer = self.node(call).etcd_grant(grant, call.write_options()?).await?;

        Ok(pb::LeaseGrantResponse {
            header: Some(header(&answer.header)),
            id: answer.result.id as i64,
            ttl: seconds(answer.result.ttl),
            error: String::new(),
        })
    }

    async fn revoke(&self, id: i64, call: &EtcdCall) -> Result<pb::LeaseRevokeResponse, EtcdError> {
        if id == 0 {
            return Err(LEASE_NOT_FOUND);
        }

        let answer = self.node(call).revoke(id as u64, call.write_options()?).await?;
        Ok(pb::LeaseRevokeResponse { header: Some(header(&answer.header)) })
    }

    /// Renews a lease. If it does not exist, the answer has a time to live of 0.
    async fn keep_alive(&self, id: i64, call: &EtcdCall) -> Result<pb::LeaseKeepAliveResponse, Status> {
        match self.node(call).keep_alive(id as u64, call.context.part_options()).await {
            Ok(kept) => Ok(pb::LeaseKeepAliveResponse {
                header: Some(header(&kept.header)),
                id,
                ttl: seconds(kept.ttl),
            }),
            Err(Error::LeaseNotFound(_)) => {
                Ok(pb::LeaseKeepAliveResponse { header: Some(self.header()), id, ttl: 0 })
            }
            Err(error) => Err(call.status(EtcdError::from(error).repeatable())),
        }
    }

    async fn time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
        call: &EtcdCall,
    ) -> Result<pb::LeaseTimeToLiveResponse, EtcdError> {
        let pb::LeaseTimeToLiveRequest { id, keys } = request;
        let after = keys.then(Bytes::new);
        let info = match self.node(call).time_to_live(id as u64, after, call.options()?).await {
            Err(Error::LeaseNotFound(_)) => {
                let header = Some(self.header());
                return Ok(pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
            }
            info => self.with_all_keys(info?, call).await?,
        };

        Ok(pb::LeaseTimeToLiveResponse {
            header: Some(header(&info.header)),
            id,
            ttl: seconds(info.remaining),
            granted_ttl: seconds(info.ttl),
            keys: info.keys,
        })
    }

    /// Reads the keys that did not fit into the first page. Every page counts against the memory budget until
    /// the call ends.
    async fn with_all_keys(&self, mut info: LeaseInfo, call: &EtcdCall) -> Result<LeaseInfo, Error> {
        call.context.memory().try_hold(keys_bytes(&info.keys))?;

        while info.more {
            let after = info.keys.last().cloned();
            let page = self.node(call).time_to_live(info.id, after, call.options()?).await?;
            call.context.memory().try_hold(keys_bytes(&page.keys))?;
            info.keys.extend(page.keys);
            info.more = page.more;
        }
        Ok(info)
    }

    /// Lists all leases except those that are being revoked. Every page counts against the memory budget
    /// until the call ends.
    async fn list(&self, call: &EtcdCall) -> Result<pb::LeaseLeasesResponse, EtcdError> {
        let mut page = self.node(call).leases(0, 0, call.options()?).await?;
        let mut leases = Vec::new();

        loop {
            call.context.memory().try_hold(page.leases.len() * size_of::<pb::LeaseStatus>())?;

            let status = |lease: &LeaseSummary| pb::LeaseStatus { id: lease.id as i64 };
            leases.extend(page.leases.iter().filter(|lease| !lease.ttl.is_zero()).map(status));

            match page.leases.last() {
                Some(last) if page.more => page = self.node(call).leases(last.id, 0, call.options()?).await?,
                _ => return Ok(pb::LeaseLeasesResponse { header: Some(header(&page.header)), leases }),
            }
        }
    }
}

/// Returns the memory used by a list of keys.
fn keys_bytes(keys: &[Bytes]) -> usize {
    size_of_val(keys) + keys.iter().map(Bytes::len).sum::<usize>()
}

/// Rounds up to whole seconds, so that a live lease never reports 0.
fn seconds(time: Duration) -> i64 {
    time.as_millis().div_ceil(1000) as i64
}

#[tonic::async_trait]
impl pb::lease_server::Lease for Etcd {
    type LeaseKeepAliveStream = Messages<pb::LeaseKeepAliveResponse>;

    async fn lease_grant(&self, request: Request<pb::LeaseGrantRequest>) -> Reply<pb::LeaseGrantResponse> {
        let (call, request) = EtcdCall::begin(request)?;

        // A second lease expires unused. But with a chosen id, a repetition would fail because the first one exists.
        let is_repeatable = request.id == 0;
        let granted = self.grant(request, &call).await;
        call.reply(if is_repeatable { granted.map_err(EtcdError::repeatable) } else { granted })
    }

    async fn lease_revoke(&self, request: Request<pb::LeaseRevokeRequest>) -> Reply<pb::LeaseRevokeResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.revoke(request.id, &call).await.map_err(EtcdError::repeatable))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Reply<Self::LeaseKeepAliveStream> {
        let (call, requests) = EtcdCall::begin(request)?;

        let etcd = self.clone();
        let context = call.context.clone();
        let renewing = call.clone();
        let responses = respond_concurrently(context, requests, move |request: pb::LeaseKeepAliveRequest| {
            let etcd = etcd.clone();
            let call = renewing.clone();
            async move { etcd.keep_alive(request.id, &call).await }
        });

        Ok(Response::new(self.while_led(call, responses.map(Result::flatten).boxed())))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Reply<pb::LeaseTimeToLiveResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let response = call.reply(self.time_to_live(request, &call).await)?;
        encode::unary(&self.node, &call.context, response).await
    }

    async fn lease_leases(&self, request: Request<pb::LeaseLeasesRequest>) -> Reply<pb::LeaseLeasesResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let response = call.reply(self.list(&call).await)?;
        encode::unary(&self.node, &call.context, response).await
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::api::KvApi;
    use quorate_config::Config;
    use quorate_node::Node;
    use quorate_platform::ports;
    use quorate_transport::CallMemory;
    use quorate_types::{CallOptions, Put};
    use tonic::body::Body;

    use super::*;
    use crate::{RequestService, etcd::gateway};

    /// Calls `path` with lease id 7, and returns the bytes charged to the call once its answer is ready.
    async fn charged_bytes(node: &Node, path: &str) -> usize {
        let service = RequestService::new(node.config(), pb::lease_server::LeaseServer::new(Etcd::new(node)));
        let (memory, body) = (CallMemory::unlimited(), Body::new(r#"{"ID":7,"keys":true}"#.to_owned()));
        let request = http::Request::post(path).extension(memory.clone()).body(body).unwrap();
        assert_eq!(
            gateway::answer(service, node.clone(), request, usize::MAX).await.status(),
            http::StatusCode::OK
        );
        memory.charged_bytes()
    }

    #[tokio::test]
    async fn listed_leases_and_keys_are_charged_to_the_call() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { advertise_peer: ports::free_addr().unwrap(), ..Config::standalone(dir.path()) };
        let node = Node::start(config).await.unwrap();
        node.put("ready", "").await.unwrap();
        let empty = charged_bytes(&node, "/v3/lease/leases").await;
        let grant = Grant { id: 7, ttl: Duration::from_secs(60), session: false };
        node.etcd_grant(grant, CallOptions::default()).await.unwrap();
        let put = Put { key: "k".into(), lease: 7, ..Put::default() };
        node.put_with(put, CallOptions::default()).await.unwrap();
        assert!(charged_bytes(&node, "/v3/lease/leases").await > empty);
        assert!(charged_bytes(&node, "/v3/lease/timetolive").await > empty);
    }
}
