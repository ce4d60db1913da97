//! Everything that can happen: Raft as openraft runs it, the leases on top of it, and time.
//!
//! A request and its effect on the receiver are one step, which may be taken at any time or never. That covers
//! loss and partitions. Messages whose delay matters take two steps: the answers that carry a lease, the
//! acknowledgements that wait at the gate, the transfer of leadership, a follower's question, and the voters' answers.
//!
//! The model allows more than openraft does. There is no pre-vote, and a leader votes whenever it is asked.

use quorate_model::{Lease, LeaseOrigin, Leases};

use crate::{
    design::{Design, Protection::*},
    state::{Cluster, Entry, Member, Question, Read, Role, Rounds, Set, Voters},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// All clocks advance, but for those of these members.
    Tick(Set),
    Restart(usize),
    Write(usize),
    /// The leader appends the joint membership, or the one that ends it.
    ChangeVoters(usize),
    Replicate {
        leader: usize,
        to: usize,
    },
    Commit {
        leader: usize,
        index: u8,
    },
    Campaign(usize),
    Vote {
        voter: usize,
        candidate: usize,
    },
    BeginTransfer(usize),
    Recall {
        leader: usize,
        from: usize,
    },
    SendTransfer(usize),
    /// The message that transfers leadership reaches the successor.
    TakeOver(usize),
    /// The leader sends heartbeats, and these members acknowledge them.
    Round {
        leader: usize,
        quorum: Set,
    },
    Borrow(usize),
    Grant {
        leader: usize,
        to: usize,
    },
    /// The answer with a lease arrives.
    Obtain(usize, LeaseOrigin),
    /// A follower asks for a read index.
    Ask {
        follower: usize,
        leader: usize,
    },
    /// The leader begins to ask the voters for their votes.
    BeginRounds(usize),
    /// A read arrives at that leader, which begins another round.
    Read,
    /// A member answers the newest round.
    Confirm(usize),
}

impl Design {
    /// Lists the steps that are worth trying. [`Design::take`] checks their other conditions.
    pub fn candidates(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        let left = cluster.left;
        let mut add = |is_possible: bool, step| steps.extend(is_possible.then_some(step));
        add(true, Step::Tick(Set::NONE));
        Set::each().for_each(|still| add(left.drifts > 0 && still != Set::ALL, Step::Tick(still)));
        add(cluster.rounds.is_some(), Step::Read);
        for (id, member) in cluster.members.iter().enumerate() {
            add(cluster.rounds.is_some(), Step::Confirm(id));
            add(left.restarts > 0, Step::Restart(id));
            for source in [LeaseOrigin::Quorum, LeaseOrigin::Leader] {
                add(member.answers[source as usize].is_some(), Step::Obtain(id, source));
            }
            if member.leads() {
                self.leader_candidates(cluster, id, &mut add);
                continue;
            }
            add(left.campaigns > 0, Step::Campaign(id));
            add(cluster.transfer.is_some(), Step::TakeOver(id));
            add(self.borrowers.has(id), Step::Borrow(id));
            for voter in Set::ALL.without(id).ids() {
                add(member.role != Role::Follower, Step::Vote { voter, candidate: id });
            }
        }
    }

    fn leader_candidates(&self, cluster: &Cluster, leader: usize, add: &mut impl FnMut(bool, Step)) {
        let (member, left) = (&cluster.members[leader], cluster.left);
        let (voters, serves) = (member.voters(), member.serves());
        add(serves && left.writes > 0, Step::Write(leader));
        add(serves && voters.old != self.goal, Step::ChangeVoters(leader));
        add(serves && left.transfers > 0, Step::BeginTransfer(leader));
        add(!serves, Step::SendTransfer(leader));
        add(left.rounds > 0, Step::BeginRounds(leader));
        (member.commit + 1..=member.last_index()).for_each(|index| add(true, Step::Commit { leader, index }));
        for quorum in Set::each().filter(|set| set.has(leader) && voters.have_quorum_in(*set)) {
            // Further acknowledgements would only add promises.
            let is_minimal =
                quorum.without(leader).ids().all(|id| !voters.have_quorum_in(quorum.without(id)));
            add(serves && is_minimal && self.budget.has_leases(), Step::Round { leader, quorum });
        }
        for to in Set::ALL.without(leader).ids() {
            add(true, Step::Replicate { leader, to });
            add(cluster.members[to].due.is_some(), Step::Grant { leader, to });
            add(!serves && member.leases.has_granted_to(to), Step::Recall { leader, from: to });
            add(left.questions > 0, Step::Ask { follower: to, leader });
        }
    }
}

