//! Decides whether a wait for a lock continues. Nothing here reads a clock or sends a request.

use quorate_types::{Alarm, Error, ErrorClass, Limit, phrases::THE_LOCK};

/// Determines the errors after which a wait for a lock tries again. An outage that begins while the caller is queued
/// never ends the wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// Whether to keep trying if the cluster is down from the start. A wait with a time limit always does.
    pub waits_for_cluster: bool,
    /// Whether to keep trying if the disk or the index is full from the start. Needs `queues_again`.
    pub waits_for_space: bool,
    /// Whether to start over with a new lease after any error that can heal, such as the loss of the old lease.
    pub queues_again: bool,
}

impl Policy {
    /// The policy of a candidate that stays in an election.
    pub const CAMPAIGN: Policy =
        Policy { waits_for_cluster: true, waits_for_space: true, queues_again: true };
}

/// Why a lock was not acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Miss {
    /// Other clients were ahead when the time was up, and the cluster still responded.
    Busy,
    /// The time was up, and the cluster did not say whether the lock is free.
    Unanswered,
    /// The time was up while this error kept the caller out of the queue.
    KeptOut(Error),
    /// The caller stopped the wait.
    Stopped {
        /// Whether the write that joins the queue had an unknown outcome.
        maybe_committed: bool,
    },
    /// The wait failed with an error that the policy does not retry.
    Failed(Error),
}

impl From<Miss> for Error {
    fn from(miss: Miss) -> Error {
        match miss {
            Miss::Busy | Miss::Unanswered => Error::deadline(THE_LOCK),
            Miss::Stopped { maybe_committed } => {
                Error::Deadline { waiting_for: THE_LOCK.into(), maybe_committed }
            }
            Miss::KeptOut(error) | Miss::Failed(error) => error,
        }
    }
}

/// What ends a wait from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    TimeUp,
    Stopped,
}

/// Something that happens during a wait.
pub(crate) enum Event {
    /// The caller has read the queue, and other clients are ahead.
    Queued,
    Failed(Error),
    /// The cluster has confirmed that the lease of the attempt is gone, and its entry with it.
    Left,
    /// The pause after a failed attempt is over.
    Paused,
    Ended(End),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Join the queue with a new lease, and wait there.
    Join,
    /// Back off after this error.
    Pause(Error),
    GiveUp(Miss),
}

/// What is known about a wait.
#[derive(Default)]
pub(crate) struct Record {
    policy: Policy,
    fails_over: bool,
    /// Whether any attempt has been queued.
    was_queued: bool,
    /// The latest attempt.
    attempt: Attempt,
    end: Option<End>,
}

#[derive(Default)]
struct Attempt {
    is_queued: bool,
    has_left: bool,
    error: Option<Error>,
}

impl Record {
    pub fn new(policy: Policy, fails_over: bool) -> Record {
        Record { policy, fails_over, ..Record::default() }
    }

    pub fn note(&mut self, event: Event) {
        match event {
            Event::Queued => {
                self.was_queued = true;
                self.attempt.is_queued = true;
            }
            Event::Failed(error) => self.attempt.error = Some(error),
            Event::Left => self.attempt.has_left = true,
            Event::Paused => self.attempt = Attempt::default(),
            Event::Ended(end) => self.end = Some(end),
        }
    }

    pub fn next_step(&self) -> Step {
        let Attempt { is_queued, has_left, error } = &self.attempt;

        // A caller that has stopped the wait is told so, whatever has failed meanwhile.
        if self.end == Some(End::Stopped) {
            let maybe_committed = error.as_ref().is_some_and(Error::maybe_committed);
            return Step::GiveUp(Miss::Stopped { maybe_committed });
        }

        let is_time_up = self.end == Some(End::TimeUp);
        match error.clone() {
            Some(error) if !self.outlasts(&error) => Step::GiveUp(Miss::Failed(error)),
            Some(error) if is_time_up => Step::GiveUp(Miss::KeptOut(error)),
            Some(error) => Step::Pause(error),
            None if !is_time_up => Step::Join,
            // A waiter receives no events during an outage, just as when the holder keeps the lock. The lock counts
            // as busy only if the cluster has shown that it is up, by confirming the revocation of the lease.
            None if *is_queued && *has_left => Step::GiveUp(Miss::Busy),
            None => Step::GiveUp(Miss::Unanswered),
        }
    }

    /// Whether the policy tries again after `error`.
    fn outlasts(&self, error: &Error) -> bool {
        let Policy { waits_for_cluster, waits_for_space, queues_again } = self.policy;
        if queues_again {
            let waits = waits_for_cluster || self.was_queued || (waits_for_space && is_store_full(error));
            waits && error.can_heal(self.fails_over)
        } else {
            waits_for_cluster && !self.was_queued && error.is_outage(self.fails_over)
        }
    }
}

fn is_store_full(error: &Error) -> bool {
    matches!(error, Error::NoSpace { .. } | Error::Alarm(Alarm::NoSpace))
        || error.limit().is_some_and(Limit::is_on_stored_data)
}
