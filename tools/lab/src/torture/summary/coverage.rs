//! What a run knows about its coverage, beyond what the checker sees in the history.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_check::{
    Findings, History,
    coverage::{Coverage, Guarantee},
    history::{Fault, FaultKind, nanos},
};

use super::levels;
use crate::torture::{Nemesis, Options, Part, Store, external, nemesis::PARTITION_TIME_MAX, recorder::Tally};

const LONGER: &str = "pass a longer --duration";

/// Adds what the actors have counted themselves, what the run has left out, and what the user can do about that.
pub fn complete(findings: &mut Findings, history: &History, tally: &Tally, options: &Options) {
    let levels = levels(history, findings);
    let coverage = findings.coverage_mut();
    for (guarantee, count) in &tally.chances {
        coverage.add(*guarantee, *count);
    }
    for what in &tally.not_checked {
        coverage.omit(what.clone());
    }
    for (level, _) in levels.iter().filter(|(_, counts)| counts.ok == 0) {
        coverage.omit(format!("the level `{level}`, at which no read succeeded"));
    }
    if options.parts.contains(&Part::Txn) && tally.replayed == 0 {
        coverage.omit(format!("random requests, of which none could be replayed; {LONGER}"));
    }

    list_workloads(coverage, options);
    if options.client.is_some() {
        restrict_to_client(coverage, options);
    }

    let faults = chosen_faults(options);
    let left_out: Vec<&str> =
        faults.iter().copied().filter(|name| !tally.faults.contains_key(name)).collect();
    if !left_out.is_empty() {
        coverage.omit(format!(
            "the faults that did not run: {}; {LONGER}, or name them in --nemesis",
            left_out.join(", ")
        ));
    }
    list_partitions(coverage, history, &faults, options);
    if !tally.has_failed_over {
        list_failover(coverage, history, options);
    }
    if options.servers.is_some() {
        list_missed_turns(coverage, history, options);
    }
    coverage.advise(|guarantee| remedy(guarantee, history, &faults, options));
}

/// Says so if no partition has had an effect. `faults` are those that the run could choose from.
fn list_partitions(coverage: &mut Coverage, history: &History, faults: &[&str], options: &Options) {
    let is_partition = |kind| matches!(kind, FaultKind::Partition | FaultKind::OneWay);
    let partitions = Vec::from_iter(history.faults.iter().filter(|fault| is_partition(fault.kind)));
    let is_own_fault = options.user_faults.faults.iter().any(|fault| is_partition(fault.kind));
    // The user's faults, and those that did not run, have their own lines.
    let is_listed = is_own_fault || (partitions.is_empty() && faults.contains(&"partition"));
    if is_listed || partitions.iter().any(|fault| fault.landed) {
        return;
    }

    let advice = match options.store {
        _ if !partitions.is_empty() => {
            "the members sent each other nothing; make sure that they form one cluster"
        }
        Store::Other if options.servers.is_none() => "none ran; let --serve start the servers",
        _ if !options.starts_members() => "none ran; add a --fault of the kind partition",
        _ if options.nodes == 1 => "there is only one member; if the store replicates, pass --nodes 3",
        _ => "none ran; add partition to --nemesis",
    };
    coverage.omit(format!("partitions: {advice}"));
}

/// Says that a replicated store of the user's was not seen to fail over, and how to get that far.
fn list_failover(coverage: &mut Coverage, history: &History, options: &Options) {
    let partitions = history.faults.iter().filter(|fault| fault.name() == "partition");
    let longest = partitions.filter_map(|fault| Some(fault.to? - fault.from)).max().map(Duration::from_nanos);
    let is_replicated = if options.servers.is_some() { options.nodes > 1 } else { longest.is_some() };
    if options.store != Store::Other || !is_replicated {
        return;
    }

    let Some(longest) = longest else {
        return coverage.omit("failover: it needs a partition, and none ran".to_owned());
    };
    if options.servers.is_none() || !options.nemeses.contains(&Nemesis::Partition) {
        let advice = if options.servers.is_none() {
            "let --serve start the servers"
        } else {
            "add partition to --nemesis"
        };
        return coverage
            .omit(format!("failover: a --fault cannot show which server takes the writes; {advice}"));
    }

    let timing = options.timing;
    let advice = if options.parts == [Part::Lock] {
        "only writes show one, so add set to --workload".to_owned()
    } else if timing.seeks_failover && !timing.may_overrun {
        format!("leave out --duration to allow {PARTITION_TIME_MAX:?}, or pass a longer --fault-time")
    } else {
        "if the store needs longer, pass a longer --fault-time".to_owned()
    };
    coverage.omit(format!("failover: none was seen in partitions of up to {longest:.0?}; {advice}"));
}

