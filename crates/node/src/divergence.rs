//! Notices when this member's state differs from that of the others (docs/adr/0031-comparing-states.md).
//!
//! Every few seconds, a member takes a *fingerprint* of its state: its revision, its number of keys, and a hash of the
//! next slice of its pairs. It asks one voter for the fingerprint at the same position. If the two differ, it asks all
//! voters, and stops for good if a majority of them agrees on something else.
//!
//! A state that came as a snapshot has the errors of its sender. Its member therefore testifies against nobody, until
//! all voters have confirmed all of its slices.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_raft::{
    members::{MemberStatus, Members},
    peer_clients::PeerClients,
    peers::{VoterSets, is_quorum},
    wire::{CompareRequest, Fingerprint},
};
use quorate_store::state::{SliceHash, StateReader, View};
use quorate_telemetry::{error, warn};
use quorate_types::{Error, NodeId};
use tokio::time::{Instant, sleep};

use crate::{
    applied::{ApplyProgress, Positions},
    base::Base,
    data_dir::{identity::DIVERGED, identity_file::IdentityFile},
    handles::Handles,
    leader::LeaderTracker,
    lifecycle::Tasks,
};

/// The pause after a comparison is this many times as long as the hashing took. A member hashes about as much for the
/// others as for itself, so it spends 0.5 % of one core.
const PAUSE_FACTOR: u32 = 400;
const PAUSE_MIN: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// How long another member may take to reach the position and hash the slice.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The fields of a fingerprint. Each is compared on its own, because any of them can be unknown.
const FIELDS: [fn(&Fingerprint) -> Option<u64>; 3] = [|of| of.revision, |of| of.keys, |of| of.slice_hash];

/// Compares this member's state with those of the voters.
pub struct Comparison {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    state: StateReader,
    applied: Arc<ApplyProgress>,
    peer_clients: Arc<PeerClients>,
    identity: Arc<IdentityFile>,
    positions: Arc<Positions>,
    members: Arc<Members>,
    divergence: Divergence,
}

impl Comparison {
    /// Builds the part, and adds its task.
    pub fn new(handles: &Handles, leadership: &Arc<LeaderTracker>, tasks: &mut Tasks) -> Arc<Comparison> {
        let comparison = Arc::new(Comparison {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            state: handles.state.clone(),
            applied: handles.applied.clone(),
            peer_clients: handles.peer_clients.clone(),
            identity: handles.identity.clone(),
            positions: handles.positions.clone(),
            members: handles.members.clone(),
            divergence: Divergence::default(),
        });
        tasks.add("state comparison", compare_states(comparison.clone()));
        comparison
    }
}

#[derive(Default)]
struct Divergence {
    /// The members whose state has differed from this one's.
    differing: Mutex<BTreeSet<NodeId>>,
    /// The request of another member that this one could not confirm. Its slice is compared next.
    disputed: Mutex<Option<CompareRequest>>,
}

impl Divergence {
    /// Returns whether the fingerprint of `member` contradicts the request's, and reports the first time that it does.
    fn check(&self, member: NodeId, request: &CompareRequest, answer: &Fingerprint) -> bool {
        let asked = request.fingerprint.unwrap_or_default();
        let differs =
            FIELDS.iter().any(|field| field(&asked).zip(field(answer)).is_some_and(|(a, b)| a != b));

        if differs && self.differing.lock().insert(member) {
            let CompareRequest { index, revision, .. } = *request;
            error!(
                member,
                index,
                revision,
                "another member has different data: save the data of every member before you start, restart or \
                 replace one (docs/runbook.md#diverged-member)"
            );
        }
        differs
    }
}

/// One pass over all slices of the state, in the order of their keys.
#[derive(Default)]
struct Pass {
    /// The key after which the next slice begins, or `None` at the start of a pass.
    after: Option<Bytes>,
    /// The state's last key when the pass began. The pass ends there.
    last_key: Option<Bytes>,
    /// The log index at which the pass began, as long as all voters have confirmed each of its slices.
    unanimous_since: Option<u64>,
}

impl Pass {
    /// Moves past a slice that was confirmed at the log position `index`. If that completes a pass which all voters have
    /// confirmed, returns the index at which the pass began.
    fn advance(&mut self, slice: SliceHash, index: u64, is_unanimous: bool) -> Option<u64> {
        if self.after.is_none() {
            self.unanimous_since = Some(index);
        }
        if !is_unanimous {
            self.unanimous_since = None;
        }

        self.after = continue_pass(slice.next, self.last_key.as_ref());
        let is_complete = self.after.is_none();
        if is_complete { self.unanimous_since } else { None }
    }
}

