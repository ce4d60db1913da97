//! Everything that exists for a program that embeds the member. Such a program has no other member to ask, so this module
//! does for it what a client library does for a client. The member below it makes one attempt at each call.
//!
//! | the program needs | module |
//! |---|---|
//! | calls that wait through a start or an outage | `retry`, whose one loop serves all requests, and `leader_probe` |
//! | writes that are applied once | `session` |
//! | gets that cost no task | `get` |
//! | a fair share of a contended key | `contention` |
//! | the calls of every store, and those for members | `backend` and `members` |

mod backend;
pub(crate) mod contention;
mod get;
mod leader_probe;
mod members;
mod retry;
mod session;

use std::sync::Arc;

use futures::FutureExt;
use quorate_client::{
    backend::{Abandoned, Holders, Reply, Turns},
    session::Sessions,
    uploads::Uploads,
};
use quorate_common::task::in_task;
use quorate_types::{Error, Level};

use self::{contention::Contention, leader_probe::LeaderProbe};
use crate::{
    Node,
    call::{LeaderWait, Patience},
    handles::Handles,
    leader::LeaderTracker,
    lifecycle::Tasks,
    read::Reads,
};

/// The member, as its embedding program calls it. Cheap to clone.
#[derive(Clone)]
pub struct Embedded {
    node: Node,
}

/// What all handles of the program share.
pub(crate) struct ProgramState {
    pub holders: Arc<Holders>,
    sessions: Sessions,
    uploads: Uploads,
    update_turns: Turns,
    abandoned: Abandoned,
    contention: Arc<Contention>,
    leader_probe: Arc<LeaderProbe>,
}

impl ProgramState {
    /// Builds the state, and adds its task.
    pub fn new(
        handles: &Handles,
        holders: Arc<Holders>,
        leadership: &Arc<LeaderTracker>,
        reads: &Arc<Reads>,
        tasks: &mut Tasks,
    ) -> ProgramState {
        let leader_probe = Arc::new(LeaderProbe::default());
        let search = leader_probe.clone().look_for_leader(
            leadership.clone(),
            reads.clone(),
            handles.base.config.heartbeat,
        );
        tasks.add("search for a leader", search);

        ProgramState {
            holders,
            sessions: Sessions::default(),
            uploads: Uploads::default(),
            update_turns: Turns::default(),
            abandoned: Abandoned::default(),
            contention: handles.contention.clone(),
            leader_probe,
        }
    }
}

/// The program's calls wait at an overloaded member, until their timeout.
const PATIENCE: Patience = Patience { queues: true, ..Patience::OWN };

/// A read holds no permit that a weaker read might need in an outage, and leaves the wait for a leader to `retry`. Only a
/// bounded read waits by itself, because it gives up after its own `max_age`.
fn read_patience(level: Level) -> Patience {
    let for_leader =
        if matches!(level, Level::Bounded { .. }) { LeaderWait::FromCall } else { LeaderWait::None };
    Patience { for_leader, waits_with_permit: false, ..PATIENCE }
}

impl Embedded {
    pub fn new(node: Node) -> Embedded {
        Embedded { node: Node { patience: PATIENCE, ..node } }
    }

    fn state(&self) -> &ProgramState {
        &self.node.inner.program
    }

    fn reader(&self, level: Level) -> Embedded {
        Embedded { node: Node { patience: read_patience(level), ..self.node.clone() } }
    }

    /// Runs a call in a task, so that it goes on while the program does not poll it. If the member ends meanwhile, the error
    /// says why.
    fn in_task<T: Send + 'static, F>(&self, call: impl FnOnce(Embedded) -> F) -> Reply<'static, T>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let end = self.node.inner.base.lifecycle.end().clone();
        in_task(Box::pin(call(self.clone()).map(move |answer| answer.map_err(|error| end.explain(error)))))
    }
}
