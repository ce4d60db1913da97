//! Runs the commands of a script on a real [`Record`].
//!
//! | command | meaning |
//! |---|---|
//! | `empty`, `restored`, `member` | A new story begins: a process starts at this address, with this kind of data |
//! | `restart` | The process starts again, and knows only what it has saved |
//! | `ready` | The process has become ready |
//! | `answer`, `silent` | The outcome of asking an address |
//! | `call` | Another cluster calls this process as one of its members |
//! | `append` | The leader at this address sends entries that contradict committed ones |
//! | `found` | The other members find another process as this member, each at one of these addresses |
//! | `report` | The member with the usual id of this address says that it has writes which the cluster has lost |
//! | `removed` | The member applies its own removal |
//! | `move` | The member at this address announces another. The block shows the verdict about that move |
//!
//! Unless a command says otherwise, a process has the list `peers="a,b,c"`, its data is of `cluster=7`, and its voters are
//! those on its list. An answer has the list of the process that asks.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    path::Path,
};

use goldenscript::{Block, Command, Context, Runner};
use quorate_types::{ClusterId, Revision};

use super::arguments::{Arguments, usual_id, with_ids};
use crate::{
    Ancestry, Answer, Call, Data, Directory, Found, IdentityRefusal, Leader, Memory, Move, MoveStep, Record,
    Settings, Step, Witness, listed,
};

const USUAL_CLUSTER: ClusterId = 7;
const REVISION: Revision = 40;
const OWN_PROCESS: u64 = 100;

/// All leaders are in this term.
const TERM: u64 = 9;

#[derive(Default)]
pub struct Story {
    record: Option<Record>,
    /// The verdict about a move, if the current block has announced one.
    verdict: Option<MoveStep>,
}

impl Runner for Story {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = Arguments::of(command);
        match command.name.as_str() {
            "empty" => self.start_empty(&mut args),
            "restored" => self.start_restored(&mut args),
            "member" => self.start_member(&mut args),
            "restart" => self.restart(&mut args),
            "ready" => self.record().observe_ready(),
            "answer" => self.answer(&mut args),
            "silent" => self.silent(&args.address()),
            "call" => self.call(&mut args),
            "append" => self.append(&args.address()),
            "found" => self.found(&mut args),
            "report" => self.record().observe_member_ahead(usual_id(&args.address()), REVISION),
            "removed" => self.record().observe_removal(),
            "move" => self.judge_move(&mut args),
            name => return Err(format!("unknown command {name}").into()),
        }

        args.finish();
        Ok(String::new())
    }

    fn end_block(&mut self, _: &Block) -> Result<String, Box<dyn Error>> {
        Ok(match self.verdict.take() {
            Some(verdict) => self.describe_verdict(&verdict),
            None => self.take_step(),
        })
    }
}

impl Story {
    fn record(&mut self) -> &mut Record {
        self.record.as_mut().expect("a process")
    }

    fn start(&mut self, settings: Settings, directory: Directory, mut memory: Memory) {
        if let (Directory::Restored(_), Some(origin)) = (&directory, &mut memory.origin) {
            let list = settings.addresses().chain([&settings.own]).cloned().collect();
            origin.note_first_start(&settings.own, list);
        }

        let mut record = Record::new(settings, directory.clone(), memory);
        record.set_directory(directory);
        self.record = Some(record);
    }

    fn start_empty(&mut self, args: &mut Arguments) {
        let settings = settings(args);
        let directory =
            Directory::Vacant { enrolled_in: args.number("enrolled_in"), left: args.number("left") };
        self.start(settings, directory, Memory::default());
    }

    fn start_restored(&mut self, args: &mut Arguments) {
        let settings = settings(args);
        let cluster_id = args.number("cluster").expect("the new cluster");
        let memory = Memory::new(restored_origin(args), [].into());
        self.start(settings, Directory::Restored(cluster_id), memory);
    }

    fn start_member(&mut self, args: &mut Arguments) {
        let settings = settings(args);
        let voters = args.members("voters").unwrap_or_else(|| match settings.is_replica() {
            true => with_ids(&settings.peers),
            false => settings.members.clone(),
        });
        let mut members = voters.clone();
        members.extend(args.members("read_replicas").unwrap_or_default());

        let data = Data {
            cluster_id: args.number("cluster").unwrap_or(USUAL_CLUSTER),
            voters: vec![voters.keys().copied().collect()],
            founders: voters.keys().copied().collect(),
            highest_id: args.number("highest_id").or(members.keys().copied().max()).expect("a member"),
            founded_alone: args.flag("founded_alone"),
            has_moved: members[&settings.id] != settings.own,
            revision: REVISION,
            is_starting: true,
            members,
            ..Data::default()
        };
        let memory = Memory::new(origin(args), [].into());
        self.start(settings, Directory::Member(data), memory);
    }

