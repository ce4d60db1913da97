//! Measures the impact of hostile clients on other clients.

use quorate_check::{
    History,
    history::{Action, FaultKind, Nanos},
};
use serde::Serialize;

/// The most memory that a member may use, in MiB. Exceeding it is a violation. For comparison, the run starts
/// members with `--client-bytes-max 64MiB`.
const PEAK_MIB_MAX: u64 = 512;

/// The effect of hostile clients on other clients and on the members.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HostileImpact {
    /// 99th percentile latency of successful reads and writes, in milliseconds, while there were no
    /// hostile clients. Periods with other faults are included.
    pub quiet_p99_ms: f64,
    /// 99th percentile latency of successful reads and writes during attacks, in milliseconds.
    pub hostile_p99_ms: f64,
    /// The highest peak resident memory of any member, in MiB.
    pub peak_mib: u64,
}

impl HostileImpact {
    /// Measures the impact of the attacks in a history. Returns `None` if no hostile clients
    /// attacked a member.
    pub fn measure(history: &History, peak_mib: u64) -> Option<HostileImpact> {
        let attacks = history.faults.iter().filter(|fault| fault.kind == FaultKind::Hostile && fault.landed);
        let attacks: Vec<(Nanos, Nanos)> =
            attacks.map(|fault| (fault.from, fault.to.unwrap_or(Nanos::MAX))).collect();
        if attacks.is_empty() {
            return None;
        }

        let mut quiet = Vec::new();
        let mut hostile = Vec::new();
        for operation in history.operations.iter().filter(|operation| operation.is_ok()) {
            if matches!(operation.action, Action::Read { .. } | Action::Write { .. }) {
                let is_attacked = attacks.iter().any(|(from, to)| (*from..*to).contains(&operation.call));
                let latencies = if is_attacked { &mut hostile } else { &mut quiet };
                latencies.push(operation.ret - operation.call);
            }
        }

        Some(HostileImpact { quiet_p99_ms: p99_ms(quiet), hostile_p99_ms: p99_ms(hostile), peak_mib })
    }

    /// Returns a description of the violation if a member used too much memory.
    pub fn excess(&self) -> Option<String> {
        let peak = self.peak_mib;
        (peak > PEAK_MIB_MAX)
            .then(|| format!("hostile clients made a member use {peak} MiB; the limit is {PEAK_MIB_MAX} MiB"))
    }
}

/// Returns the 99th percentile in milliseconds, or 0 if there are no latencies.
fn p99_ms(mut latencies: Vec<Nanos>) -> f64 {
    latencies.sort_unstable();
    let rank = latencies.len() * 99 / 100;
    latencies.get(rank).map_or(0.0, |nanos| *nanos as f64 / 1e6)
}
