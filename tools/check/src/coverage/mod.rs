//! The status of each guarantee, and how many chances it had to fail. `check`, `torture` and the report all take a
//! status from here.
//!
//! A check that finds nothing proves little unless the history could have shown a violation. A *chance* is a
//! situation in which a faulty store or client would have been caught, such as a read after another client's write.
//! A guarantee without a chance or a violation is *not checked*. That does not change the verdict.
//!
//! A missing optional field must not hide a violation. A check that skips a row for that reason calls
//! `Coverage::lacks`, which names the guarantee and the field as not checked, even if other rows gave it chances.

pub(crate) mod fields;
mod guarantee;
pub(crate) mod keys;
mod missing;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};

use self::missing::MissingFields;
pub use self::{guarantee::Guarantee, status::Status};
use crate::Verdict;

/// The chances of each guarantee that concerns a history. A history without locks, for example, does not list the
/// guarantees of locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    chances: BTreeMap<Guarantee, u64>,
    /// The guarantees that did not hold, each as [`Status::Violated`] or [`Status::Excused`].
    breaches: BTreeMap<Guarantee, Status>,
    /// Why a guarantee has no chance, and what to do about that.
    explanations: BTreeMap<Guarantee, String>,
    missing_fields: MissingFields,
    omissions: Vec<String>,
}

impl Coverage {
    /// Counts chances of a guarantee. With a count of 0, the guarantee is only listed.
    pub fn add(&mut self, guarantee: Guarantee, count: u64) {
        *self.chances.entry(guarantee).or_default() += count;
    }

    /// Lists guarantees, so that those without a chance are reported.
    pub(crate) fn list(&mut self, guarantees: &[Guarantee]) {
        for guarantee in guarantees {
            self.add(*guarantee, 0);
        }
    }

    /// Records that `count` rows could hide a violation of these guarantees, because they lack a field. `row` describes
    /// one of them, and begins with a noun.
    pub(crate) fn lacks(
        &mut self,
        guarantees: &[Guarantee],
        count: usize,
        row: &'static str,
        field: &'static str,
    ) {
        if count == 0 {
            return;
        }
        self.list(guarantees);
        for guarantee in guarantees {
            self.missing_fields.add(*guarantee, row, field, count as u64);
        }
    }

    /// Stops naming missing fields, for a recorder whose user cannot add them.
    pub fn ignore_missing_fields(&mut self) {
        self.missing_fields = MissingFields::default();
    }

    /// Records that a guarantee did not hold. A violation outweighs any number of excused ones.
    pub(crate) fn breach(&mut self, guarantee: Guarantee, status: Status) {
        let known = self.breaches.entry(guarantee).or_insert(status);
        *known = status.max(*known);
    }

    /// Removes a guarantee and its chances, because it does not concern what was tested.
    pub fn remove(&mut self, guarantee: Guarantee) {
        self.chances.remove(&guarantee);
        self.missing_fields.remove(guarantee);
    }

    /// Lists a guarantee as not checked, whatever was counted, because the test could not have seen it fail.
    pub fn rule_out(&mut self, guarantee: Guarantee, why: &str) {
        self.chances.insert(guarantee, 0);
        self.explanations.insert(guarantee, why.to_owned());
    }

    /// Adds to each guarantee without a chance what the user can do about that.
    pub fn advise(&mut self, remedy: impl Fn(Guarantee) -> String) {
        for guarantee in self.unchecked().collect::<Vec<_>>() {
            let explain = || format!("no {}; {}", guarantee.chance(), remedy(guarantee));
            self.explanations.entry(guarantee).or_insert_with(explain);
        }
    }

    /// Names something else that the verdict does not cover.
    pub fn omit(&mut self, what: String) {
        self.omissions.push(what);
    }

    /// Returns the status of a guarantee in a check with this verdict.
    pub fn status(&self, guarantee: Guarantee, verdict: Verdict) -> Status {
        match self.breaches.get(&guarantee) {
            Some(status) => *status,
            None if self.count(guarantee) == 0 => Status::NotChecked,
            None if verdict == Verdict::Ok => Status::Kept,
            None => Status::Undecided,
        }
    }

    fn count(&self, guarantee: Guarantee) -> u64 {
        self.chances.get(&guarantee).copied().unwrap_or(0)
    }

    /// Returns whether the guarantee had a chance to fail, or has failed.
    pub(crate) fn is_checked(&self, guarantee: Guarantee) -> bool {
        self.count(guarantee) > 0 || self.breaches.contains_key(&guarantee)
    }

    /// Returns whether the guarantee concerns the history.
    pub fn lists(&self, guarantee: Guarantee) -> bool {
        self.chances.contains_key(&guarantee) || self.breaches.contains_key(&guarantee)
    }

    fn listed(&self) -> BTreeSet<Guarantee> {
        self.chances.keys().chain(self.breaches.keys()).copied().collect()
    }

    /// Returns the guarantees that were checked, each with the number of its chances.
    pub fn checked(&self) -> impl Iterator<Item = (Guarantee, u64)> {
        let checked = self.listed().into_iter().filter(|guarantee| self.is_checked(*guarantee));
        checked.map(|guarantee| (guarantee, self.count(guarantee)))
    }

    fn unchecked(&self) -> impl Iterator<Item = Guarantee> {
        self.listed().into_iter().filter(|guarantee| !self.is_checked(*guarantee))
    }

    /// Says how many of the guarantees were checked.
    pub fn in_words(&self) -> String {
        format!("{} of {} guarantees were checked", self.checked().count(), self.listed().len())
    }

    /// Returns one phrase for each thing that the verdict does not cover.
    pub fn not_checked(&self) -> Vec<String> {
        let gaps = self.listed().into_iter().filter_map(|guarantee| {
            let gap = self.gap(guarantee)?;
            Some(format!("{}: {gap}", guarantee.name()))
        });
        self.omissions.iter().cloned().chain(gaps).collect()
    }

    /// Says why a guarantee was not checked, or for which rows.
    fn gap(&self, guarantee: Guarantee) -> Option<String> {
        let missing = self.missing_fields.in_words(guarantee);
        if self.is_checked(guarantee) {
            return missing.filter(|_| self.breaches.get(&guarantee) != Some(&Status::Violated));
        }

        // If fields are missing, there may have been chances that could not be counted.
        Some(match (self.explanations.get(&guarantee), missing) {
            (Some(why), Some(missing)) => format!("{missing}; {why}"),
            (Some(why), None) => why.clone(),
            (None, Some(missing)) => missing,
            (None, None) => format!("no {}", guarantee.chance()),
        })
    }
}

/// Serializes the chances by the name of their guarantee.
impl Serialize for Coverage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Row {
            guarantee: &'static str,
            chance: &'static str,
            count: u64,
        }

        serializer.collect_map(self.chances.iter().map(|(guarantee, count)| {
            let row = Row { guarantee: guarantee.promise(), chance: guarantee.chance(), count: *count };
            (guarantee.name(), row)
        }))
    }
}

#[cfg(test)]
mod tests;
