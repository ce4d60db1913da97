//! T4, locks and elections: mutual exclusion, tokens, and guarded writes.
//!
//! A client *holds* a lock from the time it receives the grant until it requests the release or its
//! last confirmed lease period runs out. Two clients must not hold a lock at the same time. Tokens
//! are unique and increase over time. A guarded write is applied only while its token is the
//! current holder's, so the tokens of applied writes never decrease (Kleppmann, *How to do
//! distributed locking*, 2016).
//!
//! If a grant does not say how long it is valid (`sure_until`), only its token is checked. Locks
//! without any tokens are checked separately ([`mutex`]). The order of waiters is checked only if the history has
//! revisions ([`queue`]). Guarded writes are judged with or without them ([`fencing`]).

mod fencing;
mod mutex;
mod queue;

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{
    Findings,
    coverage::Guarantee,
    history::{Action, History, Nanos, Operation},
    options::Job,
    promises::{Broken, Promises},
};

pub fn check(history: &History, job: &Job, findings: &mut Findings) {
    let mut locks: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        if let Some(name) = lock_of(&operation.action) {
            locks.entry(name).or_default().push(operation);
        }
    }

    let mut promises = Promises { findings, faults: &history.faults, subject: "locks" };
    let began = std::time::Instant::now();
    let has_revisions = history.operations.iter().any(|operation| operation.revision() > 0);

    for (name, calls) in locks {
        if mutex::is_mutex(&calls) {
            mutex::check(name, calls, &job.remaining(began), &mut promises);
            continue;
        }

        let mut lock = Lock::default();
        for operation in calls {
            lock.add(operation);
        }
        let mut holds = lock.holds();

        check_tokens(name, &holds, &mut promises);
        fencing::check(name, &lock, &holds, &mut promises);
        count_missing_fields(&lock, &holds, has_revisions, &mut promises);

        // The remaining checks compare periods, so they need holds with a known end.
        holds.retain(|hold| hold.end.is_some());
        check_exclusion(name, &mut holds, &mut promises);
        let periods = holds.iter().filter_map(|hold| Some((hold.acquired.ret, hold.end?)));
        promises.chances(Guarantee::MutualExclusion, queue::contested(periods, &lock.requested));

        // This relies on `check_exclusion`, which has sorted the holds by the time of their grants.
        queue::check_order(name, &holds, has_revisions, &mut promises);
    }
}

/// Records the grants and renewals that lack a field which the checks need.
fn count_missing_fields(lock: &Lock, holds: &[Hold], has_revisions: bool, promises: &mut Promises) {
    let endless = holds.iter().filter(|hold| hold.end.is_none()).count();
    let open_renewals = lock.renewed.iter().filter(|renewal| sure_until(renewal).is_none()).count();
    let tokenless = holds.iter().filter(|hold| hold.token.is_none()).count();

    promises.lacks(&[Guarantee::MutualExclusion], endless, "grant", "sure_until");
    promises.lacks(&[Guarantee::MutualExclusion], open_renewals, "renewal", "sure_until");
    promises.lacks(&[Guarantee::Tokens], tokenless, "grant", "token");
    if !lock.guarded.is_empty() {
        promises.lacks(&[Guarantee::Fencing], tokenless, "grant", "token");
    }
    if has_revisions {
        promises.lacks(&[Guarantee::WaiterOrder], endless, "grant", "sure_until");
        promises.lacks(&[Guarantee::WaiterOrder], tokenless, "grant", "token");
    }

    // Without its token, a hold gets no renewals, and may get another holder's release. It then seems to end early.
    let may_be_longer = |hold: &&Hold| {
        let is_foreign = |release: &Operation| release.session != hold.acquired.session;
        hold.token.is_none() && (!lock.renewed.is_empty() || hold.released.is_some_and(is_foreign))
    };
    promises.lacks(
        &[Guarantee::MutualExclusion],
        holds.iter().filter(may_be_longer).count(),
        "grant",
        "token",
    );
}

