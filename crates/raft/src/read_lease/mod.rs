//! Read leases: the right of a member to answer `lease` reads from its own state, without a message and
//! without Raft's task (docs/adr/0027-local-reads.md).
//!
//! `held` is the lease that this member holds: the leader's own, or a grant that a follower has borrowed.
//! `grants` is the leader's side of borrowing, with the gate that makes commits wait for the borrowers.
//! `node/read/local` obtains and renews the leases.
//!
//! `tools/model` states the same rules for a model checker. The simulator replays each [`Event`] through it, so
//! change both together.

mod event;
mod grants;
mod held;

use std::{sync::OnceLock, time::Duration};

use parking_lot::{Mutex, RwLock};
use quorate_common::env::Env;
use quorate_config::Config;
use tokio::sync::Notify;

pub use self::{
    event::{Cause, Event, Observer},
    held::{Lease, LeaseOrigin},
};
use self::{grants::ReadGrants, held::HeldLease};

/// An index in the log of the leader of a term. The term is not that of the entry, which may be older.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub term: u64,
    pub index: u64,
}

/// The lease that a member holds, and the grants that it has made.
pub struct ReadLeases {
    /// Leases are measured on its clock, which keeps running while the machine is suspended.
    env: Env,
    clock_drift_max: f64,
    /// How long a borrower may take to catch up before it is refused.
    lag_max: Duration,
    held: RwLock<HeldLease>,
    /// Locked before `held`, if both are needed.
    grants: Mutex<ReadGrants>,
    /// Notified when a member acknowledges entries or gives up its grant.
    grants_changed: Notify,
    /// Notified when the leader's lease should be renewed ahead of its schedule.
    renewal: Notify,
    observer: OnceLock<Observer>,
}

impl ReadLeases {
    pub fn new(env: Env, config: &Config) -> ReadLeases {
        ReadLeases {
            env,
            clock_drift_max: config.clock_drift_max,
            lag_max: config.heartbeat,
            held: RwLock::default(),
            grants: Mutex::default(),
            grants_changed: Notify::new(),
            renewal: Notify::new(),
            observer: OnceLock::new(),
        }
    }
}
