//! Tests initial values, and the message that suggests them.

use quorate_check::{Options, Verdict};

use crate::forms::{calls, check, load};

fn verdict(file: &str, settings: &str) -> Result<Verdict, String> {
    let mut recording = load(file);
    recording.set_initial(&settings.split(" --initial ").map(String::from).collect::<Vec<_>>())?;
    Ok(recording.check(&Options::default()).verdict())
}

fn suggestion(file: &str) -> Option<String> {
    let why = check(file).witness().unwrap().why.clone();
    why.split_once(" --initial ").map(|(_, settings)| settings.into())
}

#[test]
fn the_suggested_values_make_the_history_valid() {
    for (script, expected) in [
        ("read nil -> 0; write 1; read nil -> 1", "0"),
        ("cas [0 1]; write 0", "0"),
        (
            "read [:x nil] -> [:x 1]; read [:y nil] -> [:y :a]; read [:z nil]; write [:z 2]",
            ":x=1 --initial :y=:a",
        ),
        ("read nil -> 10; add 1; read nil -> 11", "10"),
        (r#"get nil -> "a"; append "b"; get nil -> "ab""#, "a"),
    ] {
        assert_eq!(suggestion(&calls(script)).as_deref(), Some(expected), "{script}");
        assert_eq!(verdict(&calls(script), expected), Ok(Verdict::Ok), "{script}");
    }
}

#[test]
fn nothing_is_suggested_if_no_initial_value_would_help() {
    for script in [
        "write 1; read nil -> 0",
        "read nil; read nil -> 0",
        "read nil -> 0; read nil -> 1",
        "add 1; read nil -> 2",
    ] {
        assert_eq!(suggestion(&calls(script)), None, "{script}");
    }
}

#[test]
fn an_initial_value_holds_from_the_start_until_the_first_write() {
    assert_eq!(verdict(&calls("write 1; read nil -> 0"), "0"), Ok(Verdict::Violated));
    let missing = r#"{"quorate_history":1,"complete":true}
        {"index":0,"process":0,"f":"read","key":"a","call":0,"ret":0,"outcome":"ok","found":null}"#;
    assert_eq!(verdict(missing, "0"), Ok(Verdict::Violated));
    assert_eq!(verdict(missing, "0 --initial a=nil"), Ok(Verdict::Void));
}

#[test]
fn a_value_that_cannot_apply_is_refused() {
    for (script, settings, expected) in [
        ("read [:x nil]", "y=1", "no key \"y\"; its keys include :x"),
        ("read [:x nil]", "x=1 --initial :x=2", "the second value for :x"),
        ("incr nil", "many", "a counter begins at an integer"),
        ("add 1; read nil -> #{1}", "0", "only registers, counters and strings"),
    ] {
        let error = verdict(&calls(script), settings).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
