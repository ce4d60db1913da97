//! Decides whether to follow a member to the new address that it announces (docs/adr/0034-copies.md).
//!
//! The announcement may come from a copy, while the original runs behind a partition. Silence at the old address
//! cannot tell these cases apart. So a member follows only if the original could not be part of another quorum.
//! While there is a leader, it alone decides, and the others learn the address from the log.

use std::{collections::BTreeSet, io::ErrorKind};

use futures::future::try_join_all;
use quorate_client::env::Dialer;
use quorate_raft::{peer_clients::PeerClients, peers::is_quorum, service::copy_error};
use quorate_types::{Error, NodeId, mutant::Mutant};
use tokio::time::timeout;

use super::MembershipChanges;
use crate::{
    data_dir::bootstrap::{REQUEST_TIMEOUT, identify_at},
    data_dir::copies::locate,
    leader::Leader,
};

/// What a call to an address shows about a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// The member answers, from the process with this number.
    Running(u64),
    /// The host refuses the connection, or another member answers.
    Absent,
    /// The member may be running, out of reach.
    Silent,
}

impl MembershipChanges {
    /// Uses `new` instead of `old` as the peer address of member `id`, if that is safe.
    pub(super) async fn follow_move(&self, id: NodeId, old: &str, new: &str) -> Result<(), Error> {
        if self.other_leader().is_some_and(|leader| leader != id) {
            return Ok(());
        }
        if id != self.base.config.id {
            let Presence::Running(process) = self.presence(id, new).await else {
                return Err(Error::ChangeRefused(format!("member {id} is unreachable at {new}")));
            };
            self.members.note_claimed(id, new.to_owned());
            match self.presence(id, old).await {
                Presence::Running(other) if other != process => return Err(copy_error(id, old)),
                Presence::Running(_) => {}
                _ if self.bootstrap.confirms_move(id, new) || Mutant::MoveUnchecked.is_on() => {}
                // An original that is down now can be started again.
                Presence::Silent | Presence::Absent => {
                    self.check_no_rival_quorum(id, process, old, new).await?
                }
            }
        }
        self.members.use_announced(id, new.to_owned());
        Ok(())
    }

    /// Forgets the moves that the log does not have, once another member leads. That leader may have refused them.
    pub(super) fn leave_moves_to_leader(&self) {
        if let Some(leader) = self.other_leader() {
            self.members.forget_announced_except([leader, self.base.config.id]);
        }
    }

    /// Returns the leader, if this member follows one and is in contact with it.
    fn other_leader(&self) -> Option<NodeId> {
        let Leader::Other(id, _) = self.leadership.leader() else { return None };
        self.leadership
            .leader_contact_age()
            .filter(|age| *age < self.leadership.timeouts().answer())
            .map(|_| id)
    }

    /// Fails if another member reaches the original of member `id`, or if the original could form a quorum with the
    /// silent voters. `process` is the one at the new address.
    async fn check_no_rival_quorum(
        &self,
        id: NodeId,
        process: u64,
        old: &str,
        new: &str,
    ) -> Result<(), Error> {
        let (me, mut others) = (self.base.config.id, self.leadership.peer_addrs());
        others.retain(|other, _| ![id, me].contains(other));
        let peers = &PeerClients::new(
            me,
            self.base.cluster_id,
            self.base.env.net(),
            self.base.config.peer_dial.clone(),
        );
        let answers = others.into_iter().map(|(other, addr)| async move {
            match self.find(other, addr).await {
                (Presence::Running(_), addr) => match locate(peers, other, &addr, id).await {
                    Some(found) if found.process != process => Err(copy_error(id, &found.peer_addr)),
                    _ => Ok(None),
                },
                (presence, _) => Ok((presence == Presence::Silent).then_some(other)),
            }
        });
        let silent: BTreeSet<_> = try_join_all(answers).await?.into_iter().flatten().chain([id]).collect();
        match is_quorum(&self.leadership.voters(), |voter| silent.contains(voter)) {
            false => Ok(()),
            true => Err(Error::ChangeRefused(format!(
                "member {id} may still run at {old}, or start there again, with a majority that member {me} cannot reach. If it has \
                 moved to {new}, start the other members, or give member {me} that address in `members` or \
                 `peer_dial` (docs/runbook.md#changed-address)"
            ))),
        }
    }

    /// Looks for a member at its address, and also at the one that it has announced, because several may move at once.
    async fn find(&self, id: NodeId, addr: String) -> (Presence, String) {
        let Some(claimed) = self.members.claimed_addr(id) else {
            return (self.presence(id, &addr).await, addr);
        };
        match tokio::join!(self.presence(id, &addr), self.presence(id, &claimed)) {
            (Presence::Silent | Presence::Absent, found @ Presence::Running(_)) => (found, claimed),
            (found, _) => (found, addr),
        }
    }

    async fn presence(&self, id: NodeId, addr: &str) -> Presence {
        let addr = self.base.config.peer_dial.get(&id).map_or(addr, String::as_str);
        let is_refused = async {
            let Ok(dialer) = Dialer::new(self.base.env.net(), addr) else { return false };
            let dialled = timeout(REQUEST_TIMEOUT, dialer.connect()).await;
            matches!(dialled, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
        };
        match tokio::join!(identify_at(&self.base.env, addr), is_refused) {
            (Ok(found), _) if (found.cluster_id, found.member_id) == (self.base.cluster_id, id) => {
                Presence::Running(found.process)
            }
            (Ok(_), _) | (Err(_), true) => Presence::Absent,
            (Err(_), false) => Presence::Silent,
        }
    }
}
