//! etcd's `Maintenance` service.

use std::{collections::BTreeSet, time::Duration};

use quorate_check::history::FinalState;
use quorate_client::pb::v1::StatusResponse;
use quorate_etcd_proto::etcdserverpb as pb;
use quorate_types::{Error, Header, NodeId, Revision};

use super::EtcdClient;

impl EtcdClient {
    /// Returns as much of a member's status as etcd reports. It names a leader only if that is the member itself,
    /// and the member is ready if it knows any.
    pub async fn status(&self, id: NodeId, limit: Duration) -> Result<StatusResponse, Error> {
        let call = self.read_at(id).within(limit);
        let status: pb::StatusResponse =
            call.unary("/etcdserverpb.Maintenance/Status", pb::StatusRequest {}).await?;

        let is_leader = status.header.is_some_and(|header| header.member_id == status.leader);
        Ok(StatusResponse {
            header: Some(Header { term: status.raft_term, ..call.header(status.header) }.into()),
            id,
            leader_id: if is_leader { id } else { 0 },
            ready: status.leader != 0,
            ..StatusResponse::default()
        })
    }

    pub async fn defragment(&self) -> Result<(), Error> {
        let (call, method) = (self.write(), "/etcdserverpb.Maintenance/Defragment");
        call.unary::<_, pb::DefragmentResponse>(method, pb::DefragmentRequest {}).await.map(drop)
    }

    /// Returns the hash of each member's state at `revision`.
    pub async fn final_states(&self, revision: Revision, limit: Duration) -> Result<Vec<FinalState>, Error> {
        let mut states = Vec::new();
        let mut compacted = BTreeSet::new();
        for node in self.ids() {
            let call = self.read_at(node).within(limit);
            let request = pb::HashKvRequest { revision: revision as i64 };
            let answer: pb::HashKvResponse = call.unary("/etcdserverpb.Maintenance/HashKV", request).await?;
            compacted.insert(answer.compact_revision);
            states.push(FinalState { node, revision, hash: format!("{:08x}", answer.hash) });
        }

        // The hashes cover the history, so they are comparable only after the same compaction.
        if compacted.len() != 1 {
            let revisions = Vec::from_iter(compacted.iter().map(i64::to_string)).join(", ");
            return Err(Error::NotReady(format!(
                "the members have compacted different revisions: {revisions}"
            )));
        }
        Ok(states)
    }
}
