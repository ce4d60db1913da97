//! The leader's side of local reads: grants, the gate, and recalls.
//!
//! A *grant* is a read lease that the leader lends to a follower. With it, the leader promises to commit nothing that
//! this follower has not acknowledged. The *gate* enforces the promise: it hides each acknowledgement from Raft until
//! every follower with a grant has the same entries, or its grant has ended. Delaying acknowledgements is enough,
//! because Raft cannot commit without one from another member.

use std::{collections::BTreeMap, future::pending};

use futures::future::join_all;
use quorate_common::env::{Moment, to_machine_time};
use quorate_telemetry::warn;
use quorate_types::{NodeId, mutant::Mutant};
use tokio::time::timeout;

use super::{Cause, Event, Lease, Position, ReadLeases};
use crate::peer_clients::PeerClients;

/// What this member knows about the others. It outlives the term: a leader that is elected again is still bound
/// by its earlier grants.
#[derive(Default)]
pub(super) struct ReadGrants {
    /// Bounded by the members to which this one has sent entries.
    followers: BTreeMap<NodeId, Follower>,
    /// The highest position that the gate has let through. Nothing beyond it is committed.
    passed: Position,
    /// How many grants the gate has had to outwait.
    stalls: u64,
}

#[derive(Default)]
struct Follower {
    received: Position,
    grant: Option<ReadGrant>,
    /// The last grant that was counted as a stall.
    outwaited: Option<ReadGrant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ReadGrant {
    ends: Moment,
    /// Distinguishes a grant from its renewals, so that the answer to a recall does not end a grant that was renewed
    /// after the recall was sent.
    renewals: u64,
}

impl ReadGrants {
    /// When the last of the grants of these followers ends. `None` if all have ended by `now`.
    fn last_end(&self, now: Moment, counts: impl Fn(&Follower) -> bool) -> Option<Moment> {
        let grants = self.followers.values().filter(|follower| counts(follower)).filter_map(|f| f.grant);
        grants.map(|grant| grant.ends).max().filter(|ends| now < *ends)
    }

    /// The highest position that any member has acknowledged.
    fn highest_received(&self) -> Position {
        self.followers.values().map(|follower| follower.received).max().unwrap_or_default()
    }

    /// Counts and logs each follower that has delayed a commit: it never acknowledged `position`, so the leader had to
    /// wait from `began` until its read lease expired.
    fn record_stalls(&mut self, position: Position, began: Moment) {
        for (member, follower) in self.followers.iter_mut().filter(|(_, f)| f.received < position) {
            let has_delayed = follower.grant.is_some_and(|grant| began < grant.ends);
            let is_counted = follower.outwaited == follower.grant;
            if has_delayed && !is_counted {
                follower.outwaited = follower.grant;
                self.stalls += 1;
                warn!(member, "writes have waited until the read lease of a silent member ended");
            }
        }
    }
}

impl ReadLeases {
    /// Waits until Raft may learn that `member` has acknowledged the log up to `position`.
    pub async fn pass_gate(&self, member: NodeId, position: Position) {
        // The receipt is recorded first, because another member's acknowledgement may be waiting for it.
        self.record_receipt(member, position);

        let began = self.env.now();
        self.wait(|grants, now| {
            // The gate stays open for a position that has passed once. A follower that gets a grant later must apply
            // that position before it serves a read.
            let is_open = position <= grants.passed || Mutant::GateOpen.is_on();
            if !is_open {
                let closed_until = grants.last_end(now, |follower| follower.received < position);
                if closed_until.is_some() {
                    return closed_until;
                }
                grants.record_stalls(position, began);
            }

            grants.passed = grants.passed.max(position);
            self.report(Event::Passed(position));
            None
        })
        .await;
    }

    /// How many members hold a grant of this one, so that writes wait for them.
    pub fn borrowers(&self) -> usize {
        let now = self.env.now();
        let grants = self.grants.lock();
        grants.followers.values().filter(|f| f.grant.is_some_and(|grant| now < grant.ends)).count()
    }

    /// How often writes have waited for the end of a grant.
    pub fn stalls(&self) -> u64 {
        self.grants.lock().stalls
    }

    fn record_receipt(&self, member: NodeId, position: Position) {
        let mut grants = self.grants.lock();
        self.report(Event::Received(member, position));
        let follower = grants.followers.entry(member).or_default();
        follower.received = follower.received.max(position);
        drop(grants);

        self.grants_changed.notify_waiters();
    }

