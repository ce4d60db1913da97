//! The round trips to the other members. Waits for their answers grow with them (docs/adr/0032-distance.md).

use std::{collections::BTreeMap, time::Duration};

use parking_lot::RwLock;
use quorate_types::NodeId;

use super::longest_in_quorum;
use crate::space::VoterSets;

/// The results of the last round of probes. Before the first one, all distances are zero.
#[derive(Default)]
pub struct Distances(RwLock<Measured>);

#[derive(Default)]
struct Measured {
    round_trips: BTreeMap<NodeId, Duration>,
    to_quorum: Duration,
    /// The round trip to a majority without each voter. `None` if there is no such majority.
    to_quorum_without: BTreeMap<NodeId, Option<Duration>>,
}

impl Distances {
    /// Records the round trips to the members that have answered.
    pub fn record(&self, me: NodeId, voters: &VoterSets, mut round_trips: BTreeMap<NodeId, Duration>) {
        round_trips.insert(me, Duration::ZERO);
        let without = |absent| {
            longest_in_quorum(voters, |id| round_trips.get(id).copied().filter(|_| Some(*id) != absent))
        };
        let to_quorum_without = voters.iter().flatten().map(|id| (*id, without(Some(*id)))).collect();
        let to_quorum = without(None).unwrap_or_default();
        *self.0.write() = Measured { round_trips, to_quorum, to_quorum_without };
    }

    /// The round trip to a member, or zero if it has not answered.
    pub fn to(&self, member: NodeId) -> Duration {
        self.0.read().round_trips.get(&member).copied().unwrap_or_default()
    }

    /// The longest round trip to a voter.
    pub fn to_farthest(&self) -> Duration {
        let measured = self.0.read();
        let voters = measured.to_quorum_without.keys();
        voters.filter_map(|id| measured.round_trips.get(id)).copied().max().unwrap_or_default()
    }

    /// The round trip in which a majority of the voters answers, or zero if none has answered.
    pub fn to_quorum(&self) -> Duration {
        self.0.read().to_quorum
    }

    /// The round trip to a majority that leaves out `absent`, if this member reaches one.
    pub fn to_quorum_without(&self, absent: NodeId) -> Option<Duration> {
        self.0.read().to_quorum_without.get(&absent).copied().unwrap_or(Some(Duration::ZERO))
    }
}
