//! The condition in which each server ends a run, as its final reads show it.
//!
//! A recorder gives each server a session that reads every key, and that repeats incomplete reads for a while. What the
//! server then still lacks decides its condition:
//!
//! | the server lacks | condition | finding |
//! |---|---|---|
//! | nothing | complete | |
//! | a write that every server lacks | missing writes | `lost-write` |
//! | a write, but has later ones | missing writes | `lost-write` |
//! | only the newest writes | behind | `stale-read`, or void if the standard allows stale reads |
//!
//! - `writes`: the committed writes, and whether a read lacks one;
//! - `survey`: what each server's final reads lack.

mod survey;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::HashSet;

use quorate_types::NodeId;
use serde::Serialize;

use self::survey::{Gap, Reader, Survey};
use crate::{
    Findings, Verdict,
    history::{Operation, Text},
    index::Index,
    verdict::Violation,
    words,
};

/// The name of this tier.
pub const TIER: &str = "servers";

/// The state of a server at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// It has every committed write.
    Complete,
    /// It lacks only the newest writes.
    Behind,
    /// It has lost writes.
    MissingWrites,
    /// It used to answer reads, but did not answer the final ones.
    Broken,
    /// It did not answer the final reads, which a correct follower may refuse.
    NotChecked,
}

/// One server's result.
#[derive(Clone, Debug, Serialize)]
pub struct Server {
    /// The member, if its final reads name it.
    pub member: Option<NodeId>,
    /// The server's state.
    pub condition: Condition,
    /// The server and its condition in words, with the number of writes.
    pub summary: String,
}

/// The results of this tier.
#[derive(Clone, Debug, Default)]
pub(crate) struct Servers {
    pub all: Vec<Server>,
    /// The sessions and keys of the final reads that a server's condition accounts for.
    reported: HashSet<(u64, Text)>,
    /// The indices of the writes that a server lacks only because it is behind.
    lagging: HashSet<u64>,
}

impl Servers {
    /// Returns whether the condition of the read's server already says that it lacks the key.
    pub fn has_reported(&self, read: &Operation, key: &str) -> bool {
        !self.reported.is_empty() && self.reported.contains(&(read.session, key.into()))
    }

    /// Returns whether a server is still waiting for this write. Its absence from the final reads then proves no loss.
    pub fn is_lagging(&self, write: &Operation) -> bool {
        self.lagging.contains(&write.index)
    }
}

/// Finds each server's condition, if the history has final reads that name their server or were repeated.
pub(crate) fn check(index: &Index<'_>, findings: &mut Findings) {
    let Some(survey) = Survey::new(index) else { return };
    findings.tier(TIER).checked = survey.readers.len() as u64;

    // Writes that every server lacks are one finding, and not one for each server.
    let gone = Vec::from_iter(survey.readers[0].gaps.iter().filter(|gap| survey.is_gone(gap)));
    if !gone.is_empty() {
        let all = survey::names(&Vec::from_iter(&survey.readers));
        let verb = if survey.readers.len() == 1 { "lacks" } else { "all lack" };
        findings.violated(violation("lost-write", &format!("{all} {verb} {}", survey.share(&gone)), &gone));
    }

    for reader in &survey.readers {
        let (condition, summary) = judge(&survey, reader, findings);
        findings.servers.all.push(Server { member: reader.member, condition, summary });

        for gap in &reader.gaps {
            findings.servers.reported.insert((gap.read.session, gap.write.key.clone()));
            if gap.later.is_none() && !survey.is_gone(gap) {
                findings.servers.lagging.insert(gap.write.operation.index);
            }
        }
    }
}

/// Returns a server's condition and its summary. Reports what is wrong with that server alone.
fn judge(survey: &Survey<'_>, reader: &Reader<'_>, findings: &mut Findings) -> (Condition, String) {
    let name = reader.name();
    let (gone, own): (Vec<&Gap<'_>>, Vec<_>) = reader.gaps.iter().partition(|gap| survey.is_gone(gap));
    let (skipped, newest): (Vec<&Gap<'_>>, Vec<_>) = own.into_iter().partition(|gap| gap.later.is_some());
    let lacks = |gaps: &[&Gap<'_>]| format!("{}{}", survey.share(gaps), survey.holders(gaps));

    if !skipped.is_empty() {
        let why = format!("{name} lacks {}, although it has later ones", lacks(&skipped));
        findings.violated(violation("lost-write", &why, &skipped));
    }

    if !skipped.is_empty() || !gone.is_empty() {
        let lost = [gone, skipped].concat();
        (Condition::MissingWrites, format!("{name} is missing writes: it lacks {}", lacks(&lost)))
    } else if !reader.has_answered {
        (Condition::NotChecked, format!("{name} is not checked: it did not answer the final reads"))
    } else if newest.is_empty() {
        (Condition::Complete, format!("{name} is complete: it lacks none of {}", survey.total()))
    } else {
        let why = format!("{name} is behind: it lacks the newest {}", lacks(&newest));
        if findings.isolation.standard().is_strict() {
            findings.violated(violation("stale-read", &why, &newest));
        } else {
            void(findings, &format!("{why}, so a loss on it could not be ruled out"));
        }
        (Condition::Behind, why)
    }
}

/// Creates a violation whose example is the oldest of the `gaps`.
fn violation(anomaly: &'static str, why: &str, gaps: &[&Gap<'_>]) -> Violation {
    let Gap { write, read, later } = gaps[0];
    let why = format!("{why}. The oldest is {:?} in {:?}", write.value, write.key);
    let operations = [Some(*read), Some(write.operation), *later].into_iter().flatten();
    Violation { tier: TIER, anomaly, level: None, why, operations: operations.map(|one| one.index).collect() }
}

fn void(findings: &mut Findings, why: &str) {
    let tier = findings.tier(TIER);
    tier.verdict = tier.verdict.max(Verdict::Void);
    tier.add_note(why);
}

impl Findings {
    /// Returns the final condition of each server. It is empty unless the final reads tell the servers apart.
    pub fn servers(&self) -> &[Server] {
        &self.servers.all
    }

    /// Records that a member which is [`Condition::NotChecked`] used to answer. Only a recorder knows which member its
    /// other clients asked.
    pub fn declare_broken(&mut self, member: NodeId) {
        let name = words::members(&[member]);
        let why = format!("{name} is broken: it answered reads before the faults, and no longer does");
        void(self, &why);

        if let Some(server) = self.servers.all.iter_mut().find(|server| server.member == Some(member)) {
            server.condition = Condition::Broken;
            server.summary = why;
        }
    }
}