/// Ends a step unless its condition holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Ends a step if its budget is used up.
fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

impl Design {
    /// Returns the state after a step, or `None` if the step is not possible.
    pub fn take(&self, before: &Cluster, step: Step) -> Option<Cluster> {
        let mut after = before.clone();
        let cluster = &mut after;
        match step {
            Step::Tick(still) => self.tick(cluster, still),
            Step::Restart(id) => self.restart(cluster, id),
            Step::Write(id) => self.write(cluster, id),
            Step::ChangeVoters(id) => self.change_voters(&mut cluster.members[id]),
            Step::Replicate { leader, to } => self.replicate(cluster, leader, to),
            Step::Commit { leader, index } => self.commit(cluster, leader, index),
            Step::Campaign(id) => self.campaign(cluster, id, false),
            Step::Vote { voter, candidate } => self.vote(cluster, voter, candidate),
            Step::BeginTransfer(id) => self.begin_transfer(cluster, id),
            Step::Recall { leader, from } => self.recall(cluster, leader, from),
            Step::SendTransfer(id) => self.send_transfer(cluster, id),
            Step::TakeOver(id) => self.campaign(cluster, id, true),
            Step::Round { leader, quorum } => self.round(cluster, leader, quorum),
            Step::Borrow(id) => self.borrow(cluster, id),
            Step::Grant { leader, to } => self.grant(cluster, leader, to),
            Step::Obtain(id, source) => self.obtain(&mut cluster.members[id], source),
            Step::Ask { follower, leader } => self.ask(cluster, follower, leader),
            Step::BeginRounds(leader) => self.begin_rounds(cluster, leader),
            Step::Read => self.read(cluster),
            Step::Confirm(id) => self.confirm(cluster, id),
        }?;
        self.forget_what_has_no_effect(&mut after);
        Some(after)
    }

    /// Makes states equal that differ only in what no later step reads.
    fn forget_what_has_no_effect(&self, cluster: &mut Cluster) {
        let campaigns = |member: &Member| matches!(member.role, Role::Candidate { by_transfer: false, .. });
        let needs_promises = cluster.left.campaigns > 0 || cluster.members.iter().any(campaigns);
        for (id, member) in cluster.members.iter_mut().enumerate() {
            drop_useless_answers(member);
            if !needs_promises {
                member.promise = 0;
            }
            // Everything that a correct member still knows then is about a term in which it will not read again.
            if self.without.is_none()
                && !member.leads()
                && !self.borrowers.has(id)
                && member.leases.may_yield()
            {
                member.leases = Leases::default();
            }
        }
        if !is_stalled(cluster) {
            cluster.stalled = 0;
        }
    }

    fn tick(&self, cluster: &mut Cluster, still: Set) -> Option<()> {
        if still != Set::NONE {
            spend(&mut cluster.left.drifts)?;
        }
        cluster.stalled += u8::from(is_stalled(cluster));
        for (_, member) in cluster.members.iter_mut().enumerate().filter(|(id, _)| !still.has(*id)) {
            member.promise = member.promise.saturating_sub(1);
            member.leases.elapse(1);
            // The leader does not wait long for a borrower to catch up.
            member.due = None;
        }
        Some(())
    }

    fn restart(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        spend(&mut cluster.left.restarts)?;
        let member = &mut cluster.members[id];
        (member.role, member.leases) = (Role::Follower, Leases::default());
        member.promise = if self.has(VoteGuard) { self.promises[id] } else { 0 };
        Some(())
    }

    fn void(&self, member: &mut Member) {
        if self.has(VoidRequests) { member.leases.void() } else { member.leases.release() }
    }

