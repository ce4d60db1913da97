//! What a story can do: inject faults, wait for effects, and report them.

use std::{fmt::Display, time::Duration};

use quorate_check::history::{self, FaultKind, Nanos, Outcome};
use quorate_types::{CallOptions, Level, MemberChange, NodeId};
use tokio::time::{sleep, timeout};

use super::{Fact, Observed, Progress, Scene, Tone};
use crate::playground::{
    Playground,
    cluster::{Fault, region},
    journal::{FaultId, Journal, Read},
};

/// How long a story waits for an effect. Only a very busy machine needs more than a few seconds.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// How long one attempt of [`Stage::cut_off_leader`] waits.
const ATTEMPT_TIME: Duration = Duration::from_secs(15);
/// How often a story tries to cut off or to replace the leader.
const ATTEMPTS: usize = 4;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a story cannot continue.
pub struct Surprise(pub String);

impl<E: Display> From<E> for Surprise {
    fn from(error: E) -> Surprise {
        Surprise(format!("A call failed: {error}."))
    }
}

/// A leader that was cut off, and has answered with stale data.
pub struct Deposed {
    pub member: NodeId,
    /// When it was cut off.
    pub since: Nanos,
    pub stale_read: Read,
}

/// An entry among the timeline's faults. It ends when this is dropped, as it is if the user leaves the story.
#[must_use]
pub struct NotedFault<'a> {
    playground: &'a Playground,
    id: FaultId,
}

impl Drop for NotedFault<'_> {
    fn drop(&mut self) {
        self.playground.journal.lock().end_fault(self.id);
    }
}

#[derive(Clone, Copy)]
pub struct Stage<'a> {
    pub playground: &'a Playground,
}

impl<'a> Stage<'a> {
    pub fn now(self) -> Nanos {
        self.playground.journal.lock().now()
    }

    pub async fn inject(self, fault: Fault) -> Result<(), Surprise> {
        Ok(self.playground.cluster.inject(fault).await?)
    }

    pub async fn heal(self) -> Result<(), Surprise> {
        Ok(self.playground.cluster.heal().await?)
    }

