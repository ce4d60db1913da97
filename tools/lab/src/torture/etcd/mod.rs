//! Runs against etcd: which faults and workloads apply to it, and a client for its API.
//!
//! The client is split by service: `kv`, `leases`, `locks`, `watch` and `maintenance`. Each translates between
//! Quorate's types and etcd's messages, so that the workloads and the checker are the same for both stores.
//!
//! No write is retried, and a failed one has an unknown outcome, because etcd's errors do not say whether it was
//! proposed. The report numbers the members from 1, in the order of their endpoints.

mod client;
mod kv;
mod leases;
mod locks;
mod maintenance;
mod watch;

use std::{path::Path, process::Command};

pub use self::client::EtcdClient;
use super::{Nemesis, Options, Part, Script, TortureError};

/// Removes the faults and workloads that do not apply to etcd, and notes them in `options`. Fails if one of them
/// is among those that the user has `named`.
pub fn restrict(options: &mut Options, named: &[String]) -> Result<(), String> {
    if options.with_tls {
        return Err("--tls does not apply to etcd: its members are started without TLS".to_owned());
    }
    if options.script == Some(Script::Clock) {
        return Err(format!("--script clock does not apply to etcd: {CLOCKS}"));
    }

    let faults =
        options.nemeses.iter().filter_map(|nemesis| Some((nemesis.name(), against_fault(*nemesis)?)));
    let parts = options.parts.iter().filter_map(|part| Some((part.name(), against_part(*part)?)));
    let excluded: Vec<_> = faults.filter(|_| options.script.is_none()).chain(parts).collect();

    // What `all` has selected is left out with a note, but the user must learn that a named choice cannot run.
    if let Some((name, why)) = excluded.iter().find(|(name, _)| named.iter().any(|named| named == name)) {
        return Err(format!("{name} does not apply to etcd: {why}; leave it out"));
    }

    options.nemeses.retain(|nemesis| against_fault(*nemesis).is_none());
    options.parts.retain(|part| against_part(*part).is_none());

    if !excluded.is_empty() {
        let names: Vec<_> = excluded.iter().map(|(name, _)| *name).collect();
        let skipped = format!("skipped as not applicable to etcd: {}", names.join(", "));
        options.command = format!("{}  # {skipped}", options.command);
        options.skipped = Some(skipped);
    }
    Ok(())
}

const CLOCKS: &str = "only Quorate lets a test change its clock";

/// Returns why a fault does not apply to etcd, or `None` if it does.
fn against_fault(nemesis: Nemesis) -> Option<&'static str> {
    match nemesis {
        Nemesis::Clock | Nemesis::ClockBeyond => Some(CLOCKS),
        Nemesis::DiskFull => {
            Some("etcd does not report its free space, so the fault's effect cannot be seen")
        }
        Nemesis::Corrupt => Some("etcd does not rebuild damaged files"),
        Nemesis::Hostile => Some("the attacks and their memory limit are specific to Quorate"),
        Nemesis::Members => Some("etcd cannot demote a voter"),
        Nemesis::Bandwidth => Some("etcd does not promise progress on slow links"),
        Nemesis::Wipe => Some("etcd does not promise to detect a wiped disk"),
        Nemesis::DiskHang | Nemesis::DiskSlow => Some("only Quorate's syncs can be delayed"),
        Nemesis::Starve => Some("etcd does not promise to replace a starved leader"),
        _ => None,
    }
}

fn against_part(part: Part) -> Option<&'static str> {
    (part == Part::Counter).then_some("etcd has no sessions, so a write cannot be retried exactly once")
}

/// Returns the version of an etcd program. Fails if it is not one.
pub fn version(program: &Path) -> Result<String, TortureError> {
    let refused = |why: String| {
        TortureError::Invalid(format!(
            "{} {why}: pass the path of etcd's server with --program",
            program.display()
        ))
    };

    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| refused(format!("cannot be run ({})", error.kind())))?;

    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    version.map(str::to_owned).ok_or_else(|| refused("is not etcd".to_owned()))
}