fn lock_of(action: &Action) -> Option<&str> {
    match action {
        Action::Acquire { lock, .. }
        | Action::Renew { lock, .. }
        | Action::Release { lock, .. }
        | Action::Guarded { lock, .. } => Some(lock),
        _ => None,
    }
}

/// The operations on one lock, in call order.
#[derive(Default)]
struct Lock<'a> {
    /// All attempts to acquire the lock, whatever their outcome.
    requested: Vec<&'a Operation>,
    acquired: Vec<&'a Operation>,
    renewed: Vec<&'a Operation>,
    /// All releases, whatever their outcome.
    released: Vec<&'a Operation>,
    guarded: Vec<&'a Operation>,
}

/// A period in which a client held the lock.
struct Hold<'a> {
    acquired: &'a Operation,
    token: Option<u64>,
    /// The client's first attempt to release the lock.
    released: Option<&'a Operation>,
    /// End of the period; `None` if unknown.
    end: Option<Nanos>,
    /// The acquisition or renewal with the latest `sure_until`.
    by: &'a Operation,
    /// Whether a renewal lacks `sure_until`, so that the period may have been longer.
    has_open_renewal: bool,
}

impl<'a> Lock<'a> {
    fn add(&mut self, operation: &'a Operation) {
        if matches!(operation.action, Action::Acquire { .. }) {
            self.requested.push(operation);
        }
        match operation.action {
            Action::Acquire { .. } if operation.is_ok() => self.acquired.push(operation),
            Action::Renew { .. } if operation.is_ok() => self.renewed.push(operation),
            Action::Release { .. } => self.released.push(operation),
            Action::Guarded { .. } if operation.is_ok() => self.guarded.push(operation),
            _ => {}
        }
    }

    fn holds(&self) -> Vec<Hold<'a>> {
        // A client may rely on the furthest deadline that any renewal confirmed, whichever was answered last.
        let mut renewed: HashMap<u64, &Operation> = HashMap::new();
        for operation in &self.renewed {
            let Action::Renew { token, sure_until: Some(until), .. } = operation.action else { continue };
            let best = renewed.entry(token).or_insert(operation);
            if sure_until(best).is_none_or(|known| known < until) {
                *best = operation;
            }
        }

        let open = self.renewed.iter().filter(|renewal| sure_until(renewal).is_none());
        let open: HashSet<u64> = open.filter_map(|renewal| token(renewal)).collect();
        let granted: HashSet<u64> = self.acquired.iter().filter_map(|grant| token(grant)).collect();

        let mut holds = Vec::with_capacity(self.acquired.len());
        for acquired in &self.acquired {
            let token = token(acquired);
            let released = self.release_of(acquired, &granted);
            let renewal = token.and_then(|token| renewed.get(&token).copied());
            let by = renewal.filter(|renewal| sure_until(renewal) > sure_until(acquired)).unwrap_or(acquired);

            // A client that releases the lock stops relying on it, even if the release fails.
            let end = sure_until(by).map(|end| released.map_or(end, |released| end.min(released.call)));
            let has_open_renewal = token.is_some_and(|token| open.contains(&token));
            holds.push(Hold { acquired, token, released, end, by, has_open_renewal });
        }
        holds
    }

    /// Returns the first attempt to release a grant. `granted` has the tokens of all grants.
    fn release_of(&self, acquired: &Operation, granted: &HashSet<u64>) -> Option<&'a Operation> {
        if let Some(own) = token(acquired) {
            return self.released.iter().copied().find(|release| token(release) == Some(own));
        }

        // Without a token, it is the session's next release, or else the next one that belongs to no other grant.
        let later = &self.released[self.released.partition_point(|release| release.call < acquired.ret)..];
        let mut candidates = later
            .iter()
            .copied()
            .filter(|release| token(release).is_none_or(|token| !granted.contains(&token)));
        candidates.clone().find(|release| release.session == acquired.session).or_else(|| candidates.next())
    }
}

/// Returns whether both holds come from the same grant. A session that acquires a lock that it already
/// holds gets the same token.
fn is_same(one: &Hold, other: &Hold) -> bool {
    one.token.is_some() && one.token == other.token
}