    /// Lists something that the story does among the faults.
    pub fn note_fault(self, kind: FaultKind, what: &str, nodes: Vec<NodeId>) -> NotedFault<'a> {
        let fault = history::Fault {
            kind,
            what: what.to_owned(),
            nodes,
            from: 0,
            to: None,
            landed: true,
            breaks: None,
        };
        NotedFault { playground: self.playground, id: self.playground.journal.lock().begin_fault(fault) }
    }

    /// Restarts all members with or without local reads, unless they have that setting already.
    pub async fn set_local_reads(self, is_on: bool) -> Result<(), Surprise> {
        let cluster = &self.playground.cluster;
        if cluster.has_local_reads() == is_on {
            return Ok(());
        }

        let what = if is_on { "restart with local reads" } else { "restart without local reads" };
        let _restart = self.note_fault(FaultKind::KillAll, what, cluster.ids());
        cluster.set_local_reads(is_on).await?;
        self.settle().await.map(drop)
    }

    /// Heals the cluster, and empties the verdict and the timeline.
    pub async fn start_over(self) -> Result<(), Surprise> {
        // The cluster recovers first, so that no effect of an earlier fault reaches the new verdict.
        self.heal().await?;
        self.settle().await?;

        let asked = self.now();
        self.playground.judge.start_over();
        self.until("the checker", |journal| (journal.cleared() >= asked).then_some(())).await
    }

    /// Replaces the grid by a scene with these parts.
    pub fn set_scene(self, parts: &[&'static str]) {
        *self.playground.narrator.scene.lock() = Scene::new(parts);
    }

    /// Shows the new state of a part of the scene.
    pub fn show(self, part: &str, state: impl Display, tone: Tone) {
        self.playground.narrator.scene.lock().set(part, state.to_string(), tone);
    }

    /// Shows the result of the current step, and waits until the user asks for the next.
    pub async fn tell(self, text: String, facts: Vec<Fact>) {
        let progress = &self.playground.narrator.progress;
        let mut observed = Some(Observed { text, facts });
        progress.send_modify(|progress| progress.iter_mut().for_each(|now| now.observed = observed.take()));
        let is_running =
            |progress: &Option<Progress>| progress.as_ref().is_some_and(|now| now.observed.is_none());
        let _ = progress.subscribe().wait_for(is_running).await;
    }

    /// Waits until `look` finds something in the journal. `what` completes "The story waited for …".
    pub async fn until<T>(self, what: &str, look: impl Fn(&Journal) -> Option<T>) -> Result<T, Surprise> {
        let found = self.poll(PATIENCE, look).await;
        found.ok_or_else(|| Surprise(format!("The story waited a minute for {what}, and saw none.")))
    }

    async fn poll<T>(self, limit: Duration, look: impl Fn(&Journal) -> Option<T>) -> Option<T> {
        let polling = async {
            loop {
                if let Some(found) = look(&self.playground.journal.lock()) {
                    return found;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(limit, polling).await.ok()
    }

    /// Waits until writes succeed and every member answers. Returns the leader.
    ///
    /// The user may have broken the cluster since the last step, so this first ends all faults but those that a
    /// story keeps from one step to the next.
    pub async fn settle(self) -> Result<NodeId, Surprise> {
        let cluster = &self.playground.cluster;
        for fault in cluster.faults() {
            if !matches!(fault, Fault::Regions | Fault::SlowClock { .. }) {
                cluster.end(fault).await?;
            }
        }
        let since = self.now();
        self.until("a healthy cluster", |journal| {
            let serves =
                |level: Level, member| journal.reads_in((level.name(), member), since).any(is_current);
            let answers = |member| serves(Level::Lease, member) && serves(Level::Linearizable, member);
            let is_written = journal.acknowledged().is_some_and(|write| write.at > since);
            let (leader, _) = cluster.leader()?;
            (is_written && cluster.ids().into_iter().all(answers)).then_some(leader)
        })
        .await
    }

    /// Like [`Stage::settle`], but also makes `member` the leader.
    pub async fn settle_with_leader(self, member: NodeId) -> Result<(), Surprise> {
        for _ in 0..ATTEMPTS {
            let leader = self.settle().await?;
            if leader == member {
                return Ok(());
            }

            // The next attempt shows whether this has worked.
            let client = self.playground.cluster.client(leader);
            let _ = client.change_members(MemberChange::Lead(member), false, CallOptions::default()).await;
        }
        Err(Surprise(format!("Member {member} did not become the leader.")))
    }

    /// Returns a member in another region than the leader.
    pub fn far_from(self, leader: NodeId) -> NodeId {
        let mut members = self.playground.cluster.ids().into_iter();
        members.rfind(|member| region(*member) != region(leader)).unwrap_or(leader)
    }

    /// Waits for a read of `level` at `member` that began at `since` or later and is `wanted`.
    pub async fn read(
        self,
        level: Level,
        member: NodeId,
        since: Nanos,
        wanted: fn(&Read) -> bool,
    ) -> Result<Read, Surprise> {
        let what = format!("the expected `{}` read at member {member}", level.name());
        self.until(&what, |journal| find(journal, level, member, since, wanted)).await
    }

    /// Cuts off the leader, and waits until it gives a stale answer at `level`. `prepare` may add a fault first.
    /// It tries again if the leader has changed just before the cut, or the election was too slow.
    pub async fn cut_off_leader(
        self,
        level: Level,
        prepare: fn(NodeId) -> Option<Fault>,
    ) -> Result<Deposed, Surprise> {
        for _ in 0..ATTEMPTS {
            let member = self.settle().await?;
            let since = self.now();
            for fault in prepare(member).into_iter().chain([Fault::Isolate { member }]) {
                self.inject(fault).await?;
            }
            let stale =
                self.poll(ATTEMPT_TIME, |journal| find(journal, level, member, since, is_stale)).await;
            if let Some(stale_read) = stale {
                return Ok(Deposed { member, since, stale_read });
            }
            self.heal().await?;
        }
        Err(Surprise(format!(
            "The leader was cut off {ATTEMPTS} times, but no `{}` read was stale.",
            level.name()
        )))
    }

    /// Counts the answered reads of `level` at all members that began at `since` or later.
    pub fn tally(self, level: Level, since: Nanos) -> Tally {
        let journal = self.playground.journal.lock();
        let members = self.playground.cluster.ids().into_iter();
        let reads = members.flat_map(|member| journal.reads_in((level.name(), member), since));
        reads.filter(|read| read.operation.is_ok()).fold(
            Tally::default(),
            |Tally { answered, stale }, read| Tally {
                answered: answered + 1,
                stale: stale + u64::from(is_stale(read)),
            },
        )
    }
}

#[derive(Clone, Copy, Default)]
pub struct Tally {
    pub answered: u64,
    pub stale: u64,
}

impl Tally {
    pub fn fact(self, level: Level) -> Fact {
        let tone = if self.stale == 0 { Tone::Good } else { stale_tone(level) };
        Fact::new(code(level), format!("{} of {} stale", self.stale, self.answered), tone)
    }
}

fn find(
    journal: &Journal,
    level: Level,
    member: NodeId,
    since: Nanos,
    wanted: fn(&Read) -> bool,
) -> Option<Read> {
    journal.reads_in((level.name(), member), since).rfind(|read| wanted(read)).cloned()
}

pub fn is_stale(read: &Read) -> bool {
    read.missed.is_some()
}

pub fn is_current(read: &Read) -> bool {
    read.operation.is_ok() && !is_stale(read)
}

pub fn has_failed(read: &Read) -> bool {
    !read.operation.is_ok()
}

/// Describes the result of a read.
pub fn fact(read: &Read) -> Fact {
    let (level, value) =
        (read.operation.level.unwrap_or_default(), read.value().map_or("nothing", |value| value));
    let (result, tone) = match (&read.operation.outcome, read.staleness()) {
        (Outcome::Ok, None) => (format!("{value}, current"), Tone::Good),
        (Outcome::Ok, Some(staleness)) => {
            (format!("{value}, stale by {}", time(staleness)), stale_tone(level))
        }
        (Outcome::Fail(reason) | Outcome::Unknown(reason), _) => {
            return Fact { error: Some(reason.to_string()), ..Fact::new(code(level), "error", Tone::Failed) };
        }
    };
    Fact::new(code(level), result, tone)
}

fn stale_tone(level: Level) -> Tone {
    if matches!(level, Level::Linearizable | Level::Lease) { Tone::Wrong } else { Tone::Stale }
}

pub fn code(level: Level) -> String {
    format!("`{}`", level.name())
}

/// Formats a time with two or three digits.
pub fn time(time: Nanos) -> String {
    match time as f64 / 1e6 {
        ms if ms < 10.0 => format!("{ms:.1} ms"),
        ms if ms < 1000.0 => format!("{ms:.0} ms"),
        ms => format!("{:.1} s", ms / 1000.0),
    }
}
