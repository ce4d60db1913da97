//! The context of a call: its request id, deadline and origin.

use std::{future::Future, sync::Arc, time::Duration};

use futures::FutureExt;
use quorate_common::{
    end::End,
    env::{Env, Moment},
    pb::v1,
};
use quorate_config::Config;
use quorate_raft::types::Retained;
use quorate_store::state::{Caller, Command, Operation};
use quorate_types::{CallOptions, Consistency, Error, NodeId, mutant::Mutant};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

/// What a request costs of the 128 units that tokio gives a task between two yields. One unit suits an
/// operation on a channel, and even a local read does many times that work.
const BUDGET_UNITS: usize = 4;

/// Lets other tasks run if the calling task has made many requests without waiting.
///
/// The member shares its runtime with the embedding program. Local reads and refusals never wait, so a loop
/// of them would keep Raft from sending heartbeats.
///
/// A request pays here once, and its later waits are `unconstrained`. If one task runs hundreds of requests, newer ones can
/// use up its budget at every poll, and an older one would time out although its answer has arrived.
pub async fn cooperate() {
    for _ in 0..BUDGET_UNITS {
        consume_budget().await;
    }
}

/// Refuses a consistency that the gRPC API refuses, so that a program gets the same answer from a client.
pub fn check_consistency(consistency: Consistency) -> Result<(), Error> {
    Consistency::try_from(v1::Consistency::from(consistency)).map(drop)
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// The program that embeds the node, or the member itself.
    #[default]
    Program,
    /// The client on the connection with this number.
    Client(u64),
    /// Like `Client`, for a call that has arrived behind very many others on its connection.
    Burst(u64),
    /// The etcd client on the connection with this number. Its writes return only once this member has
    /// applied them: etcd clients expect to read their own writes from the same member.
    EtcdClient(u64),
    /// A client whose requests are forwarded by another member. `client` is 0 for that member's own requests.
    Peer { member: NodeId, client: u64 },
}

impl Origin {
    /// The number of the client's connection to this member, or 0 if there is none.
    pub fn client(self) -> u64 {
        if let Origin::Client(number) | Origin::Burst(number) | Origin::EtcdClient(number) = self {
            number
        } else {
            0
        }
    }
}

/// What a call puts up with when this member cannot serve it well. The handle through which it arrives decides that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patience {
    pub for_leader: LeaderWait,
    pub for_sickness: SickMember,
    /// Whether the call waits at an overloaded member, instead of being refused.
    pub queues: bool,
    /// Whether a read holds a permit while it waits for the leader. That bounds such waits, but in an outage it can leave no
    /// permit for the reads that need no leader.
    pub waits_with_permit: bool,
}

/// How long a call waits for a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderWait {
    /// The call fails after one attempt.
    None,
    /// A few elections from the start of the outage, so that a client soon asks another member.
    FromOutage,
    /// A few elections from the start of the call.
    FromCall,
}

/// Whether a sick follower serves a read that has to wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SickMember {
    Refuses,
    ServesUnlessStuck,
    Serves,
}

impl Patience {
    /// For the member's own calls, and for probes. They have no other member to ask.
    pub const OWN: Patience = Patience {
        for_leader: LeaderWait::FromCall,
        for_sickness: SickMember::Serves,
        queues: false,
        waits_with_permit: true,
    };

    /// etcd's clients do not repeat a refused call. Other gRPC clients expect the rest of a burst to wait, as it does
    /// behind HTTP/2's limit on calls.
    pub fn of(origin: Origin) -> Patience {
        let (for_leader, for_sickness, queues) = match origin {
            Origin::Program => return Patience::OWN,
            Origin::Client(_) => (LeaderWait::FromOutage, SickMember::Refuses, false),
            Origin::Burst(_) => (LeaderWait::FromOutage, SickMember::Refuses, true),
            Origin::EtcdClient(_) => (LeaderWait::FromCall, SickMember::Refuses, true),
            Origin::Peer { .. } => (LeaderWait::FromCall, SickMember::ServesUnlessStuck, false),
        };
        Patience { for_leader, for_sickness, queues, ..Patience::OWN }
    }

    /// Returns the patience for a call that must stay at this member.
    pub fn without_failover(self) -> Patience {
        Patience { for_sickness: self.for_sickness.max(SickMember::ServesUnlessStuck), ..self }
    }
}

