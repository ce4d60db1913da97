//! Transcripts of single decisions, and rules that hold for all of them. `crate::tests::timelines` shows whole calls.

use goldenscript::{Command, Context, Runner};
use proptest::prelude::*;

use super::*;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn search(began: Instant) -> Search {
    Search {
        began,
        deadline: began + ms(4000),
        patience: ms(100),
        waits_for_leader: false,
        is_directed: false,
        is_last_round: false,
        asked: began,
        fallback: None,
    }
}

/// Parses a list such as `dialling,advertised`. An attempt to connect started together with the search.
fn target(words: &str, began: Instant) -> TargetState {
    let has = |word| words.split(',').any(|other| other == word);
    let progress = match () {
        () if has("dialling") => Progress::Dialling(began),
        () if has("connected") => Progress::Connected,
        () if has("refused") => Progress::Failed,
        () => Progress::NotDialled,
    };
    let is_down = has("down") || has("refused");
    TargetState {
        progress,
        is_configured: !has("advertised"),
        is_tried: has("tried"),
        has_connection: has("connected") || has("open"),
        is_healthy: !(is_down || has("avoided") || has("leaderless")),
        is_leaderless: has("leaderless"),
        last_failed: is_down,
    }
}

/// Runs commands of the form `read at=MS [OPTION=VALUE …] "CANDIDATE" …`. The name says what kind of call searches.
struct Decisions;

impl Runner for Decisions {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn std::error::Error>> {
        let (began, mut args) = (Instant::now(), command.consume_args());
        let mut time = |key| args.take_key(key).map(|text| began + ms(text.parse().expect("milliseconds")));
        let now = time("at").ok_or("no time")?;
        let search = Search {
            waits_for_leader: command.name == "write",
            is_directed: command.name == "login",
            is_last_round: command.name == "last_round",
            asked: time("asked").unwrap_or(began),
            fallback: time("keep_until").map(|until| (0, until)),
            ..search(began)
        };
        let targets: Vec<_> = std::iter::from_fn(|| args.next_pos()).map(|it| target(it, began)).collect();
        Ok(match decide(&search, &targets, now) {
            Step::Dial(index) => format!("dial {index}"),
            Step::Ask(until) => format!("ask until {:?}", until - began),
            Step::Wait(until) => format!("wait until {:?}", until - began),
            Step::Keep(index, until) => format!("keep {index} until {:?}", until - began),
            Step::Use(index) => format!("use {index}"),
            Step::GiveUp => "give up".to_owned(),
        })
    }
}

#[test]
fn transcript() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/call/reach/decision/transcript.txt");
    goldenscript::run(&mut Decisions, path).expect("a script");
}

proptest! {
    #[test]
    fn a_search_uses_only_connections_and_never_waits_in_the_past_or_beyond_its_deadline(
        words in prop::collection::vec("(new|open|dialling|connected|refused)(,advertised)?(,tried)?(,down|,avoided|,leaderless)?", 1..6),
        (waits_for_leader, is_directed, is_last_round) in any::<(bool, bool, bool)>(),
        at in 0..5000u64,
    ) {
        let began = Instant::now();
        let mut search = Search { waits_for_leader, is_directed, is_last_round, ..search(began) };
        let mut targets: Vec<_> = words.iter().map(|words| target(words, began)).collect();
        let mut now = began + ms(at);
        for _ in 0..100 {
            match decide(&search, &targets, now) {
                Step::Dial(index) => {
                    prop_assert!(targets[index].progress == Progress::NotDialled);
                    let is_open = targets[index].has_connection;
                    targets[index].progress = if is_open { Progress::Connected } else { Progress::Dialling(now) };
                }
                Step::Ask(_) => search.asked = now,
                Step::Wait(until) => {
                    prop_assert!(now < until && until <= search.deadline);
                    now = until;
                }
                Step::Keep(index, until) => search.fallback = Some((index, until)),
                Step::Use(index) => {
                    prop_assert!(targets[index].progress == Progress::Connected);
                    return Ok(());
                }
                Step::GiveUp => {
                    prop_assert!(targets.iter().all(|target| !target.has_connection));
                    return Ok(());
                }
            }
        }
        prop_assert!(false, "the search does not end");
    }
}
