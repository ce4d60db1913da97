use std::time::Duration;

use jiff::{Timestamp, tz::TimeZone};

use super::*;

/// 2026-05-31 14:05:00 UTC.
const MEANT_MS: u64 = 1_780_236_300_000;

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

/// Parses a time that is typed an hour after [`MEANT_MS`].
fn parse(text: &str, host_zone: &str) -> Result<TypedTime, String> {
    let now = Timestamp::from_millisecond(MEANT_MS as i64 + 3_600_000).unwrap();
    TypedTime::parse_at(text, now, &Ok(TimeZone::posix(host_zone).unwrap()))
}

fn why_ambiguous(text: &str, host_zone: &str) -> String {
    match parse(text, host_zone) {
        Ok(TypedTime::Ambiguous(why)) => why,
        other => panic!("{text} is read as {other:?}"),
    }
}

#[test]
fn a_time_with_a_zone_means_the_same_on_every_host() {
    for text in [
        "2026-05-31T14:05:00Z",
        "2026-05-31t14:05:00.000z",
        "2026-05-31 14:05 UTC",
        "2026-05-31 14:05:00 GMT",
        "2026-05-31T16:05+02:00",
        "2026-05-31 16:05 +02",
        "2026-05-31 16:05 UTC+2",
        "2026-05-31 08:35:00 -0530",
        "2026-05-31 14:05:00 +0000 UTC",
        "2026-05-31T16:05:00+02:00[Europe/Berlin]",
        "14:05 UTC",
        "9:05 -05:00",
        "today 14:05Z",
        "yesterday 23:05+09:00",
        "@1780236300",
    ] {
        for host_zone in ["UTC0", BERLIN] {
            assert_eq!(parse(text, host_zone), Ok(TypedTime::At(MEANT_MS)), "{text}");
        }
    }
}

#[test]
fn a_time_may_be_relative() {
    for (text, seconds) in [("10m ago", 600), ("1h 30m ago", 5400), ("2 minutes AGO", 120), ("now", 0)] {
        assert_eq!(parse(text, BERLIN), Ok(TypedTime::Ago(Duration::from_secs(seconds))), "{text}");
    }
    assert_eq!(parse("10m", BERLIN), Err("write \"10m ago\"".to_owned()));
}

#[test]
fn a_time_without_a_zone_is_clear_only_on_a_host_in_utc() {
    for text in ["2026-05-31 14:05", "14:05"] {
        assert_eq!(parse(text, "UTC0"), Ok(TypedTime::At(MEANT_MS)), "{text}");
        assert!(why_ambiguous(text, BERLIN).contains("has no zone"), "{text}");
    }

    for text in ["2026-05-31 16:05 local", "16:05 CEST"] {
        assert_eq!(parse(text, BERLIN), Ok(TypedTime::At(MEANT_MS)), "{text}");
    }
}

#[test]
fn a_time_with_several_meanings_or_none_is_not_guessed() {
    for (text, reason) in [
        ("2026-10-25 02:30 local", "showed twice 2026-10-25 02:30:00: write +02 or +01"),
        ("2026-03-29 02:30 local", "skipped"),
        ("2026-05-31 16:05 CET", "not this host's zone"),
        ("2026-05-31 09:05 CST", "not this host's zone"),
        ("2026-05-31", "add the time of day"),
        ("yesterday", "add the time of day"),
    ] {
        let why = why_ambiguous(text, BERLIN);
        assert!(why.contains(reason), "{text}: {why}");
    }

    let [Ok(TypedTime::At(first)), Ok(TypedTime::At(second))] =
        ["2026-10-25 02:30 CEST", "2026-10-25 02:30 CET"].map(|text| parse(text, BERLIN))
    else {
        panic!("the abbreviation does not settle a time that occurs twice");
    };
    assert_eq!(second - first, 3_600_000);
}

