//! Checks the addresses that an operator assigns to a member.

use quorate_config::Port;
use quorate_types::{Error, MemberChange, NewMember, NodeId, input::Address, mutant::Mutant};

use super::MembershipChanges;
use super::Plan;
use crate::identity::calls::Via;

impl MembershipChanges {
    /// Checks the addresses in a change, and rewrites them as `host:port`.
    pub fn with_plain_addresses(&self, mut change: MemberChange) -> Result<MemberChange, Error> {
        if let MemberChange::Add(NewMember { peer_addr, client_addr, .. })
        | MemberChange::Update { peer_addr, client_addr, .. } = &mut change
        {
            for (text, port) in [(peer_addr, Port::Peer), (client_addr, Port::Client)] {
                if text.is_empty() {
                    continue;
                }

                let address = Address::parse(text).map_err(Error::Invalid)?;
                self.base.config.check_scheme(&address, port).map_err(Error::Invalid)?;
                *text = address.to_string();
            }
        }
        Ok(change)
    }

    /// Checks that moving a member to the peer address `addr` neither cuts it off nor costs the quorum.
    /// A stopped member may be moved before it starts at its new address.
    pub(super) async fn check_new_address(&self, plan: &Plan, addr: &str) -> Result<(), Error> {
        let id = plan.id;
        let Some(former) = self.leadership.membership().get_node(&id).map(|peer| peer.peer_addr.clone())
        else {
            return Ok(());
        };

        if former == addr || Mutant::WrongAddressAccepted.is_on() || self.answers_at(id, addr).await? {
            return Ok(());
        }

        if id == self.base.config.id || self.answers_at(id, &former).await == Ok(true) {
            return Err(Error::ChangeRefused(format!(
                "member {id} is running at {former}, and does not answer at {addr}. Restart it with the new \
                 address, which it then announces, or use --force and risk an outage"
            )));
        }

        // The member answers at neither address, so the others must form a quorum without it.
        self.check_votes(plan, false).await
    }

    /// Whether the membership lists this member with other addresses than it advertises.
    pub(super) fn is_listed_wrongly(&self) -> bool {
        let membership = self.leadership.membership();
        let own = self.base.config.advertised();
        let listed = membership.get_node(&self.base.config.id);
        listed.is_some_and(|listed| listed.peer_addr != own.peer || listed.client_addr != own.client)
    }

    /// Returns whether member `id` of this cluster answers at `addr`. Fails if a member of another cluster does.
    async fn answers_at(&self, id: NodeId, addr: &str) -> Result<bool, Error> {
        match self.calls.identify(Via::Expected(id), addr).await.ok().map(|member| member.cluster_id) {
            None | Some(0) => Ok(false),
            Some(cluster_id) if cluster_id == self.base.cluster_id => Ok(true),
            Some(other) => Err(Error::ChangeRefused(format!(
                "{addr} is the address of a member of cluster {other}, but this is cluster {}",
                self.base.cluster_id
            ))),
        }
    }
}