/// Lists the faults that some of the user's servers were spared. One of those may have been the leader.
fn list_missed_turns(coverage: &mut Coverage, history: &History, options: &Options) {
    let mut targets: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for fault in history.faults.iter().filter(|fault| !fault.nodes.is_empty()) {
        targets.entry(fault.name()).or_default().extend(&fault.nodes);
    }

    // Only one server is meant to be damaged.
    targets.retain(|name, members| (members.len() as u64) < options.nodes && *name != "corrupt");
    if !targets.is_empty() {
        let names = Vec::from_iter(targets.into_keys()).join(", ");
        coverage.omit(format!("the faults that did not reach every member: {names}; {LONGER}"));
    }
}

/// Lists the guarantees that a workload could leave without any trace in the history, and the workloads that did not
/// run.
fn list_workloads(coverage: &mut Coverage, options: &Options) {
    for part in &options.parts {
        let guarantees: &[Guarantee] = match (part, &options.client) {
            (Part::Watch, _) => &[Guarantee::WatchEvents],
            (Part::Txn, _) => &[Guarantee::OldRevisions],
            (Part::Lock, Some(_)) => &[
                Guarantee::Fencing,
                Guarantee::AtomicGuards,
                Guarantee::PausedHolders,
                Guarantee::DeadHolders,
            ],
            _ => &[],
        };
        for guarantee in guarantees {
            coverage.add(*guarantee, 0);
        }
    }
    coverage.add(Guarantee::Durability, 0);

    let of_client = [&external::PARTS[..], &external::OPTIONAL_PARTS].concat();
    let possible: &[Part] = if options.client.is_some() { &of_client } else { &Part::ALL };
    let applies = |part: &&Part| options.store != Store::Etcd || **part != Part::Counter;
    let left_out = possible.iter().filter(applies).filter(|part| !options.parts.contains(part));
    let left_out: Vec<&str> = left_out.map(|part| part.name()).collect();
    if !left_out.is_empty() {
        let condition = if options.client.is_some() { ", if your client answers their requests" } else { "" };
        let names = left_out.join(", ");
        coverage.omit(format!("the workloads that did not run: {names}; add them to --workload{condition}"));
    }
}

/// Removes what a test of the user's client does not vouch for, although the history seems to cover it.
fn restrict_to_client(coverage: &mut Coverage, options: &Options) {
    // The protocol has no place for revisions or deadlines. The run makes up for them with requests of its own.
    coverage.ignore_missing_fields();

    // The run's own leases are never left to expire, and the protocol does not require a fair lock.
    let mut removed = vec![Guarantee::LeaseExpiry, Guarantee::WaiterOrder];
    if options.parts == [Part::Lock] {
        // Only the run itself has read keys.
        removed.extend([Guarantee::Linearizability, Guarantee::Crashes]);
    }
    if !options.parts.contains(&Part::Lock) {
        removed.push(Guarantee::Fencing);
    }
    for guarantee in removed {
        coverage.remove(guarantee);
    }

    if options.store == Store::Other {
        coverage.rule_out(
            Guarantee::AtMostOnce,
            "the test cannot count this store's writes; make sure that your client does not retry them",
        );
        if options.parts.contains(&Part::Lock) {
            coverage.rule_out(
                Guarantee::AtomicGuards,
                "the test cannot move this store's locks; make sure that `guarded` is a single request",
            );
        }
    }
}

