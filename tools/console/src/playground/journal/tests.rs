//! Long runs in compressed time: the tests make up the calls, and the real checker judges them.

use quorate_check::{
    Verdict,
    format::{self, jsonl},
    headline::Conclusion,
    history::{Found, Outcome, Seen},
};

use super::*;
use crate::playground::{cluster::Fault as Injected, judge::Judge};

const ROUND: Nanos = SECOND / 4;

/// A run in which round N writes the value N at revision N + 1.
struct Run {
    journal: SharedJournal,
    judge: Judge,
    round: u64,
}

impl Run {
    fn new() -> Run {
        Run { journal: SharedJournal::new(3), judge: Judge::default(), round: 0 }
    }

    /// Plays rounds in which n1 is current, while n2 and n3 return `eventual` reads of the values `stuck`.
    async fn play(&mut self, rounds: u64, stuck: [u64; 2]) {
        for _ in 0..rounds {
            self.round += 1;
            let action = Action::Write { key: COUNTER.into(), value: self.round.to_string().into() };
            let write = self.operation(action, None, self.round);
            self.journal.lock().begin_write(write.clone());
            self.journal.lock().end_write(write);
            self.read(Level::Linearizable, 1, self.round);
            self.read(Level::Eventual, 2, self.round.min(stuck[0]));
            self.read(Level::Eventual, 3, self.round.min(stuck[1]));
            if self.journal.lock().reads.len() >= READS_MAX {
                self.judge.rule(&self.journal).await;
            }
        }
        self.judge.rule(&self.journal).await;
    }

    fn read(&self, level: Level, member: NodeId, value: u64) {
        let found = Found { value: value.to_string().into(), mod_revision: value + 1, ..Found::default() };
        let action = Action::Read { key: COUNTER.into(), found: Some(Some(found)) };
        let read = self.operation(action, Some(level), value);
        self.journal.lock().end_read(read, Some((level.name(), member)), false);
    }

    fn operation(&self, action: Action, level: Option<Level>, value: u64) -> Operation {
        let index = self.journal.lock().next_number();
        let call = self.round * ROUND + index * 10;
        let (outcome, seen) = (Outcome::Ok, Some(Seen { revision: value + 1, ..Seen::default() }));
        Operation {
            index,
            process: index,
            session: index,
            part: None,
            call,
            ret: call + 5,
            action,
            outcome,
            level,
            seen,
        }
    }

    /// Checks the saved history as `quorate check` would.
    async fn verdict_of_saved_history(&self) -> Verdict {
        let mut file = Vec::new();
        jsonl::write(&self.judge.history(&self.journal).await.excerpt.history, &mut file).unwrap();
        quorate_check::check(&format::read(&file[..], None).unwrap(), &Default::default()).verdict()
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn after_more_than_an_hour_the_journal_is_no_larger_and_every_read_is_accounted_for() {
    let (mut run, rounds) = (Run::new(), 75 * 60 * SECOND / ROUND);
    run.play(rounds, [10, 3_000]).await;

    let ruling = run.judge.ruling();
    assert_eq!((ruling.verdict, ruling.why), (Some(Verdict::Ok), None));
    let (linearizable, eventual) = (ruling.levels["linearizable"], ruling.levels["eventual"]);
    assert_eq!((linearizable.reads, linearizable.stale), (rounds, 0));
    assert!(ruling.unchecked > 0, "the write of 10 has been dropped");
    assert_eq!(eventual.reads + ruling.unchecked, 2 * rounds);
    assert_eq!(eventual.stale + ruling.unchecked, (rounds - 10) + (rounds - 3_000));
    assert_eq!(run.verdict_of_saved_history().await, Verdict::Ok);

    let journal = run.journal.lock();
    assert!(journal.reads.len() < READS_MAX);
    assert_eq!((journal.writes.len(), journal.acknowledged.len()), (WRITES_MAX, WRITES_MAX));
}

#[tokio::test]
async fn a_violation_stays_in_the_verdict_and_can_be_saved_after_its_read_is_dropped() {
    let mut run = Run::new();
    run.play(10, [u64::MAX; 2]).await;
    run.read(Level::Linearizable, 2, 9);
    run.play(READS_MAX as u64 / 3, [u64::MAX; 2]).await;
    assert!(run.journal.lock().reads.iter().all(|read| read.missed.is_none()));

    let ruling = run.judge.ruling();
    assert_eq!((ruling.verdict, ruling.levels["linearizable"].stale), (Some(Verdict::Violated), 1));
    assert_eq!(run.verdict_of_saved_history().await, Verdict::Violated);
}

#[tokio::test]
async fn a_saved_excerpt_has_the_excused_reads_of_all_dropped_parts() {
    let mut run = Run::new();
    run.journal.lock().begin_fault(Injected::SlowClock { member: 2 }.describe());
    // An hour ahead of the journal's real clock.
    run.round = 3_600 * SECOND / ROUND;
    for _ in 0..2 {
        run.play(10, [u64::MAX; 2]).await;
        run.read(Level::Lease, 2, run.round - 1);
        run.play(READS_MAX as u64 / 3, [u64::MAX; 2]).await;
    }
    assert!(run.journal.lock().reads.iter().all(|read| read.missed.is_none()));

    let (ruling, saved) = (run.judge.ruling(), run.judge.history(&run.journal).await);
    let conclusion = Conclusion::new(&saved.excerpt.history, &saved.findings);
    let headline = Conclusion { operations: None, ..conclusion }.headline();
    assert_eq!(headline, ruling.conclusion.headline());
    assert!(headline.text.contains("2 stale"), "{}", headline.text);
    assert!(saved.excerpt.history.about.title.ends_with(&ruling.saves.unwrap()));
}

#[tokio::test]
async fn a_slow_clock_counts_until_its_member_has_proved_that_it_is_current() {
    let mut run = Run::new();
    let fault = run.journal.lock().begin_fault(Injected::SlowClock { member: 2 }.describe());
    run.journal.lock().end_fault(fault);
    // An hour ahead of the journal's real clock.
    run.round = 3_600 * SECOND / ROUND;
    run.play(1, [u64::MAX; 2]).await;
    assert_eq!(run.journal.lock().excerpt().history.faults[0].to, None);

    run.read(Level::Linearizable, 2, run.round);
    assert!(run.journal.lock().excerpt().history.faults[0].to.is_some());
}

#[tokio::test]
async fn a_stale_read_names_a_slow_clock_and_prefers_that_of_its_own_member() {
    let mut run = Run::new();
    run.play(2, [u64::MAX; 2]).await;
    let blamed = |member| {
        run.read(Level::Lease, member, 1);
        run.journal.lock().reads.back().unwrap().missed.as_ref().unwrap().slow_clock
    };
    let inject = |fault: Injected| run.journal.lock().begin_fault(fault.describe());

    inject(Injected::Isolate { member: 2 });
    assert_eq!(blamed(2), None);
    inject(Injected::SlowClock { member: 1 });
    assert_eq!(blamed(2), Some(1));
    inject(Injected::SlowClock { member: 2 });
    assert_eq!([blamed(1), blamed(2)], [Some(1), Some(2)]);
}

#[test]
fn endless_clicking_keeps_the_faults_in_force_and_drops_others() {
    let mut journal = Journal::new(3);
    journal.begin_fault(Injected::Regions.describe());
    for _ in 0..EVENTS_MAX + 10 {
        let id = journal.begin_fault(Injected::Pause { member: 1 }.describe());
        journal.end_fault(id);
    }
    assert_eq!(journal.faults().count(), EVENTS_MAX);
    assert_eq!(journal.faults().next().unwrap().what, "three regions");
}