/// Compares this member's state with that of the voters. Returns only if the member must stop.
async fn compare_states(comparison: Arc<Comparison>) -> &'static str {
    let mut pass = Pass::default();
    let mut pause = PAUSE_MIN;
    let mut first_asked = 0;

    loop {
        sleep(pause).await;

        let view = comparison.state.view();
        let mut others = comparison.other_voters();
        let Some(applied) = view.applied else { continue };
        if others.is_empty() {
            continue;
        }

        // Choose the slice. A disputed one comes first, because one of the two members must be wrong about it.
        if let Some(disputed) = comparison.divergence.disputed.lock().take() {
            pass.after = disputed.after;
            pass.unanimous_since = None;
        }
        if pass.after.is_none() {
            pass.last_key = comparison.state.last_key();
        }
        let mut request = CompareRequest {
            index: applied.index,
            revision: view.revision,
            after: pass.after.clone(),
            fingerprint: None,
        };

        // Take this member's fingerprint. It goes with the request, so that the other member notices a difference too.
        let began = Instant::now();
        let slice = comparison.hash_slice(&request).await;
        pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        let own = fingerprint(Some(view), slice.as_ref());
        request.fingerprint = Some(own);

        // Usually only the first voter is asked, so each round begins with another one.
        first_asked = (first_asked + 1) % others.len();
        others.rotate_left(first_asked);
        let answers = comparison.collect_fingerprints(&others, &request).await;

        // Record the verdict before the member stops, so that a restart cannot undo it.
        if is_outvoted(&own, &answers, &comparison.leadership.voters()) {
            if let Err(error) = comparison.identity.record_diverged() {
                warn!(%error, "cannot record that this member must not start again");
            }
            return DIVERGED;
        }

        // A slice is repeated until a voter has confirmed it.
        let Some(slice) = slice else { continue };
        let confirmations = answers.values().filter(|answer| answer.slice_hash == own.slice_hash).count();
        if confirmations == 0 {
            continue;
        }

        // A state that came as a snapshot counts against others only once all voters have confirmed a pass.
        let is_unanimous = confirmations == others.len();
        let confirmed_since = pass.advance(slice, applied.index, is_unanimous);
        if let Some(since) = confirmed_since
            && comparison.has_copied_state()
        {
            comparison.record_confirmed(since).await;
        }
    }
}

impl Comparison {
    /// How many members have shown other data than this one since it started, and have not been removed.
    pub fn diverged_members(&self) -> usize {
        let differing = self.divergence.differing.lock();
        differing.iter().filter(|id| self.members.status(**id) != MemberStatus::Removed).count()
    }

    /// Returns this member's fingerprint for the position and the slice that the member `from` has hashed. A copied state
    /// gives no fingerprint that would contradict that member's.
    pub async fn answer_comparison(
        &self,
        from: NodeId,
        request: CompareRequest,
    ) -> Result<Fingerprint, Error> {
        self.applied.wait_for(request.index, &self.base.begin_internal(TIMEOUT)).await?;
        let position = self.positions.at(request.index);
        let own = fingerprint(position, self.hash_slice(&request).await.as_ref());

        let differs = self.divergence.check(from, &request, &own);
        if differs {
            *self.divergence.disputed.lock() = Some(request);
        }

        let is_unreliable = differs && self.has_copied_state();
        Ok(if is_unreliable { Fingerprint::default() } else { own })
    }

    /// Records that all voters have confirmed a pass which began at the log index `since`.
    async fn record_confirmed(&self, since: u64) {
        let recording =
            self.identity.record(&self.base.lifecycle, move |identity| identity.record_confirmed(since));
        if let Err(error) = recording.await {
            warn!(%error, "cannot record that the other members have confirmed this member's data");
        }
    }

    fn has_copied_state(&self) -> bool {
        self.identity.identity().is_some_and(|own| own.copied_at.is_some())
    }

    fn other_voters(&self) -> Vec<NodeId> {
        self.leadership.membership().voter_ids().filter(|id| *id != self.base.config.id).collect()
    }