fn token(operation: &Operation) -> Option<u64> {
    match operation.action {
        Action::Acquire { token, .. } => token,
        Action::Renew { token, .. } | Action::Release { token, .. } => Some(token),
        _ => None,
    }
}

fn sure_until(operation: &Operation) -> Option<Nanos> {
    match operation.action {
        Action::Acquire { sure_until, .. } | Action::Renew { sure_until, .. } => sure_until,
        _ => None,
    }
}

/// Checks that no two clients held the lock at the same time.
fn check_exclusion(name: &str, holds: &mut [Hold], promises: &mut Promises) {
    holds.sort_by_key(|hold| hold.acquired.ret);
    promises.checked("mutual-exclusion", holds.len() as u64);

    // The holds are in order of their start, so one that overlaps any earlier hold also overlaps the
    // one that ends last.
    let mut latest: Option<&Hold> = None;
    for hold in holds.iter() {
        let begin = hold.acquired.ret;
        let end = hold.end.unwrap_or(0);

        // A grant that had run out on arrival never let its client rely on the lock.
        if end <= begin {
            continue;
        }

        if let Some(other) = latest.filter(|other| other.end.unwrap_or(0) > begin && !is_same(other, hold)) {
            let until = other.end.unwrap_or(0).min(end);
            let (one, two) = (other.acquired, hold.acquired);
            let why = format!(
                "operations {} and {} both held {name} from {:.3} s to {:.3} s",
                one.index,
                two.index,
                begin as f64 / 1e9,
                until as f64 / 1e9
            );

            let mut operations = vec![one.index, other.by.index, two.index, hold.by.index];
            operations.dedup();
            let clock = Some((one.call, until));
            let broken = Broken { anomaly: "split-brain-lock", why, operations, clock };
            promises.broken("mutual-exclusion", broken);
        }

        if latest.is_none_or(|latest| latest.end < hold.end) {
            latest = Some(hold);
        }
    }
}

/// Checks that tokens are unique, and that each acquisition got a higher token than all those that
/// completed before it began.
fn check_tokens(name: &str, holds: &[Hold], promises: &mut Promises) {
    let mut tokens: Vec<(&Operation, u64)> =
        holds.iter().filter_map(|hold| Some((hold.acquired, hold.token?))).collect();
    promises.checked("token-order", tokens.len() as u64);
    promises.chances(Guarantee::Tokens, tokens.len().saturating_sub(1) as u64);

    // A session that acquires the lock again gets the same token, so only another session's use is a violation.
    let mut first: HashMap<u64, &Operation> = HashMap::new();
    for (operation, token) in &tokens {
        let other = *first.entry(*token).or_insert(operation);
        if other.session != operation.session {
            let why = format!(
                "operations {} and {} got the same token {token} for {name}",
                other.index, operation.index
            );
            promises.broken("token-order", broken("token-reuse", why, vec![other.index, operation.index]));
        }
    }

    // Concurrent acquisitions may get their tokens in any order. So each is compared only with those
    // that had returned before its call.
    tokens.sort_by_key(|(operation, _)| operation.ret);
    let mut ended = tokens.clone().into_iter().peekable();
    tokens.sort_by_key(|(operation, _)| operation.call);
    let mut highest: Option<(&Operation, u64)> = None;
    for (operation, token) in tokens {
        while let Some(before) = ended.next_if(|(before, _)| before.ret < operation.call) {
            if highest.is_none_or(|highest| highest.1 < before.1) {
                highest = Some(before);
            }
        }

        if let Some((before, higher)) = highest.filter(|(_, higher)| *higher > token) {
            let why = format!(
                "operation {} got token {token} for {name}, but operation {} already had token {higher}",
                operation.index, before.index
            );
            promises.broken("token-order", broken("token-order", why, vec![before.index, operation.index]));
        }
    }
}

fn broken(anomaly: &'static str, why: String, operations: Vec<u64>) -> Broken {
    Broken { anomaly, why, operations, clock: None }
}

#[cfg(test)]
mod tests;
