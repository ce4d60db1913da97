//! Membership changes: voters are demoted to read replicas, and read replicas are promoted to
//! voters.
//!
//! `kill-all` and `rolling-restart` skip the two extra members.

use quorate_client::pb::v1::Member;
use quorate_types::{MemberChange, NodeId};
use rand::{SeedableRng, rngs::SmallRng, seq::IteratorRandom};

use super::{FaultInjector, Injected, PlannedFault};
use crate::torture::workload::options;

/// The number of voters after each change.
const VOTERS: [usize; 2] = [3, 5];

impl FaultInjector {
    /// Changes the number of voters from three to five, or back. The leader can be demoted too.
    pub(super) async fn change_members(&self, planned: &PlannedFault) -> Injected {
        let monitor = self.cluster.lock().await.monitor().clone();
        let client = monitor.client();
        let members = client.members(options()).await.map(|answer| answer.members).unwrap_or_default();

        let voters = members.iter().filter(|member| member.voter).count();
        let [few, many] = VOTERS;
        let promotes = voters < many;
        let count = if promotes { many - voters } else { voters - few };

        let candidates =
            members.iter().filter(|member| member.voter != promotes).map(|Member { id, .. }| *id);
        let changed: Vec<NodeId> = candidates.sample(&mut SmallRng::seed_from_u64(planned.seed), count);

        let mut landed = !changed.is_empty();
        for id in &changed {
            let change = if promotes { MemberChange::Promote(*id) } else { MemberChange::Demote(*id) };
            landed &= client.change_members(change, false, options()).await.is_ok();
        }

        let what = if promotes { "promotion of" } else { "demotion of" };
        Injected::new(format!("{what} {}", super::processes::names(&changed)), &changed, landed)
    }
}
