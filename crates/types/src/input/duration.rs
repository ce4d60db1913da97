//! Durations such as `500ms`, `1.5s` and `1h30m`.

use std::{iter, time::Duration};

use humantime_serde::re::humantime::{DurationError, parse_duration};

use super::unquote;

const FORM: &str = "write a number and a unit (ms, s, m, h or d), such as 500ms, 1.5s or 1h30m";

/// Parses a duration. Units may be in either case.
///
/// # Errors
/// Fails with the cause and the remedy. A number without a unit is refused, except 0: etcd's options mean
/// milliseconds, seconds or hours by it. So is the unit `M`, which could mean minutes or months, except in a form such
/// as `1H30M`.
pub fn parse(text: &str) -> Result<Duration, String> {
    let text = unquote(text);
    // `humantime` would read `1 30m` as 130 minutes.
    let (words, is_digit) = (text.split_whitespace(), |c: char| c.is_ascii_digit());
    if words
        .clone()
        .zip(words.skip(1))
        .any(|(left, right)| left.ends_with(is_digit) && right.starts_with(is_digit))
    {
        return Err(format!("{text:?} has a space between digits: {FORM}"));
    }

    let parsed = parse_duration(text).or_else(|_| parse_duration(&respelled(text)));
    if parsed.is_ok() && has_ambiguous_unit(text) {
        return Err(format!("in {text}, M could mean minutes or months: write m for minutes, or months"));
    }

    parsed.map_err(|error| match error {
        _ if text.starts_with('-') => "a duration cannot be negative".to_owned(),
        _ if text.bytes().all(|b| b.is_ascii_digit() || b == b'.') && text.parse::<f64>().is_ok() => {
            format!("{text} has no unit: write {text}ms, {text}s, {text}m or {text}h")
        }
        DurationError::UnknownUnit { unit, .. } if !unit.is_empty() => {
            format!("{unit:?} is not a unit of time: {FORM}")
        }
        DurationError::NumberOverflow => format!("{text} is too long, or has too many decimals"),
        _ => format!("{text:?} is not a duration: {FORM}"),
    })
}

/// Whether `text` has the unit `M` anywhere but directly after `H`. `humantime` would read it as months.
fn has_ambiguous_unit(text: &str) -> bool {
    let units = text.split(|c: char| !c.is_alphabetic()).filter(|unit| !unit.is_empty());
    let previous = iter::once("").chain(units.clone());
    units.zip(previous).any(|(unit, previous)| unit == "M" && previous != "H")
}

/// Rewrites the forms that `humantime` does not know: capitals, Greek mu, a sign, and `.5`.
fn respelled(text: &str) -> String {
    let text = text.strip_prefix('+').unwrap_or(text).to_ascii_lowercase().replace('\u{3bc}', "\u{b5}");
    if text.starts_with('.') { format!("0{text}") } else { text }
}
