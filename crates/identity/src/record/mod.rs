//! Everything that a member knows about who belongs to its cluster.

pub mod answer;
pub mod directory;
mod targets;

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{ClusterId, NodeId, Revision, mutant::Mutant};

use self::{
    answer::{Answer, Call, Found},
    directory::{Data, Directory, Memory, Rival, Settings},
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
    pub(crate) answers: BTreeMap<String, Answers>,
    /// The processes that the other members have last found at this member's address.
    pub(crate) found: Vec<Found>,
    pub(crate) calls: Calls,
    /// The members that have reported writes which this cluster has lost, each with its revision.
    pub(crate) survivors: BTreeMap<NodeId, Revision>,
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
        memory.rivals.iter_mut().for_each(|rival| rival.is_first_hand = false);
        memory.settled.retain(|address| settings.lists(address));
        let (answers, found, calls, survivors) = Default::default();
        Record { settings, directory, memory, answers, found, calls, survivors, stands_aside: false }
    }

    /// Notes what the data directory holds now.
    pub fn set_directory(&mut self, directory: Directory) {
        self.directory = directory;
        let Directory::Member(data) = &self.directory else { return };
        let settled = data.members.values().filter(|address| self.settings.lists(address));
        self.memory.settled.extend(settled.cloned());
        let milestones = &mut self.memory.milestones;
        let first_of_term =
            data.applied.filter(|at| milestones.last().is_none_or(|(term, _)| *term < at.term));
        milestones.extend(first_of_term.map(|at| (at.term, at.index)));
        milestones.drain(..milestones.len().saturating_sub(MILESTONES_MAX));
        self.survivors.retain(|id, _| data.members.contains_key(id));
        let is_asked = |address: &String| {
            self.settings.lists(address) || data.members.values().any(|current| current == address)
        };
        self.answers.retain(|address, _| is_asked(address));
        self.memory.rivals.retain(|rival| is_asked(&rival.address));
    }

    /// Notes the outcome of asking `address`, for each host behind it.
    pub fn observe(&mut self, address: &str, answers: Answers) {
        if let Some(own) = self.data().map(|data| data.cluster_id) {
            self.update_rivals(own, address, &answers);
            // Only the member that was recovered or restored knows the origin at first.
            let of_own_cluster = answers.values().flatten().filter(|answer| answer.cluster() == Some(own));
            if self.memory.origin.is_none() {
                self.memory.origin = of_own_cluster.filter_map(|answer| answer.origin.clone()).next();
            }
        }
        self.answers.insert(address.to_owned(), answers);
    }

    /// Keeps each answer of another cluster until another answer replaces it. Silence replaces nothing.
    fn update_rivals(&mut self, own: ClusterId, address: &str, answers: &Answers) {
        let (process, has_answered) = (self.settings.process, answers.values().any(Result::is_ok));
        self.memory.rivals.retain(|rival| match answers.get(&rival.host) {
            _ if rival.address != address => true,
            // A balancer that leads to this process now has led to the other one a moment ago.
            Some(Ok(answer)) => answer.process == process && rival.is_first_hand,
            Some(Err(_)) => true,
            // The name no longer stands for that host, unless the lookup itself has failed.
            None => !has_answered,
        });
        for (host, answer) in answers {
            let Ok(answer) = answer else { continue };
            if answer.cluster().is_some_and(|cluster| cluster != own) && self.belongs_at(address, answer) {
                self.memory.rivals.push(Rival {
                    address: address.to_owned(),
                    host: host.clone(),
                    cluster_id: answer.cluster_id,
                    is_serving: answer.is_serving,
                    revision: answer.revision,
                    origin: answer.origin.clone(),
                    is_first_hand: true,
                });
            }
        }
        self.memory.rivals.sort_by(|a, b| (&a.address, &a.host).cmp(&(&b.address, &b.host)));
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
    /// An older release does not name the address. Its call counts, because a needless stop is safer than a second cluster.
    pub fn observe_call(&mut self, call: Call, dialled: Option<&str>) -> bool {
        let is_for_another = dialled.is_some_and(|dialled| dialled != self.settings.own);
        if is_for_another || Mutant::WipedFounderServes.is_on() || Mutant::LossHidden.is_on() {
            return false;
        }
        let Calls { last, from_leader, repeated } = &mut self.calls;
        if last.replace(call).is_some_and(|earlier| earlier.cluster_id == call.cluster_id) {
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

    /// Notes that the leader's log lacks entries that this member has committed.
    pub fn observe_lost_writes(&mut self) {
        self.memory.has_lost_writes = true;
    }

    /// Notes that the member `id` has stopped, because it has writes up to `revision` that this cluster has lost.
    pub fn observe_survivor(&mut self, id: NodeId, revision: Revision) {
        if self.data().is_some_and(|data| data.members.contains_key(&id)) {
            self.survivors.insert(id, revision);
        }
    }

    /// Notes that the member has been ready since its start.
    pub fn observe_ready(&mut self) {
        if let Directory::Member(data) = &mut self.directory {
            data.has_been_ready = true;
        }
    }

    /// Notes whether the member stands aside, as the last step has told it to.
    pub fn observe_standing(&mut self, stands_aside: bool) {
        self.stands_aside = stands_aside;
        self.memory.has_prevailed = self.is_serving() && !self.memory.rivals.is_empty();
    }

    /// Whether this member counts as serving when it is weighed against another cluster. A member that has prevailed
    /// goes on counting while it restarts.
    pub fn is_serving(&self) -> bool {
        let has_been_ready = self.data().is_some_and(|data| data.has_been_ready);
        !self.stands_aside && (has_been_ready || self.memory.has_prevailed)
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

    /// Returns the newest log format that all processes at these addresses can read, if any has answered.
    pub fn common_log_format<'a>(&self, addresses: impl Iterator<Item = &'a String>) -> Option<u32> {
        addresses.flat_map(|address| self.answers_at(address)).map(|answer| answer.log_format).min()
    }

    /// Whether another cluster has answered at any address.
    pub fn has_rivals(&self) -> bool {
        !self.memory.rivals.is_empty()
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
        let others = self.answers.iter().filter(|(address, _)| **address != self.settings.own);
        others.flat_map(|(address, answers)| answers.values().flatten().map(move |answer| (address, answer)))
    }
}
