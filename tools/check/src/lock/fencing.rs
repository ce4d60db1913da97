//! Guarded writes: one is applied only while its token is the current holder's.
//!
//! Real time orders a write that began after a higher token was in use. Only revisions can order a write that overlaps
//! a write with a higher token, or its own release.

use std::collections::HashMap;

use super::{Hold, Lock, broken};
use crate::{
    coverage::Guarantee,
    history::{Action, Nanos, Operation},
    promises::{Broken, Promises},
};

/// An operation, and the token that it got or used.
type Use<'a> = (&'a Operation, u64);

pub fn check(name: &str, lock: &Lock, holds: &[Hold], promises: &mut Promises) {
    let token_if_applied = |write: &Operation| match write.action {
        Action::Guarded { token, done: Some(true), .. } => Some(token),
        _ => None,
    };
    let applied =
        Vec::from_iter(lock.guarded.iter().filter_map(|write| Some((*write, token_if_applied(write)?))));
    promises.checked("fencing", applied.len() as u64);

    // This lists the guarantee in the report, even if no write tests it.
    promises.chances(Guarantee::Fencing, 0);

    let grants = holds.iter().filter_map(|hold| Some((hold.acquired, hold.token?)));
    let answered = Highest::new(grants.chain(applied.iter().copied()), |operation| operation.ret);
    let overtaken = by_revision(&applied);
    let by_token: HashMap<u64, &Hold> = holds.iter().filter_map(|hold| Some((hold.token?, hold))).collect();
    let lacks_tokens = holds.iter().any(|hold| hold.token.is_none());

    for write in &lock.guarded {
        let Action::Guarded { token, done: Some(done), .. } = write.action else { continue };

        // The store must refuse a token once a higher one is in use.
        let successor = answered.before(write.call).filter(|(_, higher)| *higher > token);
        promises.chances(Guarantee::Fencing, u64::from(successor.is_some()));
        if done && let Some(successor) = overtaken.get(&write.index).copied().or(successor) {
            promises.broken("fencing", stale_write(name, (write, token), successor));
        }

        if let Some(hold) = by_token.get(&token) {
            check_guard(name, (write, token), done, hold, promises);
        } else if !done && lacks_tokens {
            promises.lacks(&[Guarantee::LeaseLifetime], 1, "refusal after a grant", "token");
        }
    }

    promises.lacks(&[Guarantee::Fencing], unordered(&applied), "write", "revision");
}

/// The highest token among some operations, at each point in time.
struct Highest<'a>(Vec<(Nanos, Use<'a>)>);

impl<'a> Highest<'a> {
    fn new(uses: impl Iterator<Item = Use<'a>>, time: fn(&Operation) -> Nanos) -> Highest<'a> {
        let mut uses = Vec::from_iter(uses.map(|one| (time(one.0), one)));
        uses.sort_by_key(|(time, _)| *time);
        uses.dedup_by(|(_, (_, later)), (_, (_, highest))| later <= highest);
        Highest(uses)
    }

    fn before(&self, time: Nanos) -> Option<Use<'a>> {
        let count = self.0.partition_point(|(at, _)| *at < time);
        Some(self.0[..count].last()?.1)
    }
}

/// Maps the index of each write that follows a higher token in revision order to the write with that token.
fn by_revision<'a>(applied: &[Use<'a>]) -> HashMap<u64, Use<'a>> {
    let mut writes = Vec::from_iter(applied.iter().copied().filter(|(write, _)| write.revision() > 0));
    writes.sort_by_key(|(write, _)| write.revision());

    let mut overtaken = HashMap::new();
    let mut highest: Option<Use> = None;
    for (write, token) in writes {
        if let Some(before) = highest.filter(|(_, higher)| *higher > token) {
            overtaken.insert(write.index, before);
        } else {
            highest = Some((write, token));
        }
    }
    overtaken
}

/// Counts the writes that may have followed one with a higher token, where one of the two has no revision.
fn unordered(applied: &[Use]) -> usize {
    let all = Highest::new(applied.iter().copied(), |write| write.call);
    let unplaced = applied.iter().copied().filter(|(write, _)| write.revision() == 0);
    let unplaced = Highest::new(unplaced, |write| write.call);

    let is_unordered = |(write, token): &&Use| {
        let rivals = if write.revision() == 0 { &all } else { &unplaced };
        rivals.before(write.ret.saturating_add(1)).is_some_and(|(_, higher)| higher > *token)
    };
    applied.iter().filter(is_unordered).count()
}

fn stale_write(name: &str, stale: Use, successor: Use) -> Broken {
    let ((write, token), (before, higher)) = (stale, successor);
    let what = match before.action {
        Action::Acquire { .. } => format!("got token {higher}"),
        _ if before.ret < write.call => format!("had written with token {higher}"),
        _ => format!(
            "had written with token {higher}: their revisions are {} and {}",
            write.revision(),
            before.revision()
        ),
    };

    let why = format!(
        "operation {} wrote with token {token} for {name} after operation {} {what}",
        write.index, before.index
    );
    broken("stale-token-write", why, vec![before.index, write.index])
}

/// Checks that a write was applied if its client held the lock, and that it was not applied after the release.
fn check_guard(name: &str, guarded: Use, done: bool, hold: &Hold, promises: &mut Promises) {
    let (write, token) = guarded;
    let (index, acquired) = (write.index, hold.acquired);

    // A release with an unknown outcome may not have happened, so only an acknowledged one ends the token.
    if let Some(released) = hold.released.filter(|released| done && released.is_ok()) {
        let has_revisions = write.revision() > 0 && released.revision() > 0;
        if write.call > released.ret || has_revisions && write.revision() > released.revision() {
            let why = format!(
                "operation {index} wrote with token {token} for {name} after operation {} released the lock",
                released.index
            );
            let operations = vec![acquired.index, released.index, index];
            promises.broken("fencing", broken("guard-after-release", why, operations));
        } else if !has_revisions && write.ret > released.call {
            promises.lacks(&[Guarantee::Fencing], 1, "write during a release", "revision");
        }
    }

    // Only a write that lies wholly within the hold is sure to find the token valid.
    let Some(end) = hold.end.filter(|end| acquired.ret <= write.call && write.ret <= *end) else {
        let may_be_early = !done && (hold.end.is_none() || hold.has_open_renewal);
        promises.lacks(
            &[Guarantee::LeaseLifetime],
            usize::from(may_be_early),
            "refusal in a hold",
            "sure_until",
        );
        return;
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
