//! Compact columns of numbers and strings.

use serde::{Serialize, Serializer, ser::SerializeMap};

/// The base-64 digits. None of these characters needs to be escaped in JSON or HTML.
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The values of one field across many rows. It is serialized in the shortest of three forms: a
/// string with one digit per number, the differences between neighbours as `{"d": […]}`, or the
/// numbers themselves.
#[derive(Debug, PartialEq, Eq)]
pub enum Column {
    /// Numbers below 64, one digit each.
    Small(String),
    /// Differences from the previous number. The first is relative to 0.
    Delta(Vec<i64>),
    Plain(Vec<u64>),
}

impl Column {
    /// Chooses the shortest form.
    pub fn new(values: Vec<u64>) -> Column {
        let digit = |value: &u64| DIGITS.get(usize::try_from(*value).ok()?).map(|digit| char::from(*digit));
        if let Some(text) = values.iter().map(digit).collect::<Option<String>>() {
            return Column::Small(text);
        }

        let mut before = 0;
        let delta = |value: &u64| value.wrapping_sub(std::mem::replace(&mut before, *value)).cast_signed();
        let deltas: Vec<i64> = values.iter().map(delta).collect();

        let plain: usize = values.iter().map(|value| width(*value)).sum();
        let sign = |value: i64| usize::from(value < 0);
        let short: usize = deltas.iter().map(|value| width(value.unsigned_abs()) + sign(*value)).sum();
        if short < plain { Column::Delta(deltas) } else { Column::Plain(values) }
    }
}

/// Returns the number of decimal digits.
fn width(value: u64) -> usize {
    value.checked_ilog10().map_or(1, |log| log as usize + 1)
}

impl FromIterator<u64> for Column {
    fn from_iter<I: IntoIterator<Item = u64>>(values: I) -> Column {
        Column::new(values.into_iter().collect())
    }
}

impl Serialize for Column {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Column::Small(text) => to.serialize_str(text),
            Column::Plain(values) => to.collect_seq(values),
            Column::Delta(values) => {
                let mut map = to.serialize_map(Some(1))?;
                map.serialize_entry("d", values)?;
                map.end()
            }
        }
    }
}

/// Interned strings, referenced by index.
#[derive(Debug, Default)]
pub struct Interner {
    indices: std::collections::HashMap<String, u64>,
    texts: Vec<String>,
}

impl Interner {
    pub fn index(&mut self, text: &str) -> u64 {
        if let Some(index) = self.indices.get(text) {
            return *index;
        }
        let index = self.texts.len() as u64;
        self.indices.insert(text.to_owned(), index);
        self.texts.push(text.to_owned());
        index
    }
}

impl Serialize for Interner {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.texts.serialize(to)
    }
}
