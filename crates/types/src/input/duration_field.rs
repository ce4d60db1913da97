//! Durations in settings, for `#[serde(with = "duration_field")]`. They are read with [`duration::parse`].

use std::{fmt, time::Duration};

pub use humantime_serde::serialize;
use serde::de::{self, Deserialize, Deserializer, Visitor};

use super::duration;

/// Reads a duration from a string.
///
/// # Errors
/// Fails with the cause and the remedy.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    deserializer.deserialize_str(Text)
}

/// The same functions for an `Option<Duration>`.
pub mod optional {
    pub use super::serialize;
    use super::{Deserialize, Deserializer, Duration};

    /// Reads a duration from a string, if there is one.
    ///
    /// # Errors
    /// Fails with the cause and the remedy.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        #[derive(serde::Deserialize)]
        #[serde(transparent)]
        struct Present(#[serde(deserialize_with = "super::deserialize")] Duration);

        Ok(Option::deserialize(deserializer)?.map(|Present(time)| time))
    }
}

struct Text;

impl Visitor<'_> for Text {
    type Value = Duration;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a duration")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Duration, E> {
        duration::parse(text).map_err(E::custom)
    }
}
