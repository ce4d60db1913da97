//! Sets of keys, as sorted ranges.

use quorate_types::KeyRange;

/// Ranges in order, none of which overlaps or touches another.
#[derive(Clone, Debug, Default)]
pub(super) struct RangeSet(Vec<KeyRange>);

impl RangeSet {
    /// Returns the range that contains `key`.
    pub fn around(&self, key: &[u8]) -> Option<&KeyRange> {
        let begun = self.0.partition_point(|range| *range.start <= *key);
        self.0[..begun].last().filter(|range| range.contains(key))
    }
}

impl<'a> FromIterator<&'a KeyRange> for RangeSet {
    /// Merges ranges that are ordered by their first keys.
    fn from_iter<T: IntoIterator<Item = &'a KeyRange>>(ranges: T) -> RangeSet {
        let mut merged: Vec<KeyRange> = Vec::new();
        for range in ranges {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| range.start <= end) => {
                    last.end = last.end.clone().zip(range.end.clone()).map(|(one, other)| one.max(other));
                }
                _ => merged.push(range.clone()),
            }
        }
        RangeSet(merged)
    }
}
