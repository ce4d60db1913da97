//! The checks behind `/livez` and `/readyz`: Quorate's own, and those that etcd has, under etcd's names.
//!
//! `progress` fails once a disk or the state has hung for 20 s. `leader` fails after three times
//! `election_timeout_max` without a leader, or longer between distant members. `data_corruption` fails while etcd's
//! `CORRUPT` alarm is raised.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use quorate_node::Node;
use quorate_types::{Alarm, Error, Level, MemberRole};

/// How long a check waits for its read.
const READ_TIME_MAX: Duration = Duration::from_secs(5);

/// The checks of `/livez`. None of them depends on the load or on other members, because a failure makes a
/// supervisor restart the member.
pub const LIVENESS: &[Check] = &[Check::Member, Check::Progress, Check::StateReadable];

/// The checks of `/readyz`. Those that may have to wait come last.
pub const READINESS: &[Check] = &[
    Check::Member,
    Check::Health,
    Check::Recovery,
    Check::Leader,
    Check::DataCorruption,
    Check::NonLearner,
    Check::SerializableRead,
    Check::LinearizableRead,
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Check {
    /// The member has not failed.
    Member,
    /// The member's disk or state has not been stuck for long.
    Progress,
    /// The member is not sick, and does not stand aside because of a conflict.
    Health,
    Recovery,
    Leader,
    /// etcd's check of liveness. A member that cannot read its state fails, so no read is needed to tell.
    StateReadable,
    DataCorruption,
    NonLearner,
    SerializableRead,
    /// The member can apply everything that is committed.
    LinearizableRead,
}

/// The result of a check. The error says why it failed.
pub type Outcome = (Check, Result<(), String>);

impl Check {
    pub fn name(self) -> &'static str {
        match self {
            Check::Member => "member",
            Check::Progress => "progress",
            Check::Health => "health",
            Check::Recovery => "recovery",
            Check::Leader => "leader",
            Check::StateReadable | Check::SerializableRead => "serializable_read",
            Check::DataCorruption => "data_corruption",
            Check::NonLearner => "non_learner",
            Check::LinearizableRead => "linearizable_read",
        }
    }

    /// Returns whether the check reads a key, and so may have to wait.
    pub fn is_read(self) -> bool {
        matches!(self, Check::SerializableRead | Check::LinearizableRead)
    }

    /// Returns whether `?exclude=name` leaves this check out. In etcd, `linearizable_read` is the only check that
    /// needs a quorum, so its name stands for all of those.
    pub fn is_excluded_by(self, name: &str) -> bool {
        let needs_quorum = matches!(self, Check::Recovery | Check::Leader);
        name == self.name() || needs_quorum && name == Check::LinearizableRead.name()
    }

    /// Returns the line that reports a result. etcd's checks have etcd's form, which scripts search for.
    pub fn line(self, result: &Result<(), String>) -> String {
        let (name, is_own) = (
            self.name(),
            matches!(self, Check::Member | Check::Progress | Check::Health | Check::Recovery | Check::Leader),
        );
        match (result, is_own) {
            (Ok(()), true) => format!("[+] {name}: ok\n"),
            (Err(why), true) => format!("[-] {name}: {why}\n"),
            (Ok(()), false) => format!("[+]{name} ok\n"),
            (Err(why), false) => format!("[-]{name} failed: {why}\n"),
        }
    }

    pub async fn run(self, node: &Node) -> Result<(), String> {
        let expect = |holds: bool, why: &str| if holds { Ok(()) } else { Err(why.to_owned()) };
        match self {
            Check::Member | Check::StateReadable => node.failed().now_or_never().map_or(Ok(()), Err),
            Check::Progress => node.lasting_hang().map_or(Ok(()), |why| Err(why.to_string())),
            Check::Health => match node.conflict().filter(|conflict| !conflict.is_serving()) {
                Some(conflict) => Err(conflict.to_string()),
                None => node.status_now().sickness.map_or(Ok(()), |why| Err(why.to_string())),
            },
            Check::Recovery => expect(
                node.has_recovered_and_a_quorum(),
                "the member has not recovered or cannot reach a quorum",
            ),
            Check::Leader => expect(hears_leader(node), "no recent contact with a leader"),
            Check::DataCorruption => {
                let is_sound = node.alarms().iter().all(|(alarm, _)| *alarm != Alarm::Corrupt);
                expect(is_sound, "alarm activated: CORRUPT")
            }
            Check::NonLearner => {
                expect(node.status_now().role != MemberRole::Learner, "the member is a learner")
            }
            Check::SerializableRead => read(node, Level::Eventual).await,
            Check::LinearizableRead => read(node, Level::Linearizable).await,
        }
    }
}

/// Runs the checks of a probe. After a failure it starts no read, which would only delay the answer.
pub async fn run_all(checks: Vec<Check>, node: &Node) -> Vec<Outcome> {
    let mut outcomes: Vec<Outcome> = Vec::new();
    for check in checks {
        let result = match check.is_read() && has_failure(&outcomes) {
            true => Err("not tried, because another check failed".to_owned()),
            false => check.run(node).await,
        };
        // A learner serves every request, unlike in etcd, so it is ready.
        if check != Check::NonLearner || result.is_ok() {
            outcomes.push((check, result));
        }
    }
    outcomes
}

/// Runs the checks of `/readyz`. Returns whether all have passed, and the text of that page.
pub fn readyz(node: &Node) -> BoxFuture<'_, (bool, String)> {
    Box::pin(async move { summarize(&run_all(READINESS.to_vec(), node).await, false) })
}

/// Runs the checks of `/livez`. Returns whether all have passed, and the text of that page.
pub fn livez(node: &Node) -> BoxFuture<'_, (bool, String)> {
    Box::pin(async move { summarize(&run_all(LIVENESS.to_vec(), node).await, false) })
}

/// Returns whether all checks have passed, and the text of a page. It lists them if one has failed or `verbose` is set.
pub fn summarize(outcomes: &[Outcome], verbose: bool) -> (bool, String) {
    let lines: String = outcomes.iter().map(|(check, result)| check.line(result)).collect();
    match (has_failure(outcomes), verbose) {
        (true, _) => (false, lines),
        (false, true) => (true, lines + "ok\n"),
        (false, false) => (true, "ok\n".to_owned()),
    }
}

pub fn has_failure(outcomes: &[Outcome]) -> bool {
    outcomes.iter().any(|(_, result)| result.is_err())
}

fn hears_leader(node: &Node) -> bool {
    let (status, silence_max) = (node.status_now(), node.timeouts().unready_after());
    status.leader_id.is_some() && status.leader_contact_age.is_some_and(|age| age < silence_max)
}

/// Reads a key. A member that sheds load passes: taking it out of service would overload the others.
async fn read(node: &Node, level: Level) -> Result<(), String> {
    match node.get("/").at(level).timeout(READ_TIME_MAX).await {
        Ok(_) | Err(Error::Overloaded { .. }) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
