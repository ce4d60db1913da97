//! Parsers for values that several commands accept.

use std::{num::ParseIntError, time::Duration};

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
pub use quorate_types::input::duration::parse as duration;
use quorate_types::{Level, input::level::ALIASES};

use crate::note;

/// Returns a parser that maps each name in `values` to its value.
pub fn one_of<T, const N: usize>(values: [(&'static str, T); N]) -> impl TypedValueParser<Value = T>
where
    T: Copy + Send + Sync + 'static,
{
    let value = move |name: String| values.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    PossibleValuesParser::new(values.map(|(name, _)| name))
        .try_map(move |name| value(name).ok_or("unknown name"))
}

/// Returns the parser of a consistency level. It also accepts the aliases, but does not list them.
pub fn level() -> impl TypedValueParser<Value = Level> {
    let listed = Level::ALL.map(|level| PossibleValue::new(level.name()));
    let aliases = ALIASES.map(|(name, _)| PossibleValue::new(name).hide(true));
    PossibleValuesParser::new(listed.into_iter().chain(aliases)).try_map(|name| name.parse::<Level>())
}

/// Parses the id of a lease: decimal as Quorate prints it, or hexadecimal as in etcdctl and in the keys of locks. Those
/// have 16 digits, and differ from a decimal id by a leading zero or a letter.
pub fn lease_id(text: &str) -> Result<u64, ParseIntError> {
    let is_hex = text.len() == 16 && (text.starts_with('0') || text.contains(char::is_alphabetic));
    if let Some(digits) = text.strip_prefix("0x").or(is_hex.then_some(text)) {
        return u64::from_str_radix(digits, 16);
    }
    if text.len() == 14 && text.starts_with("1000") {
        note(format_args!("the lease id {text} is read as decimal: if it is hexadecimal, write 0x{text}"));
    }
    // Scripts that read JSON numbers as doubles add a `.0`. From 2^53, they may also have rounded the id.
    let exact = text.strip_suffix(".0").and_then(|whole| whole.parse().ok()).filter(|id| *id < 1 << 53);
    exact.map_or_else(|| text.parse(), Ok)
}

/// Parses a duration and rejects zero.
pub fn positive_duration(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("must be longer than 0".into()),
        time => Ok(time),
    }
}
