//! The guarantees of reads, locks and permissions while members fail. `quorate torture` makes the load and the faults,
//! and checks its history. Each test also shows that its run could have found a violation.

use quorate_check::history::{Action, Operation, Outcome};
use quorate_types::Level;
use serde_json::Value;

use super::torture::{history, torture};

/// Runs `quorate torture`, which must find no violation. Returns its summary and the operations.
fn run(arguments: &str) -> (Value, Vec<Operation>) {
    let (done, summary, dir) = torture(&arguments.split(' ').collect::<Vec<_>>());
    done.expect(0);
    assert!(summary["faults_landed"].as_u64() >= Some(2), "{summary:#}");
    (summary, history(dir.path()).operations)
}

fn has_failed_with(operation: &Operation, reason: &str) -> bool {
    matches!(&operation.outcome, Outcome::Fail(why) if why.contains(reason))
}

#[test_tag::tag(slow)]
#[test]
fn no_read_is_older_than_its_level_promises_while_leaders_are_isolated_paused_and_killed() {
    let (summary, _) = run("--script contrast --workload register --duration 24s --seed 4");
    for level in Level::ALL {
        let counts = &summary["levels"][level.name()];
        assert!(counts["ok"].as_u64() > Some(20) && counts["violations"] == 0, "{level}: {summary:#}");
    }
    assert!(summary["levels"]["eventual"]["stale"].as_u64() > Some(0), "{summary:#}");
}

/// Some holders sleep until their lease has expired, and then write as if they still held the lock.
#[test_tag::tag(long)]
#[test]
fn a_guarded_counter_is_exact_and_an_unguarded_one_loses_increments() {
    let (summary, operations) = run("--nemesis kill --workload lock --duration 30s --seed 1");
    assert_eq!(summary["lost_with_fencing"], 0, "{summary:#}");
    assert!(summary["lost_without_fencing"].as_u64() > Some(0), "{summary:#}");
    let was_fenced = |write: &Operation| matches!(write.action, Action::Guarded { done: Some(false), .. });
    assert!(operations.iter().any(was_fenced), "no holder wrote after losing its lock");
}

/// A guest's role is granted and revoked in turn. The workers' role never changes.
#[test_tag::tag(long)]
#[test]
fn a_revocation_holds_and_harms_nobody_else_while_members_are_killed() {
    let (summary, operations) =
        run("--auth --nemesis kill --workload register --duration 20s --rate 100 --seed 1");
    assert_eq!(summary["reasons"], Value::Null, "{summary:#}");
    let refused: Vec<_> =
        operations.iter().filter(|operation| has_failed_with(operation, "permission")).collect();
    assert!(refused.is_empty(), "{refused:?}");
}
