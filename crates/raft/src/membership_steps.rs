//! Makes every change of the voters go through joint consensus (hazard H16 in ADR 0002).
//!
//! openraft would add or remove one voter in a single step. A leader that becomes the only voter would then commit at
//! once, while the other member still reads from a lease that it has borrowed.

use std::{collections::BTreeMap, fmt};

use openraft::{errors::MembershipError, impls::ChangeMembers, membership::RaftMembershipEdit};
use quorate_types::NodeId;

use crate::types::{Membership, Peer};

type Invalid = MembershipError<NodeId, !>;

/// The next membership to append to the log.
#[derive(Clone, Debug)]
pub struct Step(Membership);

/// Returns the one or two steps that apply `change`. With `keeps_demoted`, a voter that loses its vote stays a member.
pub fn steps(
    current: &Membership,
    change: ChangeMembers<NodeId, Peer>,
    keeps_demoted: bool,
) -> Result<Vec<Step>, Invalid> {
    let goal = change.clone().apply(current, keeps_demoted)?;
    let (old, new) = (current.get_joint_config(), goal.get_joint_config());
    if old.last() == new.last() {
        return Ok(vec![Step(goal)]);
    }
    let with_demoted = change.apply(current, true)?;
    let nodes = with_demoted.nodes().map(|(id, peer)| (*id, peer.clone()));
    let joint = Membership::new([&old[..], new].concat(), nodes.collect::<BTreeMap<_, _>>())?;
    Ok(vec![Step(joint), Step(goal)])
}

impl RaftMembershipEdit<Membership> for Step {
    type Error = !;

    fn apply(self, _current: &Membership, _keeps_demoted: bool) -> Result<Membership, Invalid> {
        Ok(self.0)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
