//! `quorate.v1.Cluster`.

use std::collections::BTreeMap;

use futures::{FutureExt, future::try_join};
use quorate_common::pb::{
    convert,
    metadata::{REJOINS, REQUEST_ID, REQUEST_ID_BYTES_MAX},
    v1,
};
use quorate_node::{Node, ScheduledBackups, Status};
use quorate_store::state::Caller;
use quorate_transport::Connections;
use quorate_types::{Header, Limits, MemberChange};
use tonic::{Request, Response, metadata::BinaryMetadataValue};

use crate::{Handlers, Reply, context::RpcContext};

fn response(
    status: Status,
    node: &Node,
    connections: &Connections,
    commit: &str,
    request_id: &str,
) -> v1::StatusResponse {
    let header = Header { request_id: request_id.into(), ..status.header };
    v1::StatusResponse {
        id: header.member_id,
        header: Some(header.into()),
        role: v1::MemberRole::from(status.role).into(),
        leader_id: status.leader_id.unwrap_or(0),
        commit_index: status.commit_index,
        last_log_index: status.last_log_index,
        first_log_index: status.first_log_index,
        snapshot_index: status.snapshot_index,
        compact_revision: status.compact_revision,
        keys: status.keys,
        log_bytes: status.log_bytes,
        state_bytes: status.state_bytes,
        free_disk_bytes: status.free_disk_bytes,
        version: env!("CARGO_PKG_VERSION").into(),
        commit: commit.into(),
        ready: status.ready,
        uptime_ms: status.uptime.as_millis() as u64,
        leader_contact_age_ms: status.leader_contact_age.map(|age| age.as_millis() as u64),
        lag: status.lag,
        limits: named(node.limits(), connections),
        log_store: status.log_store.to_string(),
        stages: status.stages,
        client_connections: connections.count() as u64,
        client_bytes: connections.memory().held() as u64,
        watch_bytes: status.watch_bytes,
        session_bytes: status.session_bytes,
        log_format: status.log_format,
        conflict: status.conflict.map(|conflict| v1::status_response::Conflict {
            cause: conflict.cause().name().into(),
            is_serving: conflict.is_serving(),
            description: conflict.to_string(),
        }),
        sickness: status.sickness.map(|sickness| v1::status_response::Sickness {
            cause: sickness.cause.name().into(),
            delay_ms: sickness.delay.as_millis() as u64,
            description: sickness.to_string(),
        }),
        timeout_advice: status.timeout_advice.map(|advice| v1::status_response::TimeoutAdvice {
            round_trip_ms: advice.round_trip.as_millis() as u64,
            heartbeat_ms: advice.heartbeat.as_millis() as u64,
            election_timeout_min_ms: advice.election_timeout_min.as_millis() as u64,
            election_timeout_max_ms: advice.election_timeout_max.as_millis() as u64,
            description: advice.to_string(),
        }),
        low_space: status.low_space.map_or(String::new(), |why| why.to_string()),
        write_refusals: status.write_refusals.iter().map(ToString::to_string).collect(),
        index_bytes: status.index_bytes,
        index_bytes_max: status.index_bytes_max,
        index_limited_by: status.index_limited_by,
        history_at_risk: status.history_at_risk,
        open_peer_port: status.open_peer_port.unwrap_or_default(),
        requires_certificate: Some(node.requires_certificate()),
        voters_listed: status.voters_listed as u32,
        voters_reached: status.voters_reached as u32,
        backups: Some(backups(status.backups)),
    }
}

fn backups(backups: ScheduledBackups) -> v1::status_response::Backups {
    let ScheduledBackups { completed, failed, completed_at_ms, error } = backups;
    v1::status_response::Backups { completed, failed, completed_at_ms, error: error.unwrap_or_default() }
}

/// Returns every limit under the name that errors use for it.
fn named(limits: &Limits, connections: &Connections) -> BTreeMap<String, u64> {
    let named = [
        ("limits.key_bytes_max", limits.key_bytes_max),
        ("limits.value_bytes_max", limits.value_bytes_max),
        ("limits.request_bytes_max", limits.request_bytes_max),
        ("limits.txn_ops_max", limits.txn_ops_max),
        ("limits.txn_depth_max", limits.txn_depth_max),
        ("limits.range_pairs_max", limits.range_pairs_max),
        ("limits.range_bytes_max", limits.range_bytes_max),
        ("limits.inflight_writes_max", limits.inflight_writes_max),
        ("limits.inflight_reads_max", limits.inflight_reads_max),
        ("limits.client_bytes_max", connections.memory().bytes_max()),
        ("limits.guards_max", limits.guards_max),
        ("limits.lease_ttl_min_ms", limits.lease_ttl_min.as_millis() as usize),
        ("limits.lease_ttl_max_ms", limits.lease_ttl_max.as_millis() as usize),
        ("limits.leases_max", limits.leases_max),
        ("limits.sessions_max", limits.sessions_max),
        ("limits.watches_per_stream_max", limits.watches_per_stream_max),
        ("limits.watches_max", limits.watches_max),
        ("limits.lock_permits_max", limits.lock_permits_max as usize),
        ("client connections", connections.max()),
        (REQUEST_ID, REQUEST_ID_BYTES_MAX),
    ];
    named.into_iter().map(|(name, limit)| (name.into(), limit as u64)).collect()
}

/// Returns the peer address of the member that `change` removes, if it is a replica that would join again.
async fn rejoining_address(node: &Node, change: MemberChange) -> Option<String> {
    let MemberChange::Remove(id) = change else { return None };
    node.listed_address(id).await
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Handlers {
    async fn members(&self, request: Request<v1::MembersRequest>) -> Reply<v1::MembersResponse> {
        let (call, _) = RpcContext::split(request)?;
        let header = Some(self.node.header(call.id()).into());
        // The workers that share an embedded member see it as its own program does, also while it stands aside.
        let members = match call.caller() {
            Caller::Trusted => self.node.members_once_known(),
            _ => self.node.known_members(),
        };
        call.respond(members.map(|members| v1::MembersResponse { header, members }))
    }

    async fn change_members(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Reply<v1::ChangeMembersResponse> {
        let (call, request) = RpcContext::split(request)?;
        let changed = async {
            let change = convert::member_change(request.change)?;
            let (node, options) = (self.node(&call), call.options()?);
            // A removed member stops, so it is asked at the same time.
            let rejoins = rejoining_address(&self.node, change.clone()).map(Ok);
            try_join(rejoins, node.change_members(change, request.force, options)).await
        };
        let header = Some(self.node.header(call.id()).into());
        let (rejoins, changed) = changed.await.map_err(|error| call.status(&error))?;
        let mut response = Response::new(v1::ChangeMembersResponse { header, ..changed });
        if let Some(address) = rejoins {
            response.metadata_mut().insert_bin(REJOINS, BinaryMetadataValue::from_bytes(address.as_bytes()));
        }
        Ok(response)
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Reply<v1::StatusResponse> {
        let (call, _) = RpcContext::split(request)?;
        let status = self.node.status().await;
        Ok(Response::new(response(status, &self.node, &self.connections, self.commit, call.id())))
    }
}
