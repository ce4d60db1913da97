//! The table of endings, and the rules that hold for every combination of facts.

use super::{
    Interruption::{LockExpiring, Signal, Unhealthy},
    Notice::{EndedInTime, LockBroken},
    Release::{Broken, Confirmed, Gone, Unknown},
    *,
};

const NO_OVERLAP: &str = "the command had ended before the lock could expire";
const FOUND_ENDED: &str = "the processes that the watchdog found had exited in time";
const OVERLAP: &str = "another client may have held it at the same time";

/// Builds an ending from words. By default, a periodic command has exited with 0, in time, and the lock is released.
fn ending(facts: &str) -> HoldEnd {
    let mut ending =
        HoldEnd { is_periodic: !facts.contains("no-command"), release: Confirmed, ..HoldEnd::default() };
    let mut job = JobEnd { safe_until: Some(Instant::now()), ..JobEnd::default() };

    for fact in facts.split_whitespace() {
        match fact {
            "exit-7" => job.code = 7,
            "not-periodic" => ending.is_periodic = false,
            "seen-late" => job.safe_until = None,
            "leftover-ended" => job.leftover_was_ended = true,
            "signal-before-start" => ending.signal_before_start = Some("SIGTERM"),
            "unrecorded" => ending.is_unrecorded = true,
            "ctrl-c" => job.took_ctrl_c = true,
            "signal-pending" => job.holder_was_signalled = true,
            "stopped-on-signal" => ending.interruption = Some(Signal),
            "stopped-as-unhealthy" => ending.interruption = Some(Unhealthy),
            "stopped-for-lock" => ending.interruption = Some(LockExpiring),
            "watchdog-signalled" => job.watchdog_has_signalled = true,
            "watchdog-saw-end" => job.watchdog_notice = Some(EndedInTime),
            "watchdog-saw-break" => job.watchdog_notice = Some(LockBroken),
            "not-renewed" => ending.loss = Some(Loss::NotRenewed(None)),
            "key-deleted" => ending.loss = Some(Loss::KeyDeleted),
            "lease-ended" => ending.loss = Some(Loss::LeaseEnded),
            "release-unanswered" => ending.release = Unknown,
            "release-too-early" => ending.release = Broken,
            "release-too-late" => ending.release = Gone,
            "no-command" => {}
            unknown => panic!("{unknown} is no fact"),
        }
    }
    HoldEnd { job: (!facts.contains("no-command")).then_some(job), ..ending }
}

