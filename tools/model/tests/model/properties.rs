//! What must hold in every state, and what must happen in some.

use stateright::{Model, Property};

use crate::{
    design::Design,
    state::{Cluster, IDS, Member, Rounds, Set},
    steps::Step,
};

pub const FRESH: &str = "no read is stale";
pub const WRITES_GO_ON: &str = "no grant stalls a write for longer than a promise";

impl Model for Design {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::new(self.voters, self.budget)]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        self.candidates(cluster, steps);
    }

    fn next_state(&self, cluster: &Cluster, step: Step) -> Option<Cluster> {
        self.take(cluster, step).filter(|after| after != cluster)
    }

    /// A design in which nobody ever reads has no stale read either, so each kind of read that the bounds allow
    /// must happen.
    fn properties(&self) -> Vec<Property<Design>> {
        let budget = self.budget;
        let has_replica = self.borrowers.ids().any(|id| !self.goal.has(id)) && self.goal.ids().count() > 1;
        let has_voter = self.borrowers.ids().any(|id| self.goal.has(id));
        let reads = [
            (true, Property::sometimes("the leader reads a write locally", leader_reads)),
            (has_voter, Property::sometimes("a voter reads a write locally", voter_reads)),
            (has_replica, Property::sometimes("a read replica reads a write locally", replica_reads)),
            (
                budget.campaigns + budget.transfers > 0,
                Property::sometimes("a later term has a local read", later),
            ),
            (self.goal != self.voters, Property::sometimes("the new voters have a local read", changed)),
        ];
        let mut properties =
            vec![Property::always(FRESH, is_fresh), Property::always(WRITES_GO_ON, writes_go_on)];
        let reads = reads.map(|(is_possible, read)| (is_possible && budget.has_leases(), read));
        let others = [
            (budget.questions > 0, Property::sometimes("a question is answered without a round", answered)),
            (budget.rounds > 0, Property::sometimes("the voters' answers confirm a read", confirmed)),
        ];
        properties.extend(
            reads.into_iter().chain(others).filter_map(|(is_possible, it)| is_possible.then_some(it)),
        );
        properties
    }
}

/// A read that began now would see everything that any client has seen. So would the reads that have begun.
fn is_fresh(design: &Design, cluster: &Cluster) -> bool {
    let is_answer_fresh = cluster
        .question
        .is_none_or(|question| design.answer(cluster, question).is_none_or(|index| index >= question.shown));
    let is_round_fresh =
        cluster.rounds.and_then(Rounds::confirmed).is_none_or(|read| read.index >= read.shown);
    // A member's own state never goes back, so only what the others have shown matters.
    let is_read_fresh = |id: usize| {
        cluster.members[id].local_read().is_none_or(|index| index >= cluster.shown_by(Set::ALL.without(id)))
    };
    is_answer_fresh && is_round_fresh && IDS.into_iter().all(is_read_fresh)
}

fn writes_go_on(design: &Design, cluster: &Cluster) -> bool {
    design.promises.iter().any(|promise| cluster.stalled <= *promise)
}

/// Whether a member that matches can read an entry other than the first one locally.
fn reads(cluster: &Cluster, matches: impl Fn(usize, &Member) -> bool) -> bool {
    IDS.into_iter()
        .zip(&cluster.members)
        .any(|(id, member)| member.local_read() > Some(0) && matches(id, member))
}

fn leader_reads(_: &Design, cluster: &Cluster) -> bool {
    reads(cluster, |_, member| member.leads())
}

fn voter_reads(_: &Design, cluster: &Cluster) -> bool {
    reads(cluster, |id, member| !member.leads() && member.voters().have_in_both(id))
}

fn replica_reads(_: &Design, cluster: &Cluster) -> bool {
    reads(cluster, |id, member| !member.voters().new.has(id))
}

fn later(_: &Design, cluster: &Cluster) -> bool {
    reads(cluster, |_, member| member.term > 1)
}

fn changed(design: &Design, cluster: &Cluster) -> bool {
    reads(cluster, |_, member| member.voters().old == design.goal)
}

fn answered(design: &Design, cluster: &Cluster) -> bool {
    cluster.question.is_some_and(|question| design.answer(cluster, question) > Some(0))
}

fn confirmed(_: &Design, cluster: &Cluster) -> bool {
    cluster.rounds.and_then(Rounds::confirmed).is_some_and(|read| read.index > 0)
}
