//! Decides whether two members are a quorum. If so, a follower's request proves that the leader is still
//! current (docs/adr/0012-cost-of-reads.md).

use std::collections::BTreeSet;

use quorate_types::{NodeId, mutant::Mutant};

use crate::read::Reads;

impl Reads {
    /// Whether this member and `other` form a quorum on their own.
    pub fn forms_quorum_with(&self, other: NodeId) -> bool {
        let voters = match Mutant::FoundersCounted.is_on() {
            true => vec![self.base.config.members.keys().copied().collect()],
            false => self.leadership.voters(),
        };
        two_are_a_quorum(&voters, [self.base.config.id, other])
    }
}

/// Whether two members form a quorum of each set of voters. There are two sets while the membership changes.
fn two_are_a_quorum(voters: &[BTreeSet<NodeId>], [one, other]: [NodeId; 2]) -> bool {
    let few = |voters: &BTreeSet<NodeId>| voters.len() <= 3 || Mutant::RequestCountsAsQuorum.is_on();
    let voters = if Mutant::OldVotersIgnored.is_on() { &voters[voters.len() / 2..] } else { voters };
    one != other && voters.iter().all(|set| few(set) && set.contains(&one) && set.contains(&other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters<const N: usize>(sets: [&[NodeId]; N]) -> [BTreeSet<NodeId>; N] {
        sets.map(|set| set.iter().copied().collect())
    }

    #[test]
    fn two_members_are_a_quorum_of_two_or_three_voters() {
        for sets in [voters([&[1, 2]]), voters([&[1, 2, 3]])] {
            assert!(two_are_a_quorum(&sets, [1, 2]));
        }
        assert!(two_are_a_quorum(&voters([&[1, 2, 3], &[1, 2, 4]]), [2, 1]), "a quorum of both sets");
    }

    #[test]
    fn two_members_are_not_a_quorum_in_a_larger_cluster_or_with_a_learner() {
        assert!(!two_are_a_quorum(&voters([&[1, 2, 3, 4]]), [1, 2]));
        assert!(!two_are_a_quorum(&voters([&[1, 2, 3, 4, 5]]), [1, 2]));
        assert!(
            !two_are_a_quorum(&voters([&[1, 2, 3], &[1, 2, 3, 4, 5]]), [1, 2]),
            "the second set has five voters"
        );
        assert!(!two_are_a_quorum(&voters([&[1, 2, 3], &[1, 3, 4]]), [1, 2]), "2 is in one set only");
        assert!(!two_are_a_quorum(&voters([&[1, 2, 3]]), [1, 4]), "4 is a learner");
        assert!(!two_are_a_quorum(&voters([&[1, 2, 3]]), [1, 1]), "a member must not be counted twice");
    }
}
