//! The decision whether a wait for a lock continues: events in, steps out.

use super::errors::every_kind;
use crate::recipes::acquire::decision::{End, Event, Miss, Policy, Record, Step};

fn event(name: &str) -> Event {
    match name {
        "queued" => Event::Queued,
        "left" => Event::Left,
        "paused" => Event::Paused,
        "time_up" => Event::Ended(End::TimeUp),
        "stopped" => Event::Ended(End::Stopped),
        reason => {
            Event::Failed(every_kind().into_iter().find(|error| error.reason() == reason).expect("an error"))
        }
    }
}

fn describe(step: Step) -> String {
    match step {
        Step::Join => "join".to_owned(),
        Step::Pause(error) => format!("pause after {}", error.reason()),
        Step::GiveUp(Miss::KeptOut(error)) => format!("give up: kept out by {}", error.reason()),
        Step::GiveUp(Miss::Failed(error)) => format!("give up: failed with {}", error.reason()),
        Step::GiveUp(miss) => format!("give up: {miss:?}"),
    }
}

#[test]
fn decision() {
    let mut record = Record::default();
    super::run_script("decision", |command| {
        let words: Vec<_> = command.args.iter().map(ToString::to_string).collect();
        let has = |word: &str| words.iter().any(|given| given == word);
        match command.name.as_str() {
            "begin" => {
                let policy = Policy {
                    waits_for_cluster: has("waits_for_cluster"),
                    waits_for_space: has("waits_for_space"),
                    queues_again: has("queues_again"),
                };
                record = Record::new(policy, !has("embedded"));
            }
            _ => words.iter().for_each(|word| record.note(event(word))),
        }
        describe(record.next_step())
    });
}