/// Returns the names under which the faults of `--nemesis` are counted.
fn chosen_faults(options: &Options) -> Vec<&'static str> {
    if options.script.is_some() {
        return Vec::new();
    }
    let mut names: Vec<_> = options.nemeses.iter().map(|nemesis| nemesis.recorded_name()).collect();
    names.dedup();
    names.extend(options.client.iter().flat_map(|client| &client.faults).map(|fault| fault.name()));
    names
}

/// Says how a guarantee can get a chance to fail. `faults` are those that the run could choose from.
fn remedy(guarantee: Guarantee, history: &History, faults: &[&str], options: &Options) -> String {
    let lacks = |part: &Part| !options.parts.contains(part);
    if let Some(part) = workloads_for(guarantee).iter().copied().find(lacks) {
        return format!("add {part} to --workload");
    }
    if let (Guarantee::PausedHolders | Guarantee::Fencing, Some(client)) = (guarantee, &options.client) {
        let longest = external::longest_pause(client.ttl);
        let is_longest = |fault: &Fault| fault.to.is_some_and(|to| to - fault.from >= nanos(longest));
        if history.faults.iter().any(|fault| fault.name() == "client-pause" && is_longest(fault)) {
            return format!(
                "the store kept the lock of a paused holder for {longest:?}, so set --lock-ttl to the time after \
                 which it frees a lock"
            );
        }
    }

    let is_users_store = !options.starts_members();
    let has_user_fault =
        |kind: Nemesis| options.user_faults.faults.iter().any(|fault| fault.kind == kind.fault_kind());
    let has_idle_kill = history.faults.iter().any(|fault| fault.name() == "kill" && !fault.landed);
    let fault = match guarantee {
        Guarantee::Durability if is_users_store && options.store == Store::Other => {
            return "run as root, and let --serve start the servers".to_owned();
        }
        Guarantee::Durability if is_users_store => return "run as root, without --endpoints".to_owned(),
        Guarantee::Durability if !faults.contains(&"power-cut") => {
            return "run as root, with the fault power-cut".to_owned();
        }
        Guarantee::Durability | Guarantee::Crashes if options.parts == [Part::Lock] => {
            return "add set to --workload".to_owned();
        }
        Guarantee::Crashes | Guarantee::AtMostOnce if is_users_store && !has_user_fault(Nemesis::Kill) => {
            return "add a --fault of the kind kill".to_owned();
        }
        Guarantee::Crashes if is_users_store && has_idle_kill => {
            return "make sure that the kill reaches a member that the clients use".to_owned();
        }
        Guarantee::WatchCompaction if is_users_store => return "add a --fault that compacts".to_owned(),
        Guarantee::Fencing if options.store == Store::Other && !faults.contains(&"client-pause") => {
            "client-pause"
        }
        Guarantee::Fencing | Guarantee::AtomicGuards if options.client.is_some() => {
            return format!("answer `guarded` as docs/torture-client.md says, or {LONGER}");
        }
        Guarantee::Crashes if !is_users_store => "kill",
        Guarantee::AtMostOnce if !is_users_store => "lost-answer",
        Guarantee::WatchCompaction => "compact",
        Guarantee::PausedHolders => "client-pause",
        Guarantee::DeadHolders => "client-kill",
        _ => return LONGER.to_owned(),
    };
    if faults.contains(&fault) { LONGER.to_owned() } else { format!("add {fault} to --nemesis") }
}

/// Returns the workloads that give a guarantee its chances, if other workloads also list it.
fn workloads_for(guarantee: Guarantee) -> &'static [Part] {
    use Guarantee::*;

    match guarantee {
        Linearizability | Freshness | LeaseReads | BoundedReads | SessionReads | EventualReads
        | WatchEvents => &[Part::Register],
        LeaseExpiry => &[Part::Lease],
        LeaseKeys => &[Part::Watch],
        WaiterOrder | Fencing => &[Part::Lock],
        _ => &[],
    }
}