    /// Grants the rest of this leader's lease to a member that follows it in `term`.
    ///
    /// The member must first acknowledge the entries that the other followers have acknowledged. Otherwise a follower
    /// that still renews its grant, but no longer stores entries, would stall all writes forever.
    pub async fn lend(&self, member: NodeId, term: u64) -> Option<Lease> {
        self.keep_fresh();
        if !Mutant::LaggardRenewed.is_on() {
            timeout(self.lag_max, self.caught_up(member)).await.ok()?;
        }

        // The lock keeps acknowledgements from passing the gate between choosing the floor and recording the grant.
        // It also ensures that if the leader gives up its own lease now, the recall sees this grant.
        let mut grants = self.grants.lock();
        let now = self.env.now();
        let own = self.held.read().valid_at(now)?;
        let floor = own.terms.floor.max(grants.passed);

        // `own.terms` are the conditions of the lease, and `term` is a Raft term. A lease is lent only within its term.
        if !own.terms.is_lendable || own.terms.floor.term != term || floor.term != term {
            return None;
        }

        // A renewal never shortens the grant: if its answer is lost, the member continues to use the earlier one.
        let grant = &mut grants.followers.get_mut(&member)?.grant;
        let earlier = grant.unwrap_or(ReadGrant { ends: now, renewals: 0 });
        *grant = Some(ReadGrant { ends: earlier.ends.max(own.ends()), renewals: earlier.renewals + 1 });

        // The member's clock may run slower than this one, so it gets less time than the gate waits for.
        let duration = own.ends().since(now).mul_f64(1.0 - self.clock_drift_max);
        let lease = Lease { floor, duration, is_lendable: false };
        self.report(Event::Granted(member, lease));
        Some(lease)
    }

    /// Waits until `member` has acknowledged as much as any other member had when this was called.
    async fn caught_up(&self, member: NodeId) {
        let due = self.grants.lock().highest_received();
        loop {
            // Subscribe before checking, so that no change in between is missed.
            let changed = self.grants_changed.notified();
            if self.grants.lock().followers.get(&member).is_some_and(|follower| follower.received >= due) {
                return;
            }
            changed.await;
        }
    }

    /// Voids this leader's lease, and waits until each grant that it has made is given up or has ended.
    pub async fn recall(&self, clients: &PeerClients) {
        // Void first, so that no grant is made after the list below is taken.
        self.void(Cause::Transfer);
        if Mutant::TransferWithoutRecall.is_on() {
            return;
        }

        let granted = |(member, follower): (&NodeId, &Follower)| Some((*member, follower.grant?));
        let grants: Vec<_> = self.grants.lock().followers.iter().filter_map(granted).collect();
        join_all(grants.into_iter().map(|(member, grant)| self.recall_from(member, grant, clients))).await;
    }

    async fn recall_from(&self, member: NodeId, grant: ReadGrant, clients: &PeerClients) {
        // A failed call proves nothing about the member, so the grant then has to run out.
        let given_up = async {
            let Ok(mut client) = clients.to(member, "") else { return pending().await };
            if client.recall_lease().await.is_err() {
                pending().await
            }
        };

        tokio::select! {
            biased;
            () = self.wait(|_, now| Some(grant.ends).filter(|ends| now < *ends)) => {}
            () = given_up => self.record_recall(member, grant),
        }
    }

    fn record_recall(&self, member: NodeId, grant: ReadGrant) {
        let mut grants = self.grants.lock();
        if let Some(follower) = grants.followers.get_mut(&member).filter(|f| f.grant == Some(grant)) {
            follower.grant = Some(ReadGrant { ends: self.env.now(), ..grant });
            self.report(Event::Recalled(member));
        }
        drop(grants);

        self.grants_changed.notify_waiters();
    }

    /// Waits until all grants of this member have ended. Until then it must not help to elect another leader, because
    /// that leader would commit entries without waiting for the holders of these grants.
    ///
    /// Void this member's own lease first, so that it makes no further grant. `cause` says what voided it.
    pub async fn outwait_grants(&self, cause: Cause) {
        let is_skipped = match cause {
            Cause::Vote => Mutant::VoteDuringGrants.is_on(),
            _ => Mutant::TransferWithoutRecall.is_on(),
        };
        self.wait(|grants, now| grants.last_end(now, |_| !is_skipped)).await;
        self.report(Event::Yielded);
    }

    /// Waits until `blocked_until` returns `None`. It is called again whenever the grants change, and when the time
    /// that it last returned is reached.
    async fn wait(&self, mut blocked_until: impl FnMut(&mut ReadGrants, Moment) -> Option<Moment>) {
        loop {
            // Subscribe before checking, so that no change in between is missed.
            let changed = self.grants_changed.notified();
            let now = self.env.now();
            let Some(until) = blocked_until(&mut self.grants.lock(), now) else { return };
            debug_assert!(now < until, "a grant that has ended must not block");

            let _ = timeout(to_machine_time(until.since(now)), changed).await;
        }
    }
}