    /// Stores a vote, which makes the member a follower.
    fn store_vote(&self, member: &mut Member, term: u8, voted_for: usize) {
        let vote = (term, Some(voted_for as u8));
        if (member.term, member.voted_for) != vote && self.has(VoidOnVote) {
            self.void(member);
        }
        (member.term, member.voted_for) = vote;
        member.role = Role::Follower;
    }

    /// Replaces a member's log by one that is at least as new.
    fn store_log(&self, member: &mut Member, log: Vec<Entry>) {
        let kept = member.log.iter().zip(&log).take_while(|(own, new)| own == new).count();
        let has_membership = log[kept - 1..].windows(2).any(|pair| pair[0].voters != pair[1].voters);
        if has_membership && self.has(VoidOnMembership) {
            self.void(member);
        }
        member.log = log;
    }

    fn append(&self, leader: &mut Member, voters: Voters) {
        let log = leader.log.iter().copied().chain([Entry { term: leader.term, voters }]).collect();
        self.store_log(leader, log);
    }

    fn write(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        spend(&mut cluster.left.writes)?;
        let leader = &mut cluster.members[id];
        self.append(leader, leader.voters());
        Some(())
    }

    fn change_voters(&self, leader: &mut Member) -> Option<()> {
        let voters = leader.voters();
        require(leader.log[usize::from(leader.commit)].voters == voters)?;
        let old = if voters.is_joint() { self.goal } else { voters.old };
        self.append(leader, Voters { old, new: self.goal });
        Some(())
    }

    /// Makes a member accept a message from a leader of its own term or a later one.
    fn follow(&self, cluster: &mut Cluster, id: usize, leader: usize) -> Option<()> {
        let term = cluster.members[leader].term;
        let follower = &mut cluster.members[id];
        require(follower.term <= term)?;
        self.store_vote(follower, term, leader);
        follower.promise = self.promises[id];
        Some(())
    }

    fn replicate(&self, cluster: &mut Cluster, from: usize, to: usize) -> Option<()> {
        let is_accepted = self.follow(cluster, to, from).is_some();
        let [leader, follower] = cluster.members.get_disjoint_mut([from, to]).ok()?;
        if !is_accepted {
            self.store_vote(leader, follower.term, follower.chosen()?);
            return Some(());
        }
        if self.has(Disclosure) {
            leader.leases.expose(leader.at(leader.commit));
        }
        self.store_log(follower, leader.log.clone());
        follower.commit = follower.commit.max(leader.commit);
        let received = leader.at(leader.last_index());
        if self.has(Receipts) && self.borrowers.has(to) {
            follower.leases.expose(received);
        }
        leader.leases.record_receipt(to, received);
        Some(())
    }

    fn commit(&self, cluster: &mut Cluster, id: usize, index: u8) -> Option<()> {
        let leader = &mut cluster.members[id];
        let position = leader.at(index);
        let holders = Set::matching(|other| leader.leases.received(other) >= position).with(id);
        require(index >= leader.first_of_term() && leader.voters().have_quorum_in(holders))?;
        // The gate holds back the acknowledgements of other members, and a sole voter needs none.
        if !leader.voters().have_quorum_in(Set::of(&[id])) {
            require(leader.leases.may_pass(position) || !self.has(Gate))?;
            leader.leases.pass(position);
        }
        (leader.commit, cluster.stalled) = (index, 0);
        Some(())
    }

    fn campaign(&self, cluster: &mut Cluster, id: usize, by_transfer: bool) -> Option<()> {
        let member = &mut cluster.members[id];
        let voters = member.voters();
        require(self.voters.has(id) || voters.new.has(id))?;
        match by_transfer {
            true => require(cluster.transfer.take() == Some(member.term) && member.chosen() != Some(id))?,
            false => {
                require(member.promise == 0 || voters == Voters::only(Set::of(&[id])))?;
                spend(&mut cluster.left.campaigns)?;
            }
        }
        self.store_vote(member, member.term + 1, id);
        (member.role, member.promise) = (Role::Candidate { votes: Set::NONE, by_transfer }, 0);
        self.count_vote(member, id)
    }

