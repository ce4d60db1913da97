//! Everything that a member knows about who belongs to its cluster.

pub mod answer;
pub mod directory;
pub mod memory;
mod targets;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{ClusterId, NodeId, Revision, mutant::Mutant};

use self::{
    answer::{Answer, Call, Found},
    directory::{Data, Directory, Settings},
    memory::{Memory, Refused},
};

/// How many terms have a milestone. Beyond that, the oldest is dropped.
const MILESTONES_MAX: usize = 64;

/// The last answer of each host behind an address, or why there was none. Most addresses have one host.
type Answers = BTreeMap<String, Result<Answer, String>>;

/// The input of every decision. Its methods either note an observation or read; none has any other effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(crate) settings: Settings,
    pub(crate) directory: Directory,
    pub(crate) memory: Memory,
    pub(crate) refused: Option<Refused>,
    pub(crate) answers: BTreeMap<String, Answers>,
    /// The addresses whose last answer is older than the last report of lost writes.
    answered_before_report: BTreeSet<String>,
    /// The processes that the other members have last found at this member's address.
    pub(crate) found: Vec<Found>,
    pub(crate) calls: Calls,
    /// The leaders whose entries have contradicted committed ones, by address, each with its id and its term.
    pub(crate) contradictions: BTreeMap<String, (NodeId, u64)>,
    /// The voters whose answers have shown a starting sole voter that its data is old, by address.
    pub(crate) later_voters: BTreeMap<String, NodeId>,
    /// Whether this member has applied its removal.
    pub(crate) is_removed: bool,
    /// Whether the last step was to stand aside.
    stands_aside: bool,
}

/// The calls that other clusters have made to this member's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Calls {
    pub last: Option<Call>,
    pub from_leader: Option<Call>,
    /// The first call that has followed another from the same cluster.
    pub repeated: Option<Call>,
}

impl Record {
    /// Creates the record of a process that has asked nobody yet.
    pub fn new(settings: Settings, directory: Directory, mut memory: Memory) -> Record {
        // Taking an address off the list is how an operator lifts a verdict about a cluster that is gone.
        memory.rivals.retain(|rival| settings.lists(&rival.address));
        memory.settled.retain(|address| settings.lists(address));

        Record {
            settings,
            directory,
            memory,
            refused: None,
            answers: BTreeMap::new(),
            answered_before_report: BTreeSet::new(),
            found: Vec::new(),
            calls: Calls::default(),
            contradictions: BTreeMap::new(),
            later_voters: BTreeMap::new(),
            is_removed: false,
            stands_aside: false,
        }
    }

    /// Notes what the data directory holds now.
    pub fn set_directory(&mut self, directory: Directory) {
        self.directory = directory;
        let Directory::Member(data) = &self.directory else { return };

        let settled = data.members.values().filter(|address| self.settings.lists(address));
        self.memory.settled.extend(settled.cloned());

        let milestones = &mut self.memory.milestones;
        if let Some(applied) = data.applied
            && milestones.last().is_none_or(|(term, _)| *term < applied.term)
        {
            milestones.push((applied.term, applied.index));
            milestones.drain(..milestones.len().saturating_sub(MILESTONES_MAX));
        }

        // No later answer would correct what is known about an address that is no longer asked.
        let is_asked = |address: &String| {
            self.settings.lists(address)
                || data.members.values().any(|current| current == address)
                || self.contradictions.contains_key(address)
        };
        self.answers.retain(|address, _| is_asked(address));
        self.memory.rivals.retain(|rival| is_asked(&rival.address));

        // The data of a former member is gone from the cluster's addresses once members serve at all of them.
        let are_all_served = !self.memory.survivors.is_empty() && self.are_all_addresses_served(data);
        self.memory.survivors.retain(|(id, _)| data.members.contains_key(id) || !are_all_served);
    }

    /// Whether a current member has served at each other address of the list and of the voters since the last report.
    fn are_all_addresses_served(&self, data: &Data) -> bool {
        let serves = |answer: &Answer| {
            let is_member =
                answer.cluster_id == data.cluster_id && data.members.contains_key(&answer.member_id);
            is_member && answer.is_serving
        };
        let is_served =
            |at: &String| !self.answered_before_report.contains(at) && self.answers_at(at).any(serves);

        let addresses = self.settings.peers.iter().chain(self.voter_addresses());
        addresses.filter(|at| **at != self.settings.own).all(is_served)
    }

