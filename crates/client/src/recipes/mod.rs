//! Locks, elections, leases and registrations, for a client and an embedded node. Begin with
//! [`lock`](crate::Client::lock), [`elect`](crate::Client::elect), [`lease`](crate::Client::lease) or
//! [`register`](crate::Client::register).

// From the bottom up:
//
// - `options`: what a caller chooses. `loss`: why a lock has ended. `backoff`: retries while the cluster is unavailable.
//   `leaving`: how long a caller that gives up still waits.
// - `queue`: the order of holders and waiters, and the rules that decide who holds a lock.
// - `own_key`: how every holder learns that its key is gone. `detached`: how an overwritten key is removed.
// - `entry`: how a call joins the queue and leaves it. `queue_watcher`: how it waits there. `waiter` combines the two.
// - `lock` and `election`: the operations on that queue, for callers that manage their own leases.
// - `keeper`: leases that are kept alive in the background, with `kept_lease` as their public type.
// - `registration`: a key that exists while its process runs.
// - `holding`: a lock that is held under a lease of its own, with `guard` as its public type. `tenure`: a view of it for
//   the holder's work.
// - `acquire`: the wait for such a lock. `candidate`: the loop that stays in an election.
// - `methods`: the trait `Recipes`.
// - `once`: a job that runs once per period.
//
// Locks use only the store's keys, leases and guards, so any client can implement them. Safety rests on the
// guards, which the store checks, and never on another machine's clock.
//
// An operation that can fail before its first request begins with `consume_budget`, so that a loop of such
// failures still yields to the tasks of an embedded member.

#[doc(hidden)]
pub mod acquire;
pub(crate) mod backoff;
pub(crate) mod candidate;
mod detached;
pub mod election;
mod entry;
mod guard;
mod holding;
mod keeper;
mod kept_lease;
mod leaving;
pub mod lock;
mod loss;
mod methods;
pub mod once;
mod options;
mod own_key;
mod queue;
#[doc(hidden)]
pub mod queue_watcher;
mod registration;
mod tenure;
#[cfg(test)]
mod tests;
mod waiter;

pub use self::guard::{Leadership, LockGuard};
pub use self::kept_lease::KeptLease;
pub use self::loss::Loss;
pub use self::methods::Recipes;
pub use self::options::LockOptions;
pub use self::registration::Registration;
pub use self::tenure::Tenure;
#[doc(hidden)]
pub use self::{candidate::lock_through_outages, leaving::leave};
