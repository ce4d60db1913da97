//! Majorities of the voters.

use std::collections::BTreeSet;

use quorate_types::NodeId;

/// The voters. During joint consensus there are two sets, and a quorum needs a majority of each.
pub type VoterSets = Vec<BTreeSet<NodeId>>;

/// Whether the members selected by `counts` form a majority of each set of voters.
pub fn is_quorum(voters: &VoterSets, counts: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().all(|set| set.iter().filter(|id| counts(id)).count() > set.len() / 2)
}

/// Returns the time of the slowest voter in the fastest quorum. For example, three voters with times of 1, 5 and 90
/// ms yield 5 ms. During joint consensus, the result is the longer one of the two voter sets.
///
/// Returns `None` if the voters for which `time_of` returns a time do not form a quorum.
pub fn longest_in_quorum<Time: Copy + Ord>(
    voters: &VoterSets,
    time_of: impl Fn(&NodeId) -> Option<Time>,
) -> Option<Time> {
    let of_majority = voters.iter().map(|voters| {
        let mut times: Vec<_> = voters.iter().filter_map(&time_of).collect();
        times.sort();
        times.get(voters.len() / 2).copied()
    });
    of_majority.collect::<Option<Vec<_>>>()?.into_iter().max()
}