    fn restart(&mut self, args: &mut Arguments) {
        let Record { mut settings, mut directory, memory, refused, .. } = self.record().clone();
        settings.peers = args.list("peers").unwrap_or(settings.peers);
        if let Directory::Member(data) = &mut directory {
            data.is_starting = true;
            data.has_been_ready = false;
        }

        self.start(settings, directory, memory);
        self.record().recall(refused);
    }

    fn answer(&mut self, args: &mut Arguments) {
        let address = args.address();
        let peers = args.list("peers").unwrap_or_else(|| self.record().settings.peers.clone());
        let left = args.number("left");

        let mut answer = Answer {
            process: if args.flag("this_process") { OWN_PROCESS } else { usual_id(&address) },
            member_id: args.number("id").unwrap_or(usual_id(&address)),
            is_vacant: args.flag("empty"),
            left,
            founders: peers.len() as u32,
            peers,
            ..Answer::default()
        };
        if let Some(cluster_id) = args.number("cluster") {
            answer = with_data(answer, cluster_id, args);
        }
        self.record().observe(&address, [(address.clone(), Ok(answer))].into());
    }

    fn silent(&mut self, address: &str) {
        let cause = format!("{address} is silent");
        self.record().observe(address, [(address.to_owned(), Err(cause))].into());
    }

    fn call(&mut self, args: &mut Arguments) {
        let caller = usual_id(&args.address());
        let Settings { id: called, own, .. } = self.record().settings.clone();
        let cluster_id = args.number("cluster").expect("the caller's cluster");

        let call = Call { cluster_id, caller, called, is_from_leader: args.flag("leader") };
        self.record().observe_call(call, &args.text("dialled").unwrap_or(own));
    }

    fn append(&mut self, leader: &str) {
        self.record().observe_contradiction(usual_id(leader), leader, TERM);
    }

    fn found(&mut self, args: &mut Arguments) {
        let addresses = args.list("at").expect("addresses");
        self.record().observe_found(addresses.into_iter().map(found_at).collect());
    }

    /// Judges a move by the answers so far. `original_found_by` names a member that reaches the old address.
    fn judge_move(&mut self, args: &mut Arguments) {
        let old = args.address();
        let new = args.text("to").expect("the new address");
        let finder = args.text("original_found_by");

        let record = self.record();
        let answer_at = |address: &str| record.answers_at(address).next().cloned();
        let members = &record.data().expect("a member").members;
        let others = members.iter().filter(|(id, at)| **id != record.settings.id && **at != old);
        let witnesses = others.map(|(id, address)| Witness {
            id: *id,
            answer: answer_at(address),
            moved_to: None,
            finds: (finder.as_ref() == Some(address)).then(|| found_at(old.clone())),
        });

        let change = Move {
            id: usual_id(&old),
            announcer: usual_id(&new),
            at_old: answer_at(&old),
            at_new: answer_at(&new),
            witnesses: witnesses.collect(),
            is_before_leader: args.flag("as_leader"),
            old,
            new,
        };
        self.verdict = Some(record.judge(&change));
    }

    /// Takes the next step as a member does, and describes it.
    fn take_step(&mut self) -> String {
        let record = self.record();
        record.set_directory(record.directory.clone());
        let step = record.next_step();
        record.observe_step(&step);
        if let Directory::Member(data) = &mut record.directory {
            data.is_starting = false;
        }

        match step {
            Step::Bootstrap(None) => "bootstrap".to_owned(),
            Step::Bootstrap(Some(cluster_id)) => format!("bootstrap cluster {cluster_id}"),
            Step::Join(members) => format!("join through {}", listed(members)),
            Step::Resume => "resume".to_owned(),
            Step::Wait(wait) => with_message("wait", &wait.to_string()),
            Step::Serve(None) => describe_serving(record),
            Step::Serve(Some(conflict)) => with_message("serve, and report", &conflict.to_string()),
            Step::StandAside(conflict) => with_message("stand aside", &conflict.to_string()),
            Step::Stop(refusal) => describe_exit(record, &refusal),
        }
    }

