//! JSON encoding that keeps integers exact in every parser.
//!
//! jq, JavaScript and many others read numbers as doubles, which are exact only up to 2^53. Larger
//! integers are therefore written as strings of digits, and accepted in that form. Strings are safe to show in a
//! terminal.

#[allow(missing_docs, reason = "only this workspace uses the module")]
pub mod objects;

use std::{fmt, io};

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::ser::{Formatter, Serializer};

use crate::terminal::is_control;

/// The largest integer that is written as a number: JavaScript's `Number.MAX_SAFE_INTEGER`.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// Writes a value as JSON on one line, without a trailing newline. Integers above 2^53 - 1 become strings.
/// Map keys must be strings.
///
/// # Errors
/// Fails if `out` returns an error.
pub fn write(out: impl io::Write, value: &(impl Serialize + ?Sized)) -> io::Result<()> {
    value.serialize(&mut Serializer::with_formatter(out, Portable)).map_err(io::Error::from)
}

struct Portable;

impl Formatter for Portable {
    fn write_u64<W: io::Write + ?Sized>(&mut self, out: &mut W, value: u64) -> io::Result<()> {
        if value > NUMBER_MAX { write!(out, "\"{value}\"") } else { write!(out, "{value}") }
    }

    fn write_u128<W: io::Write + ?Sized>(&mut self, out: &mut W, value: u128) -> io::Result<()> {
        if value > NUMBER_MAX.into() { write!(out, "\"{value}\"") } else { write!(out, "{value}") }
    }

    /// JSON requires escapes only below U+0020, but a terminal acts on other characters too.
    fn write_string_fragment<W: io::Write + ?Sized>(&mut self, out: &mut W, text: &str) -> io::Result<()> {
        if text.is_ascii() && !text.contains('\x7f') {
            return out.write_all(text.as_bytes());
        }
        let mut written = 0;
        for (at, c) in text.char_indices().filter(|(_, c)| is_control(*c)) {
            write!(out, "{}\\u{:04x}", &text[written..at], u32::from(c))?;
            written = at + c.len_utf8();
        }
        out.write_all(&text.as_bytes()[written..])
    }
}

/// An integer that may be given as a number or as a string of digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Number(pub u64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Number;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a non-negative integer")
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Number, E> {
                Ok(Number(number))
            }

            /// JSON has one kind of number, so 2500.0 is an integer. From 2^53, it may have been rounded.
            fn visit_f64<E: de::Error>(self, number: f64) -> Result<Number, E> {
                let is_exact = number.fract() == 0.0 && (0.0..2f64.powi(53)).contains(&number);
                is_exact
                    .then_some(Number(number as u64))
                    .ok_or_else(|| E::invalid_type(de::Unexpected::Float(number), &self))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Number, E> {
                let number = text.parse().map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))?;
                Ok(Number(number))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

/// Deserializes a field of type `u64`, `Option<u64>` or `Vec<u64>`, for serde's `deserialize_with`.
///
/// # Errors
/// Fails if the input is neither a number nor a string of digits.
pub fn number<'de, D: Deserializer<'de>, T: FromNumbers>(deserializer: D) -> Result<T, D::Error> {
    T::Numbers::deserialize(deserializer).map(T::from_numbers)
}

/// A type that [`number`] can read.
pub trait FromNumbers {
    /// The same type with [`Number`] instead of `u64`.
    type Numbers: for<'de> Deserialize<'de>;

    /// Unwraps the numbers.
    fn from_numbers(numbers: Self::Numbers) -> Self;
}

impl FromNumbers for u64 {
    type Numbers = Number;

    fn from_numbers(number: Number) -> u64 {
        number.0
    }
}

impl FromNumbers for Option<u64> {
    type Numbers = Option<Number>;

    fn from_numbers(number: Option<Number>) -> Option<u64> {
        number.map(|number| number.0)
    }
}

impl FromNumbers for Vec<u64> {
    type Numbers = Vec<Number>;

    fn from_numbers(numbers: Vec<Number>) -> Vec<u64> {
        numbers.into_iter().map(|number| number.0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_that_a_double_cannot_hold_are_strings() {
        let numbers = [0, NUMBER_MAX, NUMBER_MAX + 1, u64::MAX];
        let mut text = Vec::new();
        write(&mut text, &(numbers, u128::MAX, -1, 0.5)).expect("writing to a Vec cannot fail");
        let expected = r#"[[0,9007199254740991,"9007199254740992","18446744073709551615"],"340282366920938463463374607431768211455",-1,0.5]"#;
        assert_eq!(str::from_utf8(&text), Ok(expected));
        let read: (Vec<Number>, serde::de::IgnoredAny, i64, f64) =
            serde_json::from_slice(&text).expect("JSON");
        assert_eq!(read.0, numbers.map(Number));
    }

    #[test]
    fn a_string_cannot_control_a_terminal_and_reads_back_unchanged() {
        let (stored, mut text) = (["ä\u{9b}2J\u{202e}\x1bz", "\x7f"], Vec::new());
        write(&mut text, &stored).expect("writing to a Vec cannot fail");
        assert_eq!(str::from_utf8(&text), Ok(r#"["ä\u009b2J\u202e\u001bz","\u007f"]"#));
        assert_eq!(serde_json::from_slice::<[String; 2]>(&text).expect("JSON"), stored);
    }

    #[test]
    fn negative_and_malformed_numbers_are_rejected() {
        for text in ["-1", "1.5", "\"\"", "\"-1\"", "\"0x1\"", "true", "\"18446744073709551616\""] {
            let read = serde_json::from_str::<Number>(text);
            assert!(read.is_err_and(|error| error.to_string().contains("a non-negative integer")), "{text}");
        }
    }
}