#[test]
fn other_text_is_refused() {
    for text in [
        "",
        "ago",
        "10 ago",
        "1780236300",
        "31.05.2026 14:05",
        "2026-02-30 14:05Z",
        "2026-05-31 25:05Z",
        "2026-05-31 14:05+24:00",
        "2026-05-31 14:05+2:5",
        "2026-05-31 14:05+-2",
        "2026-05-31 2:05 pm",
        "2026-05-31 2:05 PM UTC",
        "2026-05-31 14:05 Mars/Olympus",
        "2026-05-3\u{e9} 14:05",
    ] {
        assert!(parse(text, "UTC0").is_err(), "{text}");
    }
}

/// Revision 10 was the newest from second 100 to 200, and revision 20 at second 205. It is now second 210.
fn timeline() -> Timeline {
    Timeline::new([(10, 100_000), (10, 200_000), (20, 205_000)], 22, 210_000)
}

#[test]
fn a_revision_lies_between_the_known_times_around_it() {
    let seconds =
        |earliest: Option<u64>, latest: u64| TimeRange::new(earliest.map(|it| it * 1000), latest * 1000);
    assert_eq!(
        [3, 10, 11, 20, 21, 99].map(|revision| timeline().time_of(revision)),
        [
            seconds(None, 100),
            seconds(None, 100),
            seconds(Some(200), 205),
            seconds(Some(200), 205),
            seconds(Some(205), 210),
            seconds(Some(205), 210),
        ]
    );
}

#[test]
fn a_time_selects_no_revision_that_may_be_later() {
    let select = |second: u64| {
        let selection = timeline().select(TypedTime::At(second * 1000)).unwrap();
        (selection.revision, selection.doubtful.count())
    };
    assert_eq!(
        [100, 150, 202, 205, 207, 210, 215].map(select),
        [(10, 0), (10, 0), (10, 10), (20, 0), (20, 2), (22, 0), (22, 0)]
    );
}

#[test]
fn a_selection_names_the_revisions_that_may_be_earlier() {
    let left_out =
        |seconds| timeline().select(TypedTime::Ago(Duration::from_secs(seconds))).unwrap().left_out();
    assert!(left_out(8).unwrap().contains("leaves out revisions 11..20, "));
    assert_eq!(left_out(60), None);
}

#[test]
fn a_time_outside_the_known_ones_is_rejected() {
    for (second, why) in [(99, "is too old"), (216, "is in the future")] {
        let error = timeline().select(TypedTime::At(second * 1000)).unwrap_err();
        assert!(error.contains(why) && error.contains("00:01:40 UTC to 1970-01-01 00:03:30 UTC"), "{error}");
    }
}

#[test]
fn words_claim_no_more_than_the_range() {
    let ago = |most: Option<u64>, least: u64| {
        TimeRange::new(most.map(|seconds| MEANT_MS - seconds * 1000), MEANT_MS - least * 1000).ago(MEANT_MS)
    };
    assert_eq!(ago(Some(6), 3), "3s to 6s ago");
    assert_eq!(ago(Some(730), 725), "12m ago");
    assert_eq!(ago(Some(4000), 725), "12m to 67m ago");
    assert_eq!(ago(Some(200_000), 5), "5s to 3d ago");
    assert_eq!(ago(None, 3600), "before 2026-05-31 13:05:00 UTC, over 60m ago");

    let range = |earliest_ms| TimeRange::new(Some(earliest_ms), MEANT_MS + 1).to_string();
    assert_eq!(range(MEANT_MS - 1), "2026-05-31 14:04:59 to 14:05:01 UTC");
    assert_eq!(range(MEANT_MS - 86_400_000), "2026-05-30 14:05:00 to 2026-05-31 14:05:01 UTC");
}

#[test]
fn an_unreadable_host_zone_fails_only_the_times_that_need_it() {
    let parse = |text| TypedTime::parse_at(text, Timestamp::UNIX_EPOCH, &Err("no zone".to_owned()));
    for text in ["14:05", "14:05 local", "14:05 CEST"] {
        assert_eq!(parse(text), Err("no zone".to_owned()), "{text}");
    }
    for text in ["10m ago", "14:05 UTC", "14:05+02:00", "@1780236300"] {
        assert!(parse(text).is_ok(), "{text}");
    }
}
