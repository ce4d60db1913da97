//! Counts how often each limit has refused a call, and lists the limits that the simulator cannot reach.
//!
//! Only the refusals that reach a program count. A client retries many more.

use std::collections::BTreeMap;

use libtest_mimic::Failed;
use quorate_types::{Capacity, Error};

use crate::{
    run::{Setup, run},
    world::World,
};

/// Begins the name of a coverage count of refusals.
pub const REFUSED_BY: &str = "refused by ";

/// Every limit that the simulator can reach must refuse a call within this many seeds.
const SEEDS_MAX: u64 = 100;

pub(super) fn count(world: &World, error: &Error) {
    if let Some(limit) = Capacity::of(error) {
        world.cover(cell(limit));
    }
}

fn cell(limit: Capacity) -> String {
    format!("{REFUSED_BY}{}", limit.name())
}

/// Says why the simulator cannot reach a limit, or returns `None` if it must.
fn why_unreachable(limit: Capacity) -> Option<&'static str> {
    Some(match limit {
        Capacity::PeerBytes | Capacity::WatchKeyBytes => "its smallest value takes megabytes to fill",
        Capacity::WatchBytes => {
            "it follows the real machine's memory, and shares its check with limits.watches_max"
        }
        Capacity::SessionResponseBytes | Capacity::AllResponseBytes => {
            "it is fixed at megabytes by the log format, and the memory for stored responses is full first"
        }
        Capacity::SessionResponses => "a client's window keeps its session below it",
        Capacity::Claims => {
            "it is fixed by the log format, and no caller shares a lease among that many calls"
        }
        Capacity::WaiterBytes => "no library lets a member wait for it, and too few other callers do",
        Capacity::ProbeBytes => "the port for probes is not simulated",
        Capacity::Backups => "backups are not simulated",
        Capacity::Alarms => "no caller raises etcd's alarms",
        Capacity::FailedLogins | Capacity::PasswordHashes => "runs with tiny limits have no authentication",
        _ => return None,
    })
}

/// Returns the limits that have refused nothing, although the simulator can reach them.
fn missed(coverage: &BTreeMap<String, u64>) -> Vec<&'static str> {
    let reachable = Capacity::ALL.iter().filter(|limit| why_unreachable(**limit).is_none());
    reachable.filter(|limit| !coverage.contains_key(&cell(**limit))).map(|limit| limit.name()).collect()
}

/// Prints the table of refusals.
pub fn show(coverage: &BTreeMap<String, u64>) {
    println!("\n| limit | kind | refusals |\n|---|---|---|");
    for &limit in Capacity::ALL {
        let refusals = match (coverage.get(&cell(limit)), why_unreachable(limit)) {
            (Some(count), _) => count.to_string(),
            (None, Some(why)) => format!("unreachable: {why}"),
            (None, None) => "NOT REACHED".to_owned(),
        };
        println!("| {} | {:?} | {refusals} |", limit.name(), limit.kind());
    }
}

/// Runs seeds until every limit has refused a call.
pub fn every_limit_is_reached() -> Result<(), Failed> {
    let mut coverage = BTreeMap::new();
    for seed in 1..=SEEDS_MAX {
        coverage.extend(run(&Setup::of(seed).with_tiny_limits()).coverage);
        if missed(&coverage).is_empty() {
            return Ok(());
        }
    }
    Err(format!("no call was refused in {SEEDS_MAX} seeds by {:?}", missed(&coverage)).into())
}
