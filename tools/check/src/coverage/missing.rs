//! The rows that a check could not judge, because they lack an optional field.

use std::collections::BTreeMap;

use super::Guarantee;
use crate::words;

/// Counts rows by the guarantee that needs the field, by the kind of row, and by the field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MissingFields(BTreeMap<Guarantee, BTreeMap<(&'static str, &'static str), u64>>);

impl MissingFields {
    pub fn add(&mut self, guarantee: Guarantee, row: &'static str, field: &'static str, count: u64) {
        *self.0.entry(guarantee).or_default().entry((row, field)).or_default() += count;
    }

    pub fn remove(&mut self, guarantee: Guarantee) {
        self.0.remove(&guarantee);
    }

    /// Returns a phrase such as "2 grants without `sure_until` and `token`", or `None` if no field is missing.
    pub fn in_words(&self, guarantee: Guarantee) -> Option<String> {
        let mut groups: BTreeMap<(&str, u64), Vec<String>> = BTreeMap::new();
        for ((row, field), count) in self.0.get(&guarantee)? {
            groups.entry((row, *count)).or_default().push(format!("`{field}`"));
        }

        let mut phrases = Vec::new();
        for ((row, count), fields) in groups {
            let (noun, qualifier) = row.split_at(row.find(' ').unwrap_or(row.len()));
            phrases.push(format!(
                "{}{qualifier} without {}",
                words::counted(count, noun),
                words::listed(&fields)
            ));
        }
        Some(phrases.join("; "))
    }
}
