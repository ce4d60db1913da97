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
//! revisions ([`queue`]).

mod mutex;
mod queue;

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
};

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
        check_fencing(name, &lock, &mut promises);
        if has_revisions {
            check_late_writes(name, &lock, &holds, &mut promises);
        }
        check_guards(name, &lock, &holds, &mut promises);

        // The remaining checks compare periods, so they need holds with a known end.
        holds.retain(|hold| hold.end.is_some());
        check_exclusion(name, &mut holds, &mut promises);
        let periods = holds.iter().filter_map(|hold| Some((hold.acquired.ret, hold.end?)));
        promises.chances(Guarantee::MutualExclusion, queue::contested(periods, &lock.requested));

        // This relies on `check_exclusion`, which has sorted the holds by the time of their grants.
        if has_revisions {
            queue::check_order(name, &holds, &mut promises);
        }
    }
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

        self.acquired.iter().map(|acquired| self.hold(acquired, &renewed)).collect()
    }

    fn hold(&self, acquired: &'a Operation, renewed: &HashMap<u64, &'a Operation>) -> Hold<'a> {
        let Action::Acquire { token, sure_until: until, .. } = acquired.action else {
            return Hold { acquired, token: None, released: None, end: None, by: acquired };
        };

        let mine = |release: &&&Operation| match release.action {
            Action::Release { token: released, .. } => Some(released) == token,
            _ => false,
        };
        let released = self.released.iter().find(mine).copied();

        let renewal = token.and_then(|token| renewed.get(&token).copied());
        let renewal = renewal.filter(|renewal| sure_until(renewal) > until);
        let by = renewal.unwrap_or(acquired);

        // A client that releases the lock stops relying on it, even if the release fails.
        let end = sure_until(by).map(|end| released.map_or(end, |released| end.min(released.call)));
        Hold { acquired, token, released, end, by }
    }
}

/// Returns whether both holds come from the same grant. A session that acquires a lock that it already
/// holds gets the same token.
fn is_same(one: &Hold, other: &Hold) -> bool {
    one.token.is_some() && one.token == other.token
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

/// Checks that the tokens of applied guarded writes never decrease, in revision order.
fn check_fencing(name: &str, lock: &Lock, promises: &mut Promises) {
    let mut done: Vec<(&Operation, u64)> = vec![];
    for operation in &lock.guarded {
        if let Action::Guarded { token, done: Some(true), .. } = operation.action
            && operation.revision() > 0
        {
            done.push((operation, token));
        }
    }

    done.sort_by_key(|(operation, _)| operation.revision());
    promises.checked("fencing", done.len() as u64);

    let mut highest: Option<(&Operation, u64)> = None;
    for (operation, token) in done {
        match highest {
            Some((before, higher)) if higher > token => {
                let why = format!(
                    "operation {} wrote with token {token} for {name} at revision {}, but operation {} had \
                     already written with token {higher} at revision {}",
                    operation.index,
                    operation.revision(),
                    before.index,
                    before.revision()
                );
                let operations = vec![before.index, operation.index];
                promises.broken("fencing", broken("stale-token-write", why, operations));
            }
            _ => highest = Some((operation, token)),
        }
    }
}

/// Checks that guarded writes were refused if they began after a later holder had been granted the lock.
fn check_late_writes(name: &str, lock: &Lock, holds: &[Hold], promises: &mut Promises) {
    let grants: BTreeMap<u64, &Operation> =
        holds.iter().filter_map(|hold| Some((hold.token?, hold.acquired))).collect();

    // This lists the guarantee in the report, even if no write tests it.
    promises.chances(Guarantee::Fencing, 0);
    for write in &lock.guarded {
        let Action::Guarded { token, done: Some(done), .. } = write.action else { continue };

        // The store must refuse a token once the next one has been granted.
        let next = grants.range((Bound::Excluded(token), Bound::Unbounded)).next();
        let Some((higher, grant)) = next.filter(|(_, grant)| grant.ret < write.call) else { continue };
        promises.chances(Guarantee::Fencing, 1);

        // If the later holder has written already, `check_fencing` reports this write.
        let is_earlier_write = |other: &&Operation| {
            matches!(other.action, Action::Guarded { token: other, done: Some(true), .. } if other > token)
                && (1..write.revision()).contains(&other.revision())
        };
        if done && !lock.guarded.iter().any(is_earlier_write) {
            let why = format!(
                "operation {} wrote with token {token} for {name} after operation {} got token {higher}",
                write.index, grant.index
            );
            promises.broken("fencing", broken("stale-token-write", why, vec![grant.index, write.index]));
        }
    }
}

/// Checks that guarded writes were applied while the client held the lock, and not after its
/// release.
fn check_guards(name: &str, lock: &Lock, holds: &[Hold], promises: &mut Promises) {
    let by_token: HashMap<u64, &Hold> = holds.iter().filter_map(|hold| Some((hold.token?, hold))).collect();
    for operation in &lock.guarded {
        let Action::Guarded { token, done: Some(done), .. } = operation.action else { continue };
        let Some(hold) = by_token.get(&token) else { continue };
        let index = operation.index;
        let acquired = hold.acquired;

        // A release with an unknown outcome may not have happened, so only an acknowledged one ends the token.
        let released = hold.released.filter(|released| released.is_ok() && comes_after(operation, released));
        if let Some(released) = released.filter(|_| done) {
            let why = format!(
                "operation {index} wrote with token {token} for {name} after operation {} released the lock",
                released.index
            );
            let operations = vec![acquired.index, released.index, index];
            promises.broken("fencing", broken("guard-after-release", why, operations));
        }

        // Only a write that lies wholly within the hold is sure to find the token valid.
        let Some(end) = hold.end.filter(|end| acquired.ret <= operation.call && operation.ret <= *end) else {
            continue;
        };
        promises.checked("held-while-sure", 1);
        if !done {
            let why = format!(
                "operation {index} was refused, although token {token} for {name} was valid until {:.3} s",
                end as f64 / 1e9
            );
            let operations = vec![acquired.index, hold.by.index, index];
            let clock = Some((acquired.call, end));
            promises.broken("held-while-sure", Broken { anomaly: "lock-lost-early", why, operations, clock });
        }
    }
}

/// Returns whether an operation took effect after another, judged by time or by revision.
fn comes_after(operation: &Operation, before: &Operation) -> bool {
    let (later, earlier) = (operation.revision(), before.revision());
    operation.call > before.ret || later > 0 && earlier > 0 && later > earlier
}

#[cfg(test)]
mod tests;