    fn describe_verdict(&mut self, verdict: &MoveStep) -> String {
        match verdict {
            MoveStep::Follow => "dial the new address".to_owned(),
            MoveStep::Commit => "commit the new address, and then dial it".to_owned(),
            MoveStep::Refuse(refusal) => {
                with_message("refuse the move", &refusal.explain(&self.record().settings, Path::new("DIR")))
            }
        }
    }
}

/// Reads a process's address, and either `members` and `join`, or `peers`.
fn settings(args: &mut Arguments) -> Settings {
    let own = args.address();
    let members: BTreeMap<_, _> = args.members("members").unwrap_or_default();
    let usual_peers = if members.is_empty() { ["a", "b", "c"].map(String::from).into() } else { Vec::new() };
    let peers = args.list("peers").unwrap_or(usual_peers);

    Settings {
        id: args.number("id").unwrap_or(usual_id(&own)),
        own,
        process: OWN_PROCESS,
        founders: peers.len() as u32,
        peers,
        members,
        join: args.list("join").unwrap_or_default(),
    }
}

/// Adds what a member of a cluster says about itself. `followers` makes it the leader, and includes it.
fn with_data(answer: Answer, cluster_id: ClusterId, args: &mut Arguments) -> Answer {
    let leader = args.members("followers").map(|followers| Leader {
        term: TERM,
        followers: followers.into_iter().collect(),
        lacks_commits: args.flag("lacks_commits"),
    });

    Answer {
        cluster_id,
        has_data: true,
        is_serving: args.flag("serving"),
        stands_aside_for: args.number("stands_aside_for").into_iter().collect(),
        has_moved: args.flag("has_moved"),
        reports_removal: args.flag("reports_removal"),
        leader,
        revision: REVISION,
        origin: origin(args),
        voters: args.list("voters").unwrap_or_else(|| answer.peers.clone()),
        ..answer
    }
}

/// Reads the ancestry of data that was restored `from` a cluster. `backup` has the members in the backup.
fn restored_origin(args: &mut Arguments) -> Option<Ancestry> {
    let predecessor = args.number("from")?;
    let members = args.list("backup").unwrap_or_default();
    Some(Ancestry::restored([predecessor].into(), members.into_iter().collect()))
}

/// Reads the ancestry of a restored cluster that has run: `first_at` an address with a `first_list`, or as an earlier release
/// has stored it, with `stored_address` and `stored_list`.
fn origin(args: &mut Arguments) -> Option<Ancestry> {
    let mut origin = restored_origin(args)?;
    if let Some(address) = args.text("stored_address") {
        let list = args.list("stored_list").unwrap_or_default().into_iter().collect();
        return Some(Ancestry { address, list, ..origin });
    }

    let address = args.text("first_at").expect("the first address");
    let list = args.list("first_list").expect("the first list");
    origin.note_first_start(&address, list.into_iter().collect());
    Some(origin)
}

fn found_at(address: String) -> Found {
    Found { process: usual_id(&address), address }
}

fn describe_serving(record: &Record) -> String {
    if let Some((id, _)) = record.voter_beside_sole_voter() {
        return format!("leave the leadership to member {id}");
    }

    let strangers = record.strangers();
    if strangers.is_empty() {
        return "serve".to_owned();
    }
    format!("serve, and warn about {}", listed(strangers.iter().map(|(address, _)| address)))
}

fn describe_exit(record: &Record, refusal: &IdentityRefusal) -> String {
    let told: BTreeSet<_> =
        record.voters_of_winning_forks().into_iter().map(|(_, address)| address).collect();
    let step = if told.is_empty() { "exit".to_owned() } else { format!("tell {}, and exit", listed(told)) };
    with_message(&step, &refusal.explain(&record.settings, Path::new("DIR")))
}

/// Adds the sentence of a message that gives the reason for a step. Between clusters, that is the verdict.
fn with_message(step: &str, message: &str) -> String {
    let is_verdict = |sentence: &&str| sentence.contains("may serve");
    let mut sentences = message.split(". ");
    let reason = sentences.clone().find(is_verdict).or(sentences.next()).unwrap_or_default();
    format!("{step}: {}", reason.split(" (docs/").next().unwrap_or_default())
}
