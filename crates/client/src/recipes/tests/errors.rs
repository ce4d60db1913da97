//! Every predicate on errors, for every kind of error.

use std::time::Duration;

use quorate_types::{Alarm, Error, ErrorClass};

use crate::call::retry::{Kind, Retry, decide};

pub(super) fn every_kind() -> Vec<Error> {
    let text = String::new;
    vec![
        Error::Invalid(text()),
        Error::too_large("", 1, 2),
        Error::KeyNotFound("".into()),
        Error::MemberNotFound(1),
        Error::ChangeRefused(text()),
        Error::Protocol(text()),
        Error::WrongCluster(text()),
        Error::LeaseExists(1),
        Error::Compacted { requested: 1, compacted: 2 },
        Error::LeaseNotFound(1),
        Error::LockLost { owner_key: "".into(), token: 1, current_token: 0 },
        Error::Alarm(Alarm::NoSpace),
        Error::NoSpace { member: 1, unit: text(), free: 1, needed: 2 },
        Error::SessionExpired(1),
        Error::SessionSeq { seq: 1, acknowledged_below: 2 },
        Error::FutureRevision { requested: 2, current: 1 },
        Error::WrongRoute { asked: text(), member: 1, role: text(), leader: None },
        Error::LeaseExpired,
        Error::TooStale { have: None, want: Duration::ZERO },
        Error::WaitTimeout { have: 1, want: 2 },
        Error::NotLeader { leader: None },
        Error::NoLeader,
        Error::NoQuorum,
        Error::NotReady(text()),
        Error::Connection { endpoint: text(), why: text(), maybe_committed: false },
        Error::Overloaded { what: text(), limit: 1, retry_after: Duration::from_secs(1) },
        Error::ShuttingDown,
        Error::Stopped(text()),
        Error::Removed(1),
        Error::deadline(""),
        Error::Deadline { waiting_for: text(), maybe_committed: true },
        Error::Connection { endpoint: text(), why: text(), maybe_committed: true },
        Error::UnknownOutcome(text()),
    ]
}

fn yes(holds: bool) -> &'static str {
    if holds { "yes" } else { "-" }
}

/// Describes a predicate that depends on whether the caller fails over to another member.
fn for_whom(holds: impl Fn(bool) -> bool) -> &'static str {
    match (holds(true), holds(false)) {
        (true, false) => "client",
        (false, true) => "node",
        (both, _) => yes(both),
    }
}

fn retry(kind: Kind, error: &Error) -> &'static str {
    match decide(kind, error) {
        Retry::Never => "-",
        Retry::OtherMember => "other",
        Retry::EachMemberOnce => "each",
        Retry::After(_) => "pause",
    }
}

fn row(name: &str, cells: [&str; 9]) -> String {
    let cells: String = cells.map(|cell| format!("{cell:<11}")).concat();
    format!("{name:<17}{}\n", cells.trim_end())
}

#[test]
fn classes_of_errors() {
    let head =
        ["unknown", "retryable", "temporary", "outage", "can_heal", "final", "read", "write", "idempotent"];
    let describe = |error: &Error| {
        let cells = [
            yes(error.maybe_committed()),
            yes(error.retryable()),
            for_whom(|fails_over| error.is_temporary(fails_over)),
            for_whom(|fails_over| error.is_outage(fails_over)),
            for_whom(|fails_over| error.can_heal(fails_over)),
            yes(error.is_final_refusal()),
            retry(Kind::Read, error),
            retry(Kind::Write, error),
            retry(Kind::IdempotentWrite, error),
        ];
        row(error.reason(), cells)
    };
    super::run_script("errors", |_| {
        row("error", head) + &every_kind().iter().map(describe).collect::<String>()
    });
}