#[test]
fn each_ending_has_its_exit_code_its_message_and_its_count() {
    // The facts, the exit code, whether the run counts, and a part of the message about a loss.
    for (facts, code, counts, message) in [
        ("", 0, true, ""),
        ("exit-7", 7, false, ""),
        ("release-unanswered", 0, true, ""),
        // The command had exited by itself while the holder was stopped, and the lock has survived.
        ("watchdog-saw-end", 0, true, ""),
        ("stopped-on-signal", 1, false, ""),
        ("signal-pending", 1, false, ""),
        ("signal-pending exit-7", 7, false, ""),
        ("signal-pending not-periodic", 0, false, ""),
        ("leftover-ended", 1, true, ""),
        ("leftover-ended not-periodic", 0, true, ""),
        ("leftover-ended exit-7", 7, false, ""),
        ("leftover-ended signal-pending", 1, false, ""),
        // A signal has ended the wait for the last check, or for the record of the start.
        ("no-command signal-before-start", 1, false, ""),
        ("no-command signal-before-start release-too-late", 1, false, ""),
        // A signal, a refusal or the loss of the lock has ended the wait for the record of the success.
        ("unrecorded", 3, false, ""),
        ("unrecorded leftover-ended", 3, false, ""),
        ("unrecorded release-unanswered", 3, false, ""),
        ("unrecorded stopped-for-lock not-renewed release-unanswered", 3, false, NO_OVERLAP),
        ("ctrl-c", 130, false, ""),
        ("stopped-as-unhealthy", 3, false, ""),
        ("stopped-as-unhealthy signal-pending", 3, false, ""),
        ("stopped-for-lock not-renewed release-unanswered", 3, false, NO_OVERLAP),
        ("stopped-for-lock not-renewed", 3, false, NO_OVERLAP),
        ("stopped-for-lock not-renewed release-too-late", 3, false, NO_OVERLAP),
        ("stopped-for-lock not-renewed release-too-early", 3, false, OVERLAP),
        ("stopped-for-lock not-renewed seen-late", 3, false, OVERLAP),
        ("stopped-for-lock key-deleted", 3, false, OVERLAP),
        ("stopped-for-lock lease-ended", 3, false, OVERLAP),
        ("release-too-early", 3, false, OVERLAP),
        ("release-too-late", 3, false, NO_OVERLAP),
        ("stopped-as-unhealthy release-too-early", 3, false, OVERLAP),
        ("watchdog-signalled", 3, false, NO_OVERLAP),
        ("watchdog-signalled signal-pending", 3, false, NO_OVERLAP),
        ("watchdog-signalled watchdog-saw-end seen-late not-renewed", 3, false, FOUND_ENDED),
        ("watchdog-signalled watchdog-saw-end seen-late lease-ended", 3, false, OVERLAP),
        ("watchdog-signalled seen-late not-renewed", 3, false, OVERLAP),
        (
            "watchdog-signalled watchdog-saw-break release-unanswered",
            3,
            false,
            "lease was revoked; another client",
        ),
        ("no-command stopped-on-signal", 0, false, ""),
        ("no-command stopped-as-unhealthy", 3, false, ""),
        ("no-command stopped-for-lock not-renewed", 3, false, "another client may hold it now"),
    ] {
        let verdict = ending(facts).judge();
        assert_eq!((verdict.exit_code(), verdict.counts()), (code, counts), "{facts}");

        let said = if let Verdict::LockLost(why) = &verdict { why } else { "" };
        assert!(said.contains(message) && said.is_empty() == message.is_empty(), "{facts}: {said}");
    }
}

#[test]
fn no_combination_counts_an_interrupted_run_or_denies_a_possible_overlap() {
    let choices: [&[&str]; 11] = [
        &["", "exit-7"],
        &["", "leftover-ended"],
        &["", "unrecorded"],
        &["", "seen-late"],
        &["", "ctrl-c"],
        &["", "signal-pending"],
        &["", "stopped-on-signal", "stopped-as-unhealthy", "stopped-for-lock"],
        &["", "watchdog-signalled"],
        &["", "watchdog-saw-end", "watchdog-saw-break"],
        &["", "not-renewed", "key-deleted", "lease-ended"],
        &["", "release-unanswered", "release-too-early", "release-too-late"],
    ];
    let mut combinations = vec![String::new()];
    for choice in choices {
        let extend = |facts: &String| Vec::from_iter(choice.iter().map(|fact| format!("{facts} {fact}")));
        combinations = combinations.iter().flat_map(extend).collect();
    }

    for facts in combinations {
        let has_any = |words: &[&str]| words.iter().any(|word| facts.contains(word));
        let verdict = ending(&facts).judge();

        let is_spoiled = has_any(&["exit-7", "ctrl-c", "signal", "stopped", "release-too", "unrecorded"]);
        assert_eq!(verdict.counts(), !is_spoiled, "{facts}");
        assert_eq!(verdict.exit_code() == 0, !is_spoiled && !has_any(&["leftover-ended"]), "{facts}");

        let Verdict::LockLost(why) = verdict else { continue };
        let was_seen_gone = has_any(&["saw-break", "key-deleted", "lease-ended", "too-early"]);
        assert_eq!(why.contains(NO_OVERLAP), !was_seen_gone && !has_any(&["seen-late"]), "{facts}");
        assert!(!was_seen_gone || why.contains(OVERLAP), "{facts}");
    }
}
