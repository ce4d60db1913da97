//! The `wipe` drill: a member loses its disk, is restarted with its usual command, and is then replaced.

use std::time::Duration;

use quorate_client::{Client, api::KvApi};
use quorate_types::{ClusterId, Error, KeyRange, Level, MemberChange, NodeId, Range};
use rand::{RngExt, rngs::SmallRng};
use tokio::time::{Instant, sleep};

use super::{FaultInjector, Injected, Nemesis};
use crate::torture::{
    TortureError,
    cluster::{Admission, REPLACEABLE},
    monitor::Monitor,
    workload::options,
};

/// The longest time between the loss of the disk and the restart, in milliseconds.
const DOWN_MAX_MS: u64 = 1500;

/// How long the wiped member may take to exit.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the cluster may take to replace the member.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl FaultInjector {
    /// Wipes the founder's disk, or that of its latest replacement. It is a violation if the member then
    /// answers for another cluster, or keeps running.
    pub(super) async fn wipe(&self, rng: &mut SmallRng) -> Result<Injected, TortureError> {
        let monitor = self.cluster.lock().await.monitor().clone();
        let id = monitor.member_at(REPLACEABLE);
        let listed = monitor.client().members(options()).await?;
        let is_voter = listed.members.iter().any(|member| member.id == id && member.voter);
        let cluster_id = listed.header.map_or(0, |header| header.cluster_id);
        self.cluster.lock().await.check_replaceable()?;

        // The member is expected to exit, which must not be reported as a crash.
        self.affected.lock().disabled.insert(REPLACEABLE, Nemesis::Corrupt);
        self.cluster.lock().await.wipe(REPLACEABLE)?;
        sleep(Duration::from_millis(rng.random_range(0..DOWN_MAX_MS))).await;

        self.cluster.lock().await.launch(REPLACEABLE)?;
        if let Err(what) = self.expect_refusal(&monitor, cluster_id).await? {
            self.recorder
                .violation(format!("member {id} lost its disk, and {what}: see node-{REPLACEABLE}/log"));
        }

        // The replacement needs an empty directory, and the refused start may have left files.
        self.cluster.lock().await.wipe(REPLACEABLE)?;
        self.release(Nemesis::Corrupt, &[REPLACEABLE]);

        let successor = self.replace(&monitor, id, is_voter).await?;
        self.affected.lock().successor = Some(successor);
        let what = format!("member {id}'s disk is wiped, and member {successor} replaces it");
        Ok(Injected::new(what, &[REPLACEABLE], true))
    }

    /// Reads from the wiped member until it exits. The inner error says what the member did instead.
    async fn expect_refusal(
        &self,
        monitor: &Monitor,
        cluster_id: ClusterId,
    ) -> Result<Result<(), String>, TortureError> {
        let deadline = Instant::now() + REFUSAL_TIMEOUT;
        while self.cluster.lock().await.is_alive(REPLACEABLE) {
            // A new client is needed each time, because one that knows the cluster would reject another one's answer.
            let answering = answering_cluster(&monitor.new_client_of(REPLACEABLE)?).await;
            if let Some(other) = answering.filter(|answering| *answering != cluster_id) {
                return Ok(Err(format!("served a second cluster, {other}")));
            }

            if Instant::now() >= deadline {
                return Ok(Err(format!("was still running after {REFUSAL_TIMEOUT:?}")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(Ok(()))
    }

    /// Starts a new member at the addresses of member `id`, as docs/runbook.md describes. Returns its id once
    /// the old member has left the cluster.
    async fn replace(&self, monitor: &Monitor, id: NodeId, is_voter: bool) -> Result<NodeId, TortureError> {
        let deadline = Instant::now() + REPLACEMENT_TIMEOUT;
        let late = |why: &str| TortureError::NotReady {
            id: REPLACEABLE,
            within: REPLACEMENT_TIMEOUT,
            why: why.to_owned(),
        };

        // Only a voter can be replaced in one step. A read replica is removed, and a new one joins.
        while !is_voter && !remove(monitor.client(), id).await {
            pause_before(deadline).await.ok_or_else(|| late("the read replica cannot be removed"))?;
        }

        let admission = if is_voter { Admission::Replacement(id) } else { Admission::Replica };
        self.cluster.lock().await.launch_replacement(admission)?;

        loop {
            if let Some(successor) = successor_of(monitor, id).await {
                monitor.record_replacement(REPLACEABLE, successor);
                return Ok(successor);
            }
            pause_before(deadline).await.ok_or_else(|| late("it has not replaced the wiped member"))?;
        }
    }
}

/// Returns the cluster that answers a local read, if any does.
async fn answering_cluster(client: &Client) -> Option<ClusterId> {
    let read = client.range_with(Range::new(KeyRange::key("wiped")), Level::Eventual.into(), options());
    Some(read.await.ok()?.header.cluster_id)
}

/// Tries to remove a member. Returns whether it is gone.
async fn remove(client: &Client, id: NodeId) -> bool {
    let removed = client.change_members(MemberChange::Remove(id), false, options()).await;
    matches!(removed, Ok(_) | Err(Error::MemberNotFound(_)))
}

/// Returns the id of the new member if it is ready, and member `old` has left the cluster.
async fn successor_of(monitor: &Monitor, old: NodeId) -> Option<NodeId> {
    let status = monitor.status(REPLACEABLE).await.ok().filter(|status| status.ready)?;
    let listed = monitor.client().members(options()).await.ok()?.members;
    listed.iter().all(|member| member.id != old).then_some(status.id)
}

/// Pauses between two attempts. Returns `None` if the deadline has passed.
async fn pause_before(deadline: Instant) -> Option<()> {
    sleep(5 * POLL_INTERVAL).await;
    (Instant::now() < deadline).then_some(())
}
