//! A lease lasts for at least its TTL after the last successful keep-alive was sent. An abandoned lease
//! expires soon after its TTL, however often the leader changes. Only time in which the cluster commits counts.

use std::time::Duration;

use super::replay::Replayed;
use crate::{
    workload::{History, Leased, TTL_FRACTION_MIN},
    world::LedgerEntry,
};

/// How late an abandoned lease may expire once its TTL has elapsed and all faults are healed. This
/// allows for elections, and for keep-alives that a fault has delayed. Slow links add their [`transfer_time`].
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(8);

/// A working cluster ends an abandoned lease within this many TTLs, plus [`WORKING_DELAY_MAX`]. A leader change
/// can undo the first half of the countdown, which is not in the log.
const TTLS_MAX: f64 = 1.5;

/// The time that a leader may need to notice an expiry, and that is lost between its records of the countdown.
const WORKING_DELAY_MAX: Duration = Duration::from_secs(2);

/// A cluster counts as working between two commits of the same term that are at most this far apart.
const COMMIT_GAP_MAX: Duration = Duration::from_millis(400);

pub fn check(
    history: &History,
    replayed: &Replayed,
    entries: &[LedgerEntry],
    bandwidth: Option<u64>,
) -> Vec<String> {
    let violation = |leased: &Leased| {
        let why = match replayed.ended.get(&leased.id) {
            Some(&ended) => early(leased, ended).or_else(|| {
                let transfer = transfer_time(entries, history.healed, ended, bandwidth);
                late(leased, ended, history.healed + transfer, entries)
            })?,
            None => format!("abandoned at {:?}, never ended", leased.left_at),
        };
        Some(format!("leases: lease {} with TTL {:?}, {why}", leased.id, leased.ttl))
    };
    history.leases.iter().filter_map(violation).collect()
}

fn early(leased: &Leased, ended: Duration) -> Option<String> {
    let least = leased.alive_from + leased.ttl.mul_f64(TTL_FRACTION_MIN);
    (ended < least).then(|| format!("renewed at {:?}, ended early at {ended:?}", leased.alive_from))
}

fn late(leased: &Leased, ended: Duration, healed: Duration, entries: &[LedgerEntry]) -> Option<String> {
    let Leased { left_at, ttl, is_in_doubt, .. } = *leased;
    let worked = working_time(entries, left_at, ended);
    let is_late = ended > (left_at + ttl).max(healed) + EXPIRY_DELAY_MAX
        || !is_in_doubt && worked > ttl.mul_f64(TTLS_MAX) + WORKING_DELAY_MAX;
    is_late.then(|| format!("abandoned at {left_at:?}, ended late at {ended:?}, after {worked:?} of commits"))
}

/// The time that a slow link needs for the entries that were committed between `from` and `to`. Large values pile
/// up in the log while nothing commits, and an expiry waits behind them.
fn transfer_time(entries: &[LedgerEntry], from: Duration, to: Duration, bandwidth: Option<u64>) -> Duration {
    let Some(bytes_per_second) = bandwidth else { return Duration::ZERO };
    let within = entries.iter().filter(|entry| (from..=to).contains(&entry.committed));
    let bytes: usize = within.map(|entry| entry.payload.len()).sum();
    Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64)
}

/// The time between `from` and `to` in which the cluster was working.
fn working_time(entries: &[LedgerEntry], from: Duration, to: Duration) -> Duration {
    let pairs = entries.iter().zip(entries.iter().skip(1));
    let within = pairs
        .filter(|(one, next)| one.at.term == next.at.term && from <= one.committed && next.committed <= to);
    let gaps = within
        .filter(|(_, next)| !next.is_unserved)
        .map(|(one, next)| next.committed.saturating_sub(one.committed));
    gaps.filter(|gap| *gap <= COMMIT_GAP_MAX).sum()
}