    /// Notes the outcome of asking `address`, for each host behind it.
    pub fn observe(&mut self, address: &str, mut answers: Answers) {
        let own = self.data().map(|data| data.cluster_id);
        if own.is_some() {
            self.keep_answers_behind_balancer(address, &mut answers);
            self.update_rivals(address, &answers);
            self.update_later_voter(address, &answers);
        }

        let members: Vec<_> =
            answers.values().flatten().filter(|it| it.has_data && it.cluster() == own).collect();
        for answer in &members {
            self.learn_from_member(answer);
        }

        // A contradiction ends with the term of the leader that has caused it.
        let leads_in = |term| members.iter().any(|it| it.leader.as_ref().is_some_and(|it| it.term == term));
        self.contradictions.retain(|at, (_, term)| at != address || leads_in(*term));

        self.answers.insert(address.to_owned(), answers);
        self.answered_before_report.remove(address);
    }

    /// A balancer that leads to this process now may have led to another cluster a moment ago. That answer still counts.
    fn keep_answers_behind_balancer(&self, address: &str, answers: &mut Answers) {
        for (host, earlier) in self.answers.get(address).into_iter().flatten() {
            if let (Ok(earlier), Some(Ok(answer))) = (earlier, answers.get_mut(host))
                && answer.process == self.settings.process
                && self.is_foreign(address, earlier)
            {
                answer.clone_from(earlier);
            }
        }
    }

    fn learn_from_member(&mut self, answer: &Answer) {
        // Only the member that was recovered or restored knows the ancestry at first.
        if self.memory.origin.is_none() {
            self.memory.origin.clone_from(&answer.origin);
        }

        // A member that was ahead has been repaired if it serves among the same voters.
        if answer.is_serving && self.voter_addresses().into_iter().eq(&answer.voters) {
            self.memory.survivors.retain(|(id, _)| *id != answer.member_id);
        }
    }

    /// Whether an answer shows that another cluster has a member at `address`.
    pub(crate) fn is_foreign(&self, address: &str, answer: &Answer) -> bool {
        let own = self.data().map(|data| data.cluster_id);
        answer.has_data && answer.cluster() != own && self.belongs_at(address, answer)
    }

    /// Whether an answer says something about the list. An outdated name server can lead this replica's own name to a
    /// stranger, which has nothing to do with that name.
    pub(crate) fn belongs_at(&self, address: &str, answer: &Answer) -> bool {
        address != self.settings.own || answer.peers.contains(&self.settings.own)
    }

    /// Notes which processes the other members find at this member's address.
    pub fn observe_found(&mut self, found: Vec<Found>) {
        self.found = found;
    }

    /// Notes a call from another cluster to the address `dialled`. Returns whether the call counts.
    ///
    /// A call to another address reaches this member if it has inherited an IP address, and says nothing about its data.
    pub fn observe_call(&mut self, call: Call, dialled: &str) -> bool {
        let is_for_another = dialled != self.settings.own;
        if is_for_another || Mutant::WipedFounderServes.is_on() || Mutant::LossHidden.is_on() {
            return false;
        }

        let Calls { last, from_leader, repeated } = &mut self.calls;
        let earlier = last.replace(call);
        if earlier.is_some_and(|earlier| earlier.cluster_id == call.cluster_id) {
            repeated.get_or_insert(call);
        }
        if call.is_from_leader {
            *from_leader = Some(call);
        }
        true
    }

    /// Forgets the calls so far. Their cluster may have been dismantled since.
    pub fn forget_calls(&mut self) {
        self.calls = Calls::default();
    }

    /// Notes that the member `id`, which leads in `term` at `address`, has sent entries that contradict committed ones.
    pub fn observe_contradiction(&mut self, id: NodeId, address: &str, term: u64) {
        self.contradictions.insert(address.to_owned(), (id, term));
    }

    /// Notes that this member has applied its removal.
    pub fn observe_removal(&mut self) {
        self.is_removed = true;
    }