    fn vote(&self, cluster: &mut Cluster, from: usize, to: usize) -> Option<()> {
        let [voter, candidate] = cluster.members.get_disjoint_mut([from, to]).ok()?;
        let Role::Candidate { by_transfer, .. } = candidate.role else { return None };
        let end = |member: &Member| (member.last_entry().term, member.last_index());
        require(voter.term < candidate.term || (voter.term, voter.chosen()) == (candidate.term, Some(to)))?;
        require((voter.promise == 0 || by_transfer) && end(voter) <= end(candidate))?;
        self.store_vote(voter, candidate.term, to);
        voter.promise = 0;
        if voter.leases.may_yield() || !self.has(VoteAfterGrants) {
            self.count_vote(candidate, from)?;
        }
        Some(())
    }

    fn count_vote(&self, candidate: &mut Member, from: usize) -> Option<()> {
        let Role::Candidate { votes, by_transfer } = candidate.role else { return None };
        let votes = votes.with(from);
        candidate.role = Role::Candidate { votes, by_transfer };
        if candidate.voters().have_quorum_in(votes) {
            candidate.role = Role::Leader { is_handing_over: false };
            if !self.has(GrantsOutliveTerm) {
                candidate.leases = Leases::default();
            }
            self.append(candidate, candidate.voters());
        }
        Some(())
    }

    fn begin_transfer(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        spend(&mut cluster.left.transfers)?;
        let leader = &mut cluster.members[id];
        leader.role = Role::Leader { is_handing_over: true };
        if self.has(VoidOnTransfer) {
            self.void(leader);
        }
        Some(())
    }

    fn recall(&self, cluster: &mut Cluster, id: usize, from: usize) -> Option<()> {
        let [leader, borrower] = cluster.members.get_disjoint_mut([id, from]).ok()?;
        self.void(borrower);
        leader.leases.recalled(from);
        Some(())
    }

    fn send_transfer(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        let leader = &cluster.members[id];
        require(leader.leases.may_yield() || !self.has(TransferAfterGrants))?;
        let term = leader.term;
        require(cluster.members.iter().all(|member| member.term <= term))?;
        cluster.transfer = Some(term);
        Some(())
    }

    /// The index that a leader gives to reads.
    pub fn read_index(&self, leader: &Member) -> u8 {
        if self.has(FirstEntry) { leader.commit.max(leader.first_of_term()) } else { leader.commit }
    }

    fn round(&self, cluster: &mut Cluster, id: usize, quorum: Set) -> Option<()> {
        let voters = cluster.members[id].voters();
        require(voters.have_in_both(id) || !self.has(LeaderKeepsVote))?;
        quorum.ids().filter(|other| *other != id).try_for_each(|other| self.follow(cluster, other, id))?;
        let counted = if self.has(ShortestPromise) { quorum } else { Set::of(&[id]) };
        let promise = counted.ids().map(|id| self.promises[id]).min()?;
        let leader = &mut cluster.members[id];
        let is_alone = voters.have_quorum_in(Set::of(&[id]));
        let is_refused =
            is_alone && self.has(NoGrantAlone) || voters.is_joint() && self.has(NoGrantWhileJoint);
        leader.leases.ask(LeaseOrigin::Quorum);
        leader.answers[LeaseOrigin::Quorum as usize] = Some(Lease {
            floor: leader.at(self.read_index(leader)),
            duration: u64::from(promise) - self.margin(LeaseMargin),
            is_lendable: !is_refused,
        });
        Some(())
    }

    fn borrow(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        let leader = &cluster.members[cluster.members[id].chosen()?];
        require(leader.leads())?;
        let due = if self.has(NoGrantToLaggard) { leader.highest_received() } else { 0 };
        let borrower = &mut cluster.members[id];
        borrower.leases.ask(LeaseOrigin::Leader);
        (borrower.due, borrower.answers[LeaseOrigin::Leader as usize]) = (Some(due), None);
        Some(())
    }

    fn grant(&self, cluster: &mut Cluster, from: usize, to: usize) -> Option<()> {
        let [leader, borrower] = cluster.members.get_disjoint_mut([from, to]).ok()?;
        let due = borrower.due.take()?;
        require(due == 0 || leader.leases.received(to) >= leader.at(due))?;
        let lease = leader.leases.grant(to, borrower.term.into())?;
        let duration = lease.duration - self.margin(GrantMargin);
        borrower.answers[LeaseOrigin::Leader as usize] = Some(Lease { duration, ..lease });
        Some(())
    }

