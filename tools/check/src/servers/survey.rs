//! What each server's final reads lack.

use std::collections::{BTreeMap, HashMap, HashSet};

use quorate_types::{Level, NodeId};

use super::writes::{Write, Writes};
use crate::{
    effect,
    history::{Action, FINAL_READS, Operation},
    index::Index,
    words,
};

/// A history's count of members is trusted only up to this number, because each gets a line in the verdict.
const NODES_MAX: u64 = 100;

/// The final reads of all servers.
pub struct Survey<'a> {
    /// There is at least one.
    pub readers: Vec<Reader<'a>>,
    /// The number of committed writes.
    writes: usize,
}

/// The session that has read one server.
#[derive(Default)]
pub struct Reader<'a> {
    pub member: Option<NodeId>,
    session: u64,
    /// Whether it got an answer for each key that it tried.
    pub has_answered: bool,
    /// What its last read of each key lacks, the oldest write first.
    pub gaps: Vec<Gap<'a>>,
    /// The key and value of each gap.
    lacking: HashSet<(&'a str, &'a str)>,
    /// The keys for which it got an answer.
    keys: HashSet<&'a str>,
}

/// A committed write that a server lacks.
pub struct Gap<'a> {
    pub write: Write<'a>,
    pub read: &'a Operation,
    /// A write that began after this one was committed, and that the server had by the time of the read. One that it
    /// got only afterwards proves nothing, because the server may have been catching up.
    pub later: Option<&'a Operation>,
}

impl<'a> Survey<'a> {
    /// Returns `None` unless a final read names its server, or was repeated. Otherwise the recorder may not have waited
    /// for any server. A store with revisions is compared by the hashes of its members instead.
    pub fn new(index: &Index<'a>) -> Option<Survey<'a>> {
        let history = index.history;
        let mut sessions: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
        for read in history.operations.iter().filter(|read| is_final(read)) {
            sessions.entry(read.session).or_default().push(read);
        }
        if index.has_revisions || !sessions.values().any(|reads| member(reads).is_some() || repeats(reads)) {
            return None;
        }

        let writes = Writes::new(history);
        let mut readers = Vec::from_iter(sessions.values().map(|reads| Reader::new(reads, &writes)));

        // A reader that could not start has left no trace in the history.
        let named: HashSet<NodeId> = readers.iter().filter_map(|reader| reader.member).collect();
        if !named.is_empty() {
            let absent =
                (1..=history.about.nodes.unwrap_or(0).min(NODES_MAX)).filter(|id| !named.contains(id));
            readers.extend(absent.map(|id| Reader { member: Some(id), ..Reader::default() }));
        }

        readers.sort_by_key(|reader| reader.member);
        Some(Survey { readers, writes: writes.len() })
    }

    /// Returns whether every server has answered that it lacks the write.
    pub fn is_gone(&self, gap: &Gap<'_>) -> bool {
        self.readers.iter().all(|reader| reader.lacks(gap))
    }

    /// Returns "491 writes".
    pub fn total(&self) -> String {
        words::counted(self.writes as u64, "write")
    }

    /// Returns "80 of 491 writes".
    pub fn share(&self, gaps: &[&Gap<'_>]) -> String {
        format!("{} of {}", gaps.len(), self.total())
    }

    /// Returns " that members 1 and 2 have", or nothing if no server has all of these writes.
    pub fn holders(&self, gaps: &[&Gap<'_>]) -> String {
        let has_all = |reader: &&Reader<'a>| {
            gaps.iter().all(|gap| reader.keys.contains(&**gap.write.key) && !reader.lacks(gap))
        };

        match &Vec::from_iter(self.readers.iter().filter(has_all))[..] {
            [] => String::new(),
            [holder] => format!(" that {} has", holder.name()),
            holders => format!(" that {} have", names(holders)),
        }
    }
}

/// Returns "members 1 and 2", or else names the servers by their sessions.
pub fn names(readers: &[&Reader<'_>]) -> String {
    match readers.iter().map(|reader| reader.member).collect::<Option<Vec<_>>>() {
        Some(members) => words::members(&members),
        None => words::listed(&Vec::from_iter(readers.iter().map(|reader| reader.name()))),
    }
}

impl<'a> Reader<'a> {
    /// The `reads` are those of one session, in order.
    fn new(reads: &[&'a Operation], writes: &Writes<'a>) -> Reader<'a> {
        let mut newest: Option<&Operation> = None;
        let mut last_reads = HashMap::new();
        for read in reads.iter().filter(|read| read.is_ok()) {
            let found = writes.found_by(read).into_iter().map(|write| write.operation);
            newest = found.chain(newest).max_by_key(|write| write.call);
            last_reads.extend(keys(read).into_iter().map(|key| (key, (*read, newest))));
        }

        let mut gaps = Vec::new();
        for (key, (read, newest)) in &last_reads {
            for write in writes.lacked_by(read, key) {
                gaps.push(Gap { write, read, later: newest.filter(|newest| newest.call > write.since) });
            }
        }
        gaps.sort_by_key(|gap| (gap.write.since, gap.write.key, gap.write.value));

        Reader {
            member: member(reads),
            session: reads[0].session,
            has_answered: reads.iter().flat_map(|read| keys(read)).all(|key| last_reads.contains_key(key)),
            lacking: gaps.iter().map(|gap| (&**gap.write.key, gap.write.value)).collect(),
            keys: last_reads.into_keys().collect(),
            gaps,
        }
    }

    pub fn name(&self) -> String {
        match self.member {
            Some(id) => words::members(&[id]),
            None => format!("the server of session {}", self.session),
        }
    }

    fn lacks(&self, gap: &Gap<'_>) -> bool {
        self.lacking.contains(&(&**gap.write.key, gap.write.value))
    }
}

fn is_final(read: &Operation) -> bool {
    let only_reads =
        matches!(read.action, Action::Read { .. } | Action::Txn { .. }) && !effect::mutates(&read.action);
    only_reads && read.part.as_deref() == Some(FINAL_READS) && read.level.is_none_or(Level::is_linearizable)
}

fn member(reads: &[&Operation]) -> Option<NodeId> {
    reads.iter().filter_map(|read| read.seen).map(|seen| seen.node).find(|node| *node != 0)
}

/// Returns whether a key was read twice.
fn repeats(reads: &[&Operation]) -> bool {
    let mut seen = HashSet::new();
    reads.iter().filter(|read| read.is_ok()).flat_map(|read| keys(read)).any(|key| !seen.insert(key))
}

/// Returns the keys of a read, each once.
fn keys(read: &Operation) -> Vec<&str> {
    let mut keys = Vec::new();
    effect::keys(&read.action, |key| keys.push(&**key));
    keys.sort_unstable();
    keys.dedup();
    keys
}