    /// Notes that the member `id` has stopped, because it has writes up to `revision` that this cluster has lost.
    pub fn observe_member_ahead(&mut self, id: NodeId, revision: Revision) {
        let Directory::Member(data) = &self.directory else { return };

        // An old snapshot can have an id that is no member's any more. One such report is enough for the alert.
        let is_member = |id: &NodeId| data.members.contains_key(id);
        self.memory.survivors.retain(|(known, _)| *known != id && (is_member(known) || is_member(&id)));
        self.memory.survivors.push((id, revision));
        self.answered_before_report = self.answers.keys().cloned().collect();
    }

    /// Notes that the member has been ready since its start.
    pub fn observe_ready(&mut self) {
        if let Directory::Member(data) = &mut self.directory {
            data.has_been_ready = true;
        }
    }

    /// Notes whether the member stands aside.
    pub fn observe_standing(&mut self, stands_aside: bool) {
        self.stands_aside = stands_aside;
    }

    /// Whether this member counts as serving when it is weighed against another cluster.
    pub fn is_serving(&self) -> bool {
        !self.stands_aside && self.data().is_some_and(|data| data.has_been_ready)
    }

    pub fn has_moved(&self) -> bool {
        self.data().is_some_and(|data| data.has_moved)
    }

    pub fn is_starting(&self) -> bool {
        self.data().is_none_or(|data| data.is_starting)
    }

    /// The member's revision, or 0 until it has recovered its data.
    pub fn revision(&self) -> Revision {
        self.data().map_or(0, |data| data.revision)
    }

    pub fn voter_addresses(&self) -> BTreeSet<&String> {
        let Some(data) = self.data() else { return BTreeSet::new() };
        data.voters.iter().flatten().filter_map(|id| data.members.get(id)).collect()
    }

    /// Returns the part of the record that must survive a restart.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Returns the configured addresses at which a member of this cluster has answered, or is listed.
    pub fn confirmed_addresses(&self) -> BTreeSet<String> {
        let answered = self.settings.addresses().filter(|address| self.has_member_at(address));
        answered.chain(&self.memory.settled).cloned().collect()
    }

    /// Whether only members of this cluster have answered at `address`, the last time that it was asked.
    pub fn has_member_at(&self, address: &str) -> bool {
        let own = self.data().map(|data| data.cluster_id);
        let mut answers = self.answers_at(address).peekable();
        answers.peek().is_some() && answers.all(|answer| answer.cluster() == own && own.is_some())
    }

    /// Returns the addresses at which another cluster answers that is no rival, each with that cluster.
    pub fn strangers(&self) -> BTreeSet<(String, ClusterId)> {
        let Some(data) = self.data() else { return BTreeSet::new() };
        let mut foreign: BTreeSet<_> = self
            .all_answers()
            .filter(|(address, answer)| self.is_foreign(address, answer))
            .map(|(address, answer)| (address.clone(), answer.cluster_id))
            .collect();

        if !foreign.is_empty() {
            let sides = self.rivals_and_own(data);
            foreign.retain(|(_, id)| sides.iter().all(|side| side.cluster_id != *id));
        }
        foreign
    }

    /// Whether there is another cluster or another history, so that any answer may change the verdict.
    pub fn is_contested(&self) -> bool {
        let differs = |(address, answer): (&String, &Answer)| {
            self.is_foreign(address, answer) || self.has_other_history(address)
        };
        !self.memory.survivors.is_empty() || self.all_answers().any(differs)
    }

    pub(crate) fn data(&self) -> Option<&Data> {
        match &self.directory {
            Directory::Member(data) => Some(data),
            Directory::Vacant { .. } | Directory::Restored(_) => None,
        }
    }

    pub(crate) fn answers_at(&self, address: &str) -> impl Iterator<Item = &Answer> + use<'_> {
        self.answers.get(address).into_iter().flat_map(|answers| answers.values().flatten())
    }

    /// Returns the answers at all addresses but this member's own.
    pub(crate) fn answers_of_others(&self) -> impl Iterator<Item = (&String, &Answer)> {
        self.all_answers().filter(|(address, _)| **address != self.settings.own)
    }

    pub(crate) fn all_answers(&self) -> impl Iterator<Item = (&String, &Answer)> {
        let addresses = self.answers.iter();
        addresses.flat_map(|(address, hosts)| hosts.values().flatten().map(move |answer| (address, answer)))
    }
}