    fn obtain(&self, member: &mut Member, source: LeaseOrigin) -> Option<()> {
        let mut lease = member.answers[source as usize].take()?;
        if source == LeaseOrigin::Leader && self.has(ReceiptsBeforeRestart) {
            lease.floor.1 = lease.floor.1.max(member.last_index().into());
        }
        if !self.has(CountFromRequest) {
            member.leases.ask(source);
        }
        member.leases.obtain(source, lease);
        Some(())
    }

    fn ask(&self, cluster: &mut Cluster, from: usize, to: usize) -> Option<()> {
        spend(&mut cluster.left.questions)?;
        let voted_term = match &cluster.members[from] {
            _ if !self.has(QuestionHasVote) => cluster.members[to].term,
            follower if follower.chosen() == Some(to) => follower.term,
            _ => return None,
        };
        cluster.question =
            Some(Question { from: from as u8, to: to as u8, voted_term, shown: cluster.shown_by(Set::ALL) });
        Some(())
    }

    fn begin_rounds(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        spend(&mut cluster.left.rounds)?;
        let (leader, term) = (id as u8, cluster.members[id].term);
        cluster.rounds = Some(Rounds { leader, term, confirmed_by: Set::of(&[id]), read: None });
        Some(())
    }

    fn read(&self, cluster: &mut Cluster) -> Option<()> {
        let shown = cluster.shown_by(Set::ALL);
        let rounds = cluster.rounds.as_mut().filter(|rounds| rounds.read.is_none())?;
        let leader = &cluster.members[usize::from(rounds.leader)];
        require(leader.leads() && leader.term == rounds.term)?;
        require(leader.commit >= leader.first_of_term() || !self.has(CommitOfOwnTerm))?;
        rounds.read = Some(Read { index: leader.commit, voters: leader.voters(), shown });
        if self.has(AnswerAfterRead) {
            rounds.confirmed_by = Set::of(&[rounds.leader.into()]);
        }
        Some(())
    }

    fn confirm(&self, cluster: &mut Cluster, id: usize) -> Option<()> {
        let (rounds, voter) = (cluster.rounds.as_mut()?, &cluster.members[id]);
        require(
            (voter.term, voter.voted_for) == (rounds.term, Some(rounds.leader)) || !self.has(AnswerHasVote),
        )?;
        rounds.confirmed_by = rounds.confirmed_by.with(id);
        Some(())
    }

    /// The read index with which the leader would answer a question now, without a round.
    pub fn answer(&self, cluster: &Cluster, question: Question) -> Option<u8> {
        let (from, to) = (usize::from(question.from), usize::from(question.to));
        let leader = &cluster.members[to];
        require(leader.serves() && leader.term == question.voted_term)?;
        require(leader.voters().have_quorum_in(Set::of(&[from, to])) || !self.has(QuestionIsQuorum))?;
        Some(self.read_index(leader))
    }
}

/// Whether a leader's gate holds back the acknowledgement of its next entry.
fn is_stalled(cluster: &Cluster) -> bool {
    cluster.members.iter().filter(|member| member.leads()).any(|leader| {
        let next = (leader.commit + 1).max(leader.first_of_term());
        leader.highest_received() >= next && !leader.leases.may_pass(leader.at(next))
    })
}

/// Forgets requests and answers that can no longer lead to a lease, which keeps the number of states finite.
fn drop_useless_answers(member: &mut Member) {
    for source in [LeaseOrigin::Quorum, LeaseOrigin::Leader] {
        let is_awaited = source == LeaseOrigin::Leader && member.due.is_some();
        let answer = &mut member.answers[source as usize];
        let is_useful = |age| answer.map_or(is_awaited, |lease| age < lease.duration);
        if !member.leases.asked(source).is_some_and(is_useful) {
            *answer = None;
            member.leases.cancel(source);
            member.due = member.due.filter(|_| source != LeaseOrigin::Leader);
        }
    }
}