#[derive(Clone)]
pub struct Call {
    /// Identifies the call in the logs of every member that handles it.
    pub request_id: String,
    pub began: Moment,
    pub deadline: Instant,
    pub origin: Origin,
    pub caller: Caller,
    pub patience: Patience,
    /// How long the call waits at an overloaded member. Without this, it is refused at once. It is later than
    /// `deadline` if a client has set no timeout.
    pub queues_until: Option<Instant>,
    /// The write permit. Raft holds it until the write is done, even if the caller stops waiting.
    pub permit: Option<Retained>,
    /// Ends the call's waits when its member ends. The member's own tasks have none, because they are cancelled.
    pub end: Option<Arc<End>>,
}

impl Call {
    pub fn begin(
        options: CallOptions,
        origin: Origin,
        patience: Patience,
        config: &Config,
        env: &Env,
    ) -> Call {
        let timeout = options.timeout.unwrap_or(config.default_timeout).min(config.timeout_max);

        // A client without a timeout has chosen to wait. For the embedding program, the default is its timeout.
        let is_program = origin == Origin::Program && !Mutant::LateEmbeddedWrite.is_on();
        let queue_time_max =
            if is_program || options.timeout.is_some() { timeout } else { config.timeout_max };

        let now = Instant::now();
        Call {
            request_id: options.request_id.unwrap_or_else(|| env.request_id()),
            began: env.now(),
            deadline: now + timeout,
            origin,
            caller: Caller::Trusted,
            patience,
            queues_until: patience.queues.then(|| now + queue_time_max),
            permit: None,
            end: None,
        }
    }

    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the options for a step that belongs to this call, and gets its remaining time.
    pub fn step_options(&self) -> CallOptions {
        CallOptions {
            timeout: Some(self.left()),
            request_id: Some(self.request_id.clone()),
            ..CallOptions::default()
        }
    }

    /// Gives a call its `timeout` again after it has queued, but not beyond `queues_until`.
    pub fn restart_timeout(&mut self, timeout: Duration) {
        if let Some(until) = self.queues_until {
            self.deadline = until.min(Instant::now() + timeout);
        }
    }

    /// Fails if the deadline has passed. Call this before expensive work whose result would be discarded.
    ///
    /// # Errors
    /// `Deadline`, which says that nothing was written.
    pub fn check_time(&self, what: &str) -> Result<(), Error> {
        if self.left().is_zero() { Err(Error::deadline(what)) } else { Ok(()) }
    }

    /// Creates an internal command, which is trusted and has no session and no guards.
    pub fn command(&self, op: Operation) -> Command {
        Command { request_id: self.request_id.clone(), ..op.into() }
    }

    /// Awaits `future` until the deadline. Use it before anything is proposed: the error says that
    /// nothing was written.
    pub fn within<T>(
        &self,
        what: &str,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.limited(what, future, false)
    }

    /// Awaits the outcome of a proposal until the deadline. The error says that the outcome is
    /// unknown.
    pub fn outcome<T>(
        &self,
        what: &str,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.limited(what, future, true)
    }

    /// Awaits `future` until the deadline. This is not an `async fn`, which would store `future` twice and
    /// double the size of every request's future.
    fn limited<T>(
        &self,
        what: &str,
        future: impl Future<Output = T>,
        maybe_committed: bool,
    ) -> impl Future<Output = Result<T, Error>> {
        self.until(self.deadline, future).map(move |waited| match waited {
            Ok(Some(output)) => Ok(output),
            Ok(None) => Err(Error::Deadline { waiting_for: what.to_owned(), maybe_committed }),
            Err(cause) if maybe_committed => Err(Error::UnknownOutcome(cause.to_string())),
            Err(cause) => Err(cause),
        })
    }

    /// Awaits `future`, or returns `None` at `time`. The wait does not outlast the member.
    ///
    /// # Errors
    /// The cause of the member's [`End`].
    pub fn until<T>(
        &self,
        time: Instant,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<Option<T>, Error>> {
        let waiting = timeout_at(time, future).map(Result::ok);
        match &self.end {
            Some(end) => end.unless_reached(waiting).left_future(),
            None => waiting.map(Ok).right_future(),
        }
    }

    /// Pauses before another attempt.
    ///
    /// # Errors
    /// The cause of the member's [`End`]. A member that shuts down does not wait for a call that starts over.
    pub async fn pause(&self, pause: impl Future<Output = ()>) -> Result<(), Error> {
        self.until(self.deadline, pause).await?;
        self.end.as_ref().map_or(Ok(()), |end| end.check())
    }
}