    /// Asks the first of `voters`, and the others too unless that one agrees. A copied state needs all answers.
    async fn collect_fingerprints(
        &self,
        voters: &[NodeId],
        request: &CompareRequest,
    ) -> BTreeMap<NodeId, Fingerprint> {
        let mut answers = BTreeMap::new();
        for group in [&voters[..1], &voters[1..]] {
            let asked = join_all(group.iter().map(|id| self.fingerprint_of(*id, request))).await;

            let mut is_confirmed = false;
            for (id, answer) in group.iter().zip(asked) {
                let Some(answer) = answer else { continue };
                is_confirmed = !self.divergence.check(*id, request, &answer);
                answers.insert(*id, answer);
            }

            if is_confirmed && !self.has_copied_state() {
                break;
            }
        }
        answers
    }

    async fn fingerprint_of(&self, member: NodeId, request: &CompareRequest) -> Option<Fingerprint> {
        let peer = self.peer_clients.to(member, self.leadership.peer_addrs().get(&member)?).ok()?;
        tokio::time::timeout(TIMEOUT, peer.compare_state(request.clone())).await.ok()?.ok()
    }

    /// Returns `None` if the revision cannot be read, usually because it was just compacted.
    async fn hash_slice(&self, request: &CompareRequest) -> Option<SliceHash> {
        // The state would take revision 0 to mean its newest.
        if request.revision == 0 {
            return None;
        }

        let state = self.state.clone();
        let revision = request.revision;
        let after = request.after.clone();
        let hashed = blocking(move || state.hash_slice(revision, after.as_ref())).await.ok()?;
        hashed.map_err(|error| self.base.unreadable(error)).ok()
    }
}

/// Returns the key after which a pass over the slices goes on, or `None` if the pass is over. It ends at `last_key`, the
/// last key when it began. Otherwise it would never end while clients append keys faster than they are compared.
fn continue_pass(slice_end: Option<Bytes>, last_key: Option<&Bytes>) -> Option<Bytes> {
    slice_end.filter(|end| last_key.is_some_and(|last| end < last))
}

fn fingerprint(position: Option<View>, slice: Option<&SliceHash>) -> Fingerprint {
    Fingerprint {
        revision: position.map(|view| view.revision),
        keys: position.map(|view| view.keys),
        slice_hash: slice.map(|slice| slice.hash),
    }
}

/// Whether a majority of the voters agrees on a value that differs from this member's. A sole voter is only
/// one witness, so it cannot outvote its read replicas.
fn is_outvoted(own: &Fingerprint, answers: &BTreeMap<NodeId, Fingerprint>, voters: &VoterSets) -> bool {
    FIELDS.iter().any(|field| {
        let has_majority = |value| {
            let agrees = |id: &NodeId| answers.get(id).and_then(field) == Some(value);
            is_quorum(voters, agrees) && answers.keys().filter(|id| agrees(id)).count() > 1
        };
        field(own).is_some_and(|own| {
            answers.values().filter_map(field).any(|value| value != own && has_majority(value))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether member 1 must stop, given the hash of each voter.
    fn must_stop(hashes: &[Option<u64>]) -> bool {
        let of = |hash: &Option<u64>| Fingerprint { slice_hash: *hash, ..Fingerprint::default() };
        let answers = (2..).zip(hashes[1..].iter().map(of)).collect();
        is_outvoted(&of(&hashes[0]), &answers, &vec![(1..=hashes.len() as u64).collect()])
    }

    #[test]
    fn a_member_stops_only_if_a_majority_agrees_on_something_else() {
        let [a, b, c] = [1, 2, 3].map(Some);
        assert!(must_stop(&[a, b, b]) && must_stop(&[a, a, b, b, b]));
        assert!(!must_stop(&[a, a, a]) && !must_stop(&[a, a, b]));
        assert!(!must_stop(&[a, b]) && !must_stop(&[a, b, c]) && !must_stop(&[a, b, b, None, None]));
        assert!(!must_stop(&[a, None, None]) && !must_stop(&[None, b, b]), "unknown is not different");
    }

    #[test]
    fn a_pass_ends_although_keys_are_appended() {
        let [first, last, appended] = ["a", "m", "z"].map(Bytes::from);
        assert_eq!(continue_pass(Some(first.clone()), Some(&last)), Some(first));
        assert_eq!(continue_pass(Some(last.clone()), Some(&last)), None);
        assert_eq!(continue_pass(Some(appended), Some(&last)), None);
    }

    #[test]
    fn a_sole_voter_cannot_outvote_its_read_replica() {
        let [own, other] =
            [1, 2].map(|hash| Fingerprint { slice_hash: Some(hash), ..Fingerprint::default() });
        assert!(!is_outvoted(&own, &[(1, other)].into(), &vec![[1].into()]));
        assert!(is_outvoted(&own, &[(1, other), (2, other)].into(), &vec![[1, 2].into()]));
    }
}
