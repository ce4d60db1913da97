//! Proves the consistency level of a read: what each level waits for, and the evidence that it leaves.

use std::mem::discriminant;
use std::time::Duration;

use quorate_store::state::{Caller, Need};
use quorate_store::state::{Operation, View};
use quorate_telemetry::stages::Stage;
use quorate_types::{Consistency, Error, Evidence, Level, Mechanism, MemberRole, Route, Waited};
use tokio::time::Instant;

use super::index::Proof;
use crate::call::{Call, check_consistency};
use crate::read::Reads;

impl Reads {
    /// Obtains the proof that this consistency level requires, and waits until this member has applied the
    /// entries that the level requires. Returns partial evidence, which [`Reads::evidence`] completes after
    /// the read.
    ///
    /// The futures for the less common levels are boxed, so that they do not inflate the future of
    /// every read.
    pub async fn prove_level(&self, consistency: Consistency, call: &Call) -> Result<Evidence, Error> {
        check_consistency(consistency)?;
        self.check_route(consistency.route)?;
        let level = consistency.level;

        // A read under this member's own lease has nothing to wait for: its read index is applied already.
        if let Some(index) = self.local_read_index(level) {
            return Ok(self.partial_evidence(level, Level::Lease, Mechanism::LeaderLease, Some(index)));
        }

        // A follower whose disk or CPU is too slow refuses the levels that would wait for it, so that the client moves on.
        let needs_proof = !matches!(level, Level::Eventual | Level::LeaderLocal);
        if needs_proof {
            self.leadership.check_is_fit_to_read(call)?;
        }

        let (level_served, mechanism, read_index) = match level {
            Level::Linearizable => {
                let index = self.wait_for_read_index(Proof::Quorum, call).await?;
                (level, Mechanism::ReadIndex, Some(index))
            }
            Level::Log => {
                // The read must see everything before this marker.
                let marker = call.command(Operation::Marker);
                let index =
                    Box::pin(self.writes.propose(marker, call)).await.map_err(as_failed_read)?.log_index;
                (level, Mechanism::LogEntry, Some(index))
            }
            Level::Lease | Level::LeaseOrIndex => {
                match Box::pin(self.wait_for_read_index(Proof::Lease, call)).await {
                    Err(Error::LeaseExpired) if level == Level::LeaseOrIndex => {
                        let index = self.wait_for_read_index(Proof::Quorum, call).await?;
                        (Level::Linearizable, Mechanism::ReadIndex, Some(index))
                    }
                    index => (Level::Lease, Mechanism::LeaderLease, Some(index?)),
                }
            }
            Level::Bounded { max_age } => {
                Box::pin(self.prove_staleness(max_age, call)).await?;
                (level, Mechanism::StalenessBound, None)
            }
            Level::Session { min_revision } => {
                // The caller says what it has seen, so it does not matter what this member served before a restart.
                self.check_has_caught_up()?;
                self.applied.wait_for_revision(min_revision, call).await?;
                (level, Mechanism::Local, None)
            }
            Level::LeaderLocal | Level::Eventual => {
                self.check_is_recovered()?;
                if level == Level::LeaderLocal {
                    self.leadership.check_is_leader()?;
                }
                (level, Mechanism::Local, None)
            }
        };
        let mut evidence = self.partial_evidence(level, level_served, mechanism, read_index);

        // The levels without a proof have nothing to catch up with, and reading the clock would double their cost.
        if needs_proof {
            evidence.waited = self.catch_up(mechanism, read_index, call).await?;
        }
        Ok(evidence)
    }

    /// Returns the evidence of a proof, without the waits and without what is known only after the read.
    fn partial_evidence(
        &self,
        level_asked: Level,
        level_served: Level,
        mechanism: Mechanism,
        read_index: Option<u64>,
    ) -> Evidence {
        Evidence {
            level_asked,
            level_served,
            mechanism,
            served_by: self.base.config.id,
            role: self.leadership.role(),
            leader_id: None,
            read_index,
            staleness_bound: None,
            leader_contact_age: None,
            waited: Waited::default(),
        }
    }

    /// Waits until the entry at `read_index` is applied, if there is one. Returns how long the call
    /// waited for the proof and for the entry.
    async fn catch_up(
        &self,
        mechanism: Mechanism,
        read_index: Option<u64>,
        call: &Call,
    ) -> Result<Waited, Error> {
        let proved = self.base.env.now();
        let mut waited = Waited { quorum: proved.since(call.began), ..Waited::default() };
        if mechanism == Mechanism::ReadIndex {
            self.base.stages.record(Stage::Round, waited.quorum);
        }
        if mechanism == Mechanism::LeaderLease {
            // In the evidence, a wait of zero means that the member's own read lease served the read. This read had
            // to obtain a read index, which a coarse or simulated clock may not show (ADR 0030).
            waited.quorum = waited.quorum.max(Duration::from_micros(1));
        }

        if let Some(index) = read_index {
            if !self.applied.has(index) {
                let applied = Box::pin(self.health.unless_stuck(self.applied.wait_for(index, call))).await;
                applied.ok_or_else(|| self.leadership.sick_error())??;
                waited.apply = self.base.env.now().since(proved);
            }
            self.base.stages.record(Stage::CatchUp, waited.apply);
        }
        Ok(waited)
    }

