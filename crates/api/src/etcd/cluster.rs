//! `etcdserverpb.Cluster`.
//!
//! In etcd, a member may have several peer URLs. Here it has one address, so one of them is chosen. The answer
//! shows which.

use quorate_common::pb::v1;
use quorate_types::{Error, MemberChange, NewMember, NodeId, input::Address};
use tonic::Request;

use super::{
    Etcd,
    call::EtcdCall,
    error::{EtcdError, LAST_VOTER, LEARNER_NOT_READY, MEMBER_NOT_FOUND, URLS_INVALID, URLS_TAKEN},
    pb,
};
use crate::Reply;

impl Etcd {
    async fn members(&self, is_linearizable: bool, call: &EtcdCall) -> Result<Vec<pb::Member>, EtcdError> {
        if is_linearizable {
            self.catch_up(call, call.options()?).await?;
        }
        Ok(self.to_etcd(self.node.known_members()?))
    }

    fn to_etcd(&self, members: Vec<v1::Member>) -> Vec<pb::Member> {
        let scheme = |has_tls| if has_tls { "https" } else { "http" };
        let config = self.node.config();
        let clients = scheme(config.client_tls().is_some());
        let peers = scheme(config.peer_tls().is_some());

        let url = |scheme: &str, address: String| match &*address {
            "" => Vec::new(),
            address => vec![format!("{scheme}://{address}")],
        };

        let member = |member: v1::Member| pb::Member {
            id: self.member_id(member.id),
            // As in etcd, a member has no name until it has started.
            name: if member.is_expected { String::new() } else { member.id.to_string() },
            peer_ur_ls: url(peers, member.peer_addr),
            client_ur_ls: url(clients, member.client_addr),
            is_learner: !member.voter,
        };
        members.into_iter().map(member).collect()
    }

    /// Makes a membership change, and returns all members.
    async fn change(&self, change: MemberChange, call: &EtcdCall) -> Result<Changed, EtcdError> {
        let changed = self.node(call).change_members(change, false, call.options()?).await?;
        // The revision is 0, as in etcd: membership is not part of the key-value store.
        let header = Some(pb::ResponseHeader { revision: 0, ..self.header() });
        Ok(Changed { header, id: self.member_id(changed.id), members: self.to_etcd(changed.members) })
    }

    /// Extracts the addresses from the peer URLs of member `id`, or of a new member if `id` is 0. Fails if there
    /// are none, or if another member has one of them.
    fn addresses(&self, id: NodeId, urls: &[String]) -> Result<Vec<String>, EtcdError> {
        let address = |url: &String| Address::parse(url).ok().filter(|address| address.wants_tls().is_some());
        let addresses: Option<Vec<_>> = urls.iter().map(|url| Some(address(url)?.to_string())).collect();
        let addresses = addresses.filter(|addresses| !addresses.is_empty()).ok_or(URLS_INVALID)?;

        let is_taken = |member: &v1::Member| member.id != id && addresses.contains(&member.peer_addr);
        if self.node.members().iter().any(is_taken) {
            return Err(URLS_TAKEN);
        }
        Ok(addresses)
    }

    /// Adds a member at its first URL.
    async fn add(&self, request: pb::MemberAddRequest, call: &EtcdCall) -> Result<Changed, EtcdError> {
        let peer_addr = self.addresses(0, &request.peer_ur_ls)?.swap_remove(0);
        let member = NewMember { peer_addr, is_replica: request.is_learner, ..NewMember::default() };
        self.change(MemberChange::Add(member), call).await
    }

    /// Moves a member to the first URL that the leader accepts, unless its present address is among them.
    async fn update(&self, request: pb::MemberUpdateRequest, call: &EtcdCall) -> Result<Changed, EtcdError> {
        let id = self.member_id(request.id);
        let known = self.node.members().into_iter().find(|member| member.id == id).ok_or(MEMBER_NOT_FOUND)?;

        // The present address sorts first, and the others keep their order.
        let mut addresses = self.addresses(id, &request.peer_ur_ls)?;
        addresses.sort_by_key(|address| *address != known.peer_addr);

        let mut refusal = URLS_INVALID;
        for peer_addr in addresses {
            let change = MemberChange::Update { id, peer_addr, client_addr: known.client_addr.clone() };
            match self.change(change, call).await {
                Err(error) if matches!(error.cause.as_deref(), Some(Error::ChangeRefused(_))) => {
                    refusal = error
                }
                result => return result,
            }
        }
        Err(refusal)
    }

    async fn remove(&self, id: u64, call: &EtcdCall) -> Result<Changed, EtcdError> {
        let id = self.member_id(id);
        let is_only_voter =
            || self.node.members().iter().filter(|member| member.voter).map(|member| member.id).eq([id]);

        let removed = self.change(MemberChange::Remove(id), call).await;
        removed.map_err(|error| match error.cause.as_deref() {
            Some(Error::Invalid(_)) if is_only_voter() => EtcdError { cause: error.cause, ..LAST_VOTER },
            _ => error,
        })
    }

    async fn promote(&self, id: u64, call: &EtcdCall) -> Result<Changed, EtcdError> {
        let promoted = self.change(MemberChange::Promote(self.member_id(id)), call).await;
        promoted.map_err(|error| match error.cause.as_deref() {
            Some(Error::ChangeRefused(_)) => LEARNER_NOT_READY,
            _ => error,
        })
    }
}

/// The result of a membership change.
struct Changed {
    header: Option<pb::ResponseHeader>,
    /// The member that was added or changed.
    id: u64,
    members: Vec<pb::Member>,
}

#[tonic::async_trait]
impl pb::cluster_server::Cluster for Etcd {
    async fn member_list(&self, request: Request<pb::MemberListRequest>) -> Reply<pb::MemberListResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let members = self.members(request.linearizable, &call).await;
        let header = Some(pb::ResponseHeader { revision: 0, ..self.header() });
        call.reply(members.map(|members| pb::MemberListResponse { header, members }))
    }

    async fn member_add(&self, request: Request<pb::MemberAddRequest>) -> Reply<pb::MemberAddResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let added = self.add(request, &call).await;
        call.reply(added.map(|Changed { header, id, members }| {
            let member = members.iter().find(|member| member.id == id).cloned();
            pb::MemberAddResponse { header, member, members }
        }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Reply<pb::MemberRemoveResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let removed = self.remove(request.id, &call).await;
        call.reply(
            removed.map(|Changed { header, members, .. }| pb::MemberRemoveResponse { header, members }),
        )
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Reply<pb::MemberUpdateResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let updated = self.update(request, &call).await;
        call.reply(
            updated.map(|Changed { header, members, .. }| pb::MemberUpdateResponse { header, members }),
        )
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Reply<pb::MemberPromoteResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let promoted = self.promote(request.id, &call).await;
        call.reply(
            promoted.map(|Changed { header, members, .. }| pb::MemberPromoteResponse { header, members }),
        )
    }
}
