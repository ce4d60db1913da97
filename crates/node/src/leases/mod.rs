//! Client leases. They are granted and revoked through the log. Only the leader tracks their
//! deadlines, so only the leader renews them.

mod clock_file;
mod expirer;
mod lone;
mod pace;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use quorate_raft::{
    members::Members,
    peer_clients::{LeaseTime, PeerClient},
    peers::Peers,
    space::DiskSpace,
    wire::LeaseRequest,
};
use quorate_store::state::{Need, StateReader};
use quorate_telemetry::debug;
use quorate_types::{Error, LeaseId, LogId, mutant::Mutant};
use tokio::time::sleep;

use self::clock_file::ClockFile;
use crate::{
    applied::ApplyProgress,
    base::Base,
    call::Call,
    deadlines::{Deadlines, PENDING_POLL},
    handles::Handles,
    leader::LeaderTracker,
    lifecycle::Tasks,
    read::Reads,
    write::Writes,
};

/// Renews and expires the leases of clients.
pub struct Leases {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    state: StateReader,
    members: Arc<Members>,
    applied: Arc<ApplyProgress>,
    peers: Arc<Peers>,
    space: Arc<DiskSpace>,
    deadlines: Arc<Deadlines>,
    renewal_pace: pace::Pace,
    /// Carries the lease clock from one run to the next. Only an embedded member without addresses has this file.
    clock_file: Option<ClockFile>,
    /// Whether the program has opened a client port, which it can do without any address in its settings.
    has_clients: AtomicBool,
}

impl Leases {
    /// Builds the part, and adds its tasks. `is_private` says whether the member was embedded without a peer address.
    pub fn new(
        handles: &Handles,
        leadership: &Arc<LeaderTracker>,
        reads: &Arc<Reads>,
        writes: &Arc<Writes>,
        is_private: bool,
        tasks: &mut Tasks,
    ) -> Arc<Leases> {
        let config = &handles.base.config;
        let clock_file =
            if is_private && config.listen_client.is_empty() && config.advertise_client.is_empty() {
                ClockFile::new(handles.identity.dir().join(clock_file::PATH))
            } else {
                None
            };

        let leases = Arc::new(Leases {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            reads: reads.clone(),
            writes: writes.clone(),
            state: handles.state.clone(),
            members: handles.members.clone(),
            applied: handles.applied.clone(),
            peers: handles.peers.clone(),
            space: handles.space.clone(),
            deadlines: handles.deadlines.clone(),
            renewal_pace: Default::default(),
            clock_file,
            has_clients: AtomicBool::new(false),
        });
        tasks.add("lease expiry", expirer::run(leases.clone(), handles.ticker()));
        tasks.add("lease clock", expirer::count_time(leases.clone(), handles.ticker()));
        leases
    }

    /// Asks the leader for a lease's remaining time, renewing the lease if requested.
    pub async fn lease_time(&self, request: LeaseRequest, call: &Call) -> Result<LeaseTime, Error> {
        let there = |leader, mut client: PeerClient| async move {
            debug!(request_id = %call.request_id, leader, ?request, "asking the leader about a lease");
            let asked = client.lease(request, &call.caller, &call.request_id);
            self.leadership
                .await_leader(leader, call.within("the leader's answer about the lease", asked))
                .await
        };

        self.leadership.call_leader(call, || self.lease_time_here(request, call), there).await
    }

    /// Handles a lease request on the leader. A quorum confirms leadership after the call begins, so any
    /// successor is elected after that point. Unless the log marks the lease as idle, the successor gives it
    /// its full TTL, and therefore cannot cut a renewal short.
    pub async fn lease_time_here(&self, request: LeaseRequest, call: &Call) -> Result<LeaseTime, Error> {
        let LeaseRequest { lease, renew } = request;
        let confirming = self.reads.join_next_batch(&call.request_id);
        let confirmed = call.within("a quorum to confirm the leader", confirming).await??;

        let remaining = if renew {
            self.renew_here(lease, confirmed, call).await?
        } else {
            self.remaining_here(lease, confirmed, call).await?
        };

        let index = self.state.view().applied.unwrap_or(confirmed).index;
        Ok(LeaseTime { read_index: LogId { index, ..confirmed }, remaining })
    }

    async fn remaining_here(&self, lease: LeaseId, confirmed: LogId, call: &Call) -> Result<Duration, Error> {
        self.applied.wait_for(confirmed.index, call).await?;
        self.state.check(&call.caller, Need::Identity)?;

        // Clients take a missing lease to mean that its keys are gone.
        call.within("the lease's keys to be deleted", self.writes.lease_ended(lease)).await?;
        self.deadlines.remaining(lease, confirmed.term, self.lease_now())
    }

    /// Renews a lease. It waits for entries to be applied only if they can change the answer.
    async fn renew_here(&self, lease: LeaseId, confirmed: LogId, call: &Call) -> Result<Duration, Error> {
        let now = self.lease_now();
        let renew = || {
            self.state.check(&call.caller, Need::RenewLease(lease))?;
            self.deadlines.renew(lease, confirmed.term, now)
        };
        let must_wait = self.deadlines.unapplied.affects(lease) || Mutant::RenewalAwaitsApply.is_on();

        // Even a renewal that must wait extends the deadline first, so that the wait cannot end the lease.
        let mut renewed = renew();
        if must_wait || renewed.is_err() {
            self.applied.wait_for(confirmed.index, call).await?;
            renewed = renew();
        }

        // A lease that is idle or being expired has no answer until the log has decided.
        loop {
            if let Some(ttl) = renewed? {
                return Ok(ttl);
            }
            call.within("the log to renew or expire the lease", sleep(PENDING_POLL)).await?;
            renewed = self.deadlines.renew(lease, confirmed.term, now);
        }
    }
}
