//! Recognizes the signs of a failover: the writes stop, and resume while the fault still lasts.
//!
//! That alone is no proof, because the same server may have resumed. Neither a short stall nor the errors of a single
//! client count as a sign.

use std::{collections::BTreeSet, time::Duration};

use quorate_check::history::{Nanos, Operation, nanos};

use super::{RECENT, is_acknowledged_write};
use crate::torture::{
    Part,
    deployment::effect::{has_suffered, working_clients},
    recorder::Recorder,
};

/// A pause of all writes is an outage if it lasts this long, and a request has failed meanwhile.
const OUTAGE_MIN: Duration = Duration::from_secs(1);

/// A pause of this length is an outage even without an error. A busy machine causes shorter ones.
const STALL_MIN: Duration = Duration::from_secs(3);

/// A client that has written nothing for this long has stopped.
const IDLE_MIN: Duration = Duration::from_secs(2);

/// How a store has reacted to a fault of one member so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reaction {
    /// All writes have stopped, so the isolated member is probably the leader.
    Stopped,
    /// The writes go on. The isolated member is a follower, or a leader that acknowledges writes alone.
    Unnoticed,
    /// The store goes on without the isolated member, whose clients cannot write.
    ShutOut,
    /// The writes have stopped and resumed.
    Resumed,
}

/// Judges a fault that began at `from`. `is_cut_off` says whether a client's first server is
/// the isolated one.
pub fn reaction(recorder: &Recorder, from: Nanos, is_cut_off: impl Fn(u64) -> bool) -> Reaction {
    let now = recorder.now();
    recorder.since(from.saturating_sub(nanos(RECENT)), |operations| judge(operations, from, now, is_cut_off))
}

/// Returns the clients for which a write has begun after `from`, and has been acknowledged.
pub fn writers_since(recorder: &Recorder, from: Nanos) -> BTreeSet<u64> {
    recorder.since(from, |operations| {
        let writes = operations.iter().filter(|write| write.call >= from && is_acknowledged_write(write));
        writes.map(|write| write.session).collect()
    })
}

/// The `operations` are in the order of their answers, and begin shortly before the partition.
fn judge(operations: &[Operation], from: Nanos, now: Nanos, is_cut_off: impl Fn(u64) -> bool) -> Reaction {
    let writes = Vec::from_iter(operations.iter().filter(|operation| is_acknowledged_write(operation)));
    let (before, during) = operations.split_at(operations.partition_point(|operation| operation.ret < from));

    // The errors of a client that could not write before say nothing about the partition.
    let earlier_writers = sessions(writes.iter().filter(|write| write.ret < from));
    let is_news =
        |operation: &&Operation| is_error(operation) && earlier_writers.contains(&operation.session);
    let errors = Vec::from_iter(during.iter().filter(is_news));

    let was_calm = earlier_writers.len() > 1 && earlier_writers.is_subset(&working_clients(before));
    if has_outage_ended(&writes, &errors) || (was_calm && have_all_moved(&earlier_writers, &writes, &errors))
    {
        return Reaction::Resumed;
    }

    let lately = now - nanos(IDLE_MIN).min((now - from) / 2);
    let writers = sessions(writes.iter().filter(|write| write.ret >= lately));
    if writers.is_empty() {
        Reaction::Stopped
    } else if writers.into_iter().any(is_cut_off) {
        Reaction::Unnoticed
    } else {
        Reaction::ShutOut
    }
}

fn sessions<'a>(operations: impl Iterator<Item = &'a &'a Operation>) -> BTreeSet<u64> {
    operations.map(|operation| operation.session).collect()
}

fn is_error(operation: &Operation) -> bool {
    !operation.is_ok() && has_suffered(operation) && operation.part.as_deref() != Some(Part::Lock.name())
}

/// Returns whether there is an outage between two of the writes.
fn has_outage_ended(writes: &[&Operation], errors: &[&Operation]) -> bool {
    writes.windows(2).any(|pair| {
        let (stopped, resumed) = (pair[0].ret, pair[1].ret);
        let has_error = || errors.iter().any(|error| error.call < resumed && error.ret > stopped);

        let pause = resumed.saturating_sub(stopped);
        pause >= nanos(STALL_MIN) || (pause >= nanos(OUTAGE_MIN) && has_error())
    })
}

/// Recognizes a failover that is too quick for an outage: all `writers` got their first error together, and then a write
/// succeeded.
fn have_all_moved(writers: &BTreeSet<u64>, writes: &[&Operation], errors: &[&Operation]) -> bool {
    let first_error =
        |writer: &u64| errors.iter().find(|error| error.session == *writer).map(|error| error.ret);
    let Some(mut times) = writers.iter().map(first_error).collect::<Option<Vec<Nanos>>>() else {
        return false;
    };
    times.sort_unstable();

    let (Some(&first), Some(&last)) = (times.first(), times.last()) else { return false };
    last - first <= nanos(RECENT) && writes.iter().any(|write| write.call > last)
}

#[cfg(test)]
mod tests {
    use quorate_check::history::{Action, Outcome};

    use super::*;

    const STEP: Nanos = 500_000_000;

    /// In each half second, a client's write succeeds (+), fails (-) or is under way (.). The partition begins after a
    /// second, and isolates the first client's server.
    fn reaction(clients: [&str; 3]) -> Reaction {
        let mut operations = Vec::new();
        for (session, row) in (1..).zip(clients) {
            let mut call = 0;
            for (step, outcome) in (0..).zip(row.chars()).filter(|(_, outcome)| *outcome != '.') {
                operations.push(Operation {
                    index: 0,
                    process: 0,
                    session,
                    part: None,
                    call,
                    ret: step * STEP + 1,
                    action: Action::Write { key: "a".into(), value: "1".into() },
                    outcome: if outcome == '+' { Outcome::Ok } else { Outcome::Unknown("no".into()) },
                    level: None,
                    seen: None,
                });
                call = (step + 1) * STEP;
            }
        }

        operations.sort_by_key(|operation| operation.ret);
        judge(&operations, 2 * STEP, clients[0].len() as u64 * STEP, |session| session == 1)
    }

    #[test]
    fn only_writes_that_stop_and_resume_are_a_sign_of_a_failover() {
        for (what, clients, expected) in [
            ("an election", ["++--------", "++.-.+++++", "++...+++++"], Reaction::Resumed),
            ("clients that wait", ["++......++", "++......++", "++......++"], Reaction::Resumed),
            ("a quick handover", ["++++-+++++", "+++++-++++", "++++-+++++"], Reaction::Resumed),
            ("a follower", ["++--------", "++++++++++", "++++++++++"], Reaction::ShutOut),
            ("a leader without a majority", ["++--------", "++--------", "++........"], Reaction::Stopped),
            ("a leader that goes on alone", ["++++++++++", "++--------", "++--------"], Reaction::Unnoticed),
            ("a busy machine", ["+++...++++", "+++...++++", "+++...++++"], Reaction::Unnoticed),
            (
                "a busy machine and a refused client",
                ["+++...++++", "----------", "+++...++++"],
                Reaction::Unnoticed,
            ),
            ("scattered errors", ["++-+++++++", "+++++-++++", "++++++++-+"], Reaction::Unnoticed),
            ("constant errors", ["+-+-+-+-+-", "-+-+-+-+-+", "+-+-+-+-+-"], Reaction::Unnoticed),
            ("a late start", ["-------+++", "-------+++", "-------+++"], Reaction::Unnoticed),
        ] {
            assert_eq!(reaction(clients), expected, "{what}");
        }
    }
}