    /// Completes the evidence for an answer that was read at `view`. A read at an old revision
    /// claims no staleness bound.
    pub fn evidence(&self, proof: Evidence, view: &View, at_revision: bool, call: &Call) -> Evidence {
        self.record_read(&proof, call);

        let staleness_bound = if at_revision {
            None
        } else if proof.read_index.is_some() {
            Some(self.base.env.now().since(call.began))
        } else {
            self.staleness(view)
        };

        let leader_id = self.leadership.leader_id();
        let leader_contact_age = self.leadership.leader_contact_age();
        Evidence { leader_id, staleness_bound, leader_contact_age, ..proof }
    }

    /// Proves that this member's state is at most `max_age` old. Refreshes the staleness bound
    /// first if it is too old.
    async fn prove_staleness(&self, max_age: Duration, call: &Call) -> Result<(), Error> {
        if self.staleness(&self.state.view()).is_some_and(|age| age <= max_age) {
            return Ok(());
        }

        let until = Instant::now() + self.base.config.staleness_interval.max(max_age).min(call.left());
        let refresh = async {
            let index = self.wait_for_read_index(Proof::Quorum, call).await?;
            self.applied.wait_for(index, call).await
        };
        // Ignore errors: the check below fails if the bound is still too old.
        call.until(until, refresh).await?;

        match self.staleness(&self.state.view()) {
            Some(age) if age <= max_age => Ok(()),
            have => Err(Error::TooStale { have, want: max_age }),
        }
    }

    /// The maximum age of the state at `view`. `None` if it cannot be proved.
    pub fn staleness(&self, view: &View) -> Option<Duration> {
        self.read_index.staleness.staleness(self.base.env.now(), view.applied?.index)
    }

    fn check_route(&self, route: Route) -> Result<(), Error> {
        let role = self.leadership.role();
        let served = match route {
            Route::Any | Route::Nearest => true,
            Route::Leader => role == MemberRole::Leader,
            Route::Follower => role != MemberRole::Leader,
            Route::Member(id) => id == self.base.config.id,
        };
        if served {
            return Ok(());
        }

        Err(Error::WrongRoute {
            asked: route.to_string(),
            member: self.base.config.id,
            role: role.name().to_owned(),
            leader: self.leadership.leader_hint(),
        })
    }

    /// Waits until this member has applied everything that was committed when the call began.
    pub async fn catch_up_with_leader(&self, call: &Call) -> Result<(), Error> {
        let mut call = call.clone();
        let _permit = self.admission.read_or_queue(&mut call).await?;
        self.prove_level(Level::Linearizable.into(), &call).await.map(drop)
    }

    /// Checks on the leader that a call comes from root. The member that has forwarded it may be so far behind
    /// that it knows of no users, and so may a leader that was just elected.
    pub async fn require_root(&self, call: &Call) -> Result<(), Error> {
        if call.caller != Caller::Trusted && !self.leadership.has_applied_earlier_terms() {
            self.catch_up_with_leader(call).await?;
        }
        Ok(self.state.check(&call.caller, Need::Root)?)
    }

    /// Records a read that is about to be answered.
    pub fn record_read(&self, proof: &Evidence, call: &Call) {
        let took = self.base.env.now().since(call.began);
        let is_asked = |level: &Level| discriminant(level) == discriminant(&proof.level_asked);
        if let Some(level) = Level::ALL.iter().position(is_asked) {
            self.base.measures.reads[level].record_time(took);
        }

        let mut span = self.base.tracer.child("read");
        span.backdate(took);
        span.set("quorate.level", proof.level_asked.name());
        span.set("quorate.waited_quorum_us", proof.waited.quorum.as_micros() as u64);
        span.set("quorate.waited_apply_us", proof.waited.apply.as_micros() as u64);
    }
}

/// Converts the error of a `log` read's marker. The marker changes nothing, so it does not matter whether it was committed.
fn as_failed_read(error: Error) -> Error {
    match error {
        Error::Deadline { .. } => Error::deadline("the read's marker to be committed"),
        Error::UnknownOutcome(_) => Error::NoLeader,
        error => error,
    }
}
