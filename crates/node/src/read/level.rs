//! Proves the consistency level of a read: what each level waits for, and the evidence that it leaves.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_store::state::{Operation, View};
use quorate_telemetry::stages::Stage;
use quorate_types::{Consistency, Error, Evidence, Level, Mechanism, MemberRole, Route, Waited};
use tokio::time::{Instant, timeout, timeout_at};

use super::index::Proof;
use crate::{
    Inner,
    call::{Call, check_consistency},
};

impl Inner {
    /// Obtains the proof that this consistency level requires, and waits until this member has applied the
    /// entries that the level requires. Returns partial evidence, which [`Inner::evidence`] completes after
    /// the read.
    ///
    /// The futures for the less common levels are boxed, so that they do not inflate the future of
    /// every read.
    pub async fn prove_level(&self, consistency: Consistency, call: &Call) -> Result<Evidence, Error> {
        check_consistency(consistency)?;
        self.check_route(consistency.route)?;
        let level = consistency.level;
        let local_index = self.local_read_index(level);
        if local_index.is_none() && !matches!(level, Level::Eventual | Level::LeaderLocal) {
            self.check_is_fit_to_read(call)?;
        }
        let (level_served, mechanism, read_index) = match level {
            _ if local_index.is_some() => (Level::Lease, Mechanism::LeaderLease, local_index),
            Level::Linearizable => {
                let index = self.wait_for_read_index(Proof::Quorum, call).await?;
                (level, Mechanism::ReadIndex, Some(index))
            }
            Level::Log => {
                // The read must see everything before this marker.
                let marker = call.command(Operation::Marker);
                let index = Box::pin(self.propose(marker, call)).await?.log_index;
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
            Level::LeaderLocal | Level::Session { .. } | Level::Eventual => {
                if !self.is_recovered() {
                    Box::pin(self.await_recovery(call)).await?;
                }
                match level {
                    Level::LeaderLocal => self.check_is_leader()?,
                    Level::Session { min_revision } => {
                        self.applied.wait_for_revision(min_revision, call).await?;
                    }
                    _ => {}
                }
                (level, Mechanism::Local, None)
            }
        };
        let role = self.role();
        let waited = match level {
            // These levels never wait, and reading the clock would double their cost.
            Level::Eventual | Level::LeaderLocal => Waited::default(),
            _ if local_index.is_some() => Waited::default(),
            _ => self.catch_up(mechanism, read_index, call).await?,
        };
        Ok(Evidence {
            level_asked: level,
            level_served,
            mechanism,
            served_by: self.config.id,
            role,
            leader_id: None,
            read_index,
            staleness_bound: None,
            leader_contact_age: None,
            waited,
        })
    }

    /// Waits until the entry at `read_index` is applied, if there is one. Returns how long the call
    /// waited for the proof and for the entry.
    async fn catch_up(
        &self,
        mechanism: Mechanism,
        read_index: Option<u64>,
        call: &Call,
    ) -> Result<Waited, Error> {
        let proved = self.env.now();
        let mut waited = Waited { quorum: proved.since(call.began), ..Waited::default() };
        if mechanism == Mechanism::ReadIndex {
            self.stages.record(Stage::Round, waited.quorum);
        }
        if mechanism == Mechanism::LeaderLease {
            // No wait at all is the evidence of a read from the member's own lease.
            waited.quorum = waited.quorum.max(Duration::from_micros(1));
        }
        if let Some(index) = read_index {
            if !self.applied.has(index) {
                let applied = Box::pin(self.health.unless_stuck(self.applied.wait_for(index, call))).await;
                applied.ok_or_else(|| self.sick_error())??;
                waited.apply = self.env.now().since(proved);
            }
            self.stages.record(Stage::CatchUp, waited.apply);
        }
        Ok(waited)
    }

    /// Completes the evidence for an answer that was read at `view`. A read at an old revision
    /// claims no staleness bound.
    pub fn evidence(&self, proof: Evidence, view: &View, at_revision: bool, call: &Call) -> Evidence {
        self.record_read(&proof, call);
        let staleness_bound = match proof.read_index {
            _ if at_revision => None,
            Some(_) => Some(self.env.now().since(call.began)),
            None => self.staleness(view),
        };
        let (leader_id, leader_contact_age) = (self.leader_id(), self.leader_contact_age());
        Evidence { leader_id, staleness_bound, leader_contact_age, ..proof }
    }

    /// Proves that this member's state is at most `max_age` old. Refreshes the staleness bound
    /// first if it is too old.
    async fn prove_staleness(&self, max_age: Duration, call: &Call) -> Result<(), Error> {
        if self.staleness(&self.state.view()).is_some_and(|age| age <= max_age) {
            return Ok(());
        }
        let until = Instant::now() + self.config.staleness_interval.max(max_age).min(call.left());
        let refresh = async {
            let index = self.wait_for_read_index(Proof::Quorum, call).await?;
            self.applied.wait_for(index, call).await
        };
        // Ignore errors: the check below fails if the bound is still too old.
        let _ = timeout_at(until, refresh).await;
        match self.staleness(&self.state.view()) {
            Some(age) if age <= max_age => Ok(()),
            have => Err(Error::TooStale { have, want: max_age }),
        }
    }

    /// The maximum age of the state at `view`. `None` if it cannot be proved.
    pub fn staleness(&self, view: &View) -> Option<Duration> {
        self.read_index.staleness.staleness(self.env.now(), view.applied?.index)
    }

    fn check_route(&self, route: Route) -> Result<(), Error> {
        let role = self.role();
        let served = match route {
            Route::Any | Route::Nearest => true,
            Route::Leader => role == MemberRole::Leader,
            Route::Follower => role != MemberRole::Leader,
            Route::Member(id) => id == self.config.id,
        };
        if served {
            return Ok(());
        }
        Err(Error::WrongRoute {
            asked: route.to_string(),
            member: self.config.id,
            role: role.name().to_owned(),
            leader: self.leader_hint(),
        })
    }

    /// Rejects a local read unless this member [has recovered](Inner::is_recovered) in time.
    async fn await_recovery(&self, call: &Call) -> Result<(), Error> {
        self.require_first_catch_up(call).await?;
        match self.is_recovered() {
            true => Ok(()),
            false => Err(Error::NotReady("it is applying its log after a restart".to_owned())),
        }
    }
}

/// Obtains a new staleness bound at each interval, and with it a new lease if this member leads.
pub async fn renew_staleness_bound(node: Arc<Inner>) -> Infallible {
    loop {
        // After a failure, the old bound simply gets older.
        node.renew_by_quorum().await;
        let _ = timeout(node.config.staleness_interval, node.read_leases.renewal_wanted()).await;
    }
}
