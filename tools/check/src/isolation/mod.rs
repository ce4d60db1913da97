//! Judges transactions by a [`Standard`], and finds the strongest one that they meet.
//!
//! The tiers report every anomaly, whatever the standard. This module decides what each one proves. Tier T3 tells the
//! standards apart, but only for lists. The tiers that put operations in order prove only that transactions are not
//! strictly serializable. Under a weaker standard, that leaves the verdict unknown, unless T3 covers all transactions.
//!
//! A weaker standard also allows stale reads of sets. Other operations keep their own guarantees, such as linearizability.

mod standard;

use std::collections::HashSet;

use serde::{Serialize, Serializer, ser::SerializeStruct};

pub use self::standard::Standard;
use crate::{
    Findings, Model, Verdict, append, assumptions,
    coverage::{Coverage, Guarantee},
    effect, gravity,
    history::{Action, Operation},
    index::Index,
    levels, linear, servers,
    verdict::Violation,
    wellformed, witness,
};

/// How the transactions of a history compare with the standards.
#[derive(Clone, Debug, Default)]
pub struct Isolation {
    standard: Standard,
    /// The indices of all transactions.
    transactions: HashSet<u64>,
    /// Whether tier T3 covers all transactions.
    has_only_lists: bool,
    /// Whether the history has a set whose reads may be stale.
    has_lax_set: bool,
    /// The weakest standard that the transactions violate.
    violated: Option<Standard>,
    /// The weakest standard that could not be checked completely.
    open: Option<Standard>,
    /// The shortest example of each anomaly that the standard allows, the gravest first.
    allowed: Vec<Violation>,
}

/// What an anomaly means under the chosen standard.
pub(crate) enum Ruling {
    Forbidden,
    Allowed,
    Undecided,
}

impl Isolation {
    /// Creates the result for a history without transactions.
    pub(crate) fn without_transactions(standard: Standard) -> Isolation {
        Isolation { standard, ..Isolation::default() }
    }

    pub(crate) fn new(index: &Index<'_>, standard: Standard) -> Isolation {
        let is_transaction = |operation: &&Operation| matches!(operation.action, Action::Txn { .. });
        let transactions = index.history.operations.iter().filter(is_transaction);
        Isolation {
            transactions: transactions.map(|transaction| transaction.index).collect(),
            has_only_lists: append::covers_all_transactions(index),
            // With revisions, each read states its own level.
            has_lax_set: !standard.is_strict()
                && !index.has_revisions
                && index.history.operations.iter().any(is_on_set),
            ..Isolation::without_transactions(standard)
        }
    }

    /// Returns the standard by which the transactions were judged.
    pub fn standard(&self) -> Standard {
        self.standard
    }

    /// Returns whether the history has transactions, and their standard ignores real time.
    pub fn is_relaxed(&self) -> bool {
        !self.transactions.is_empty() && !self.standard.is_strict()
    }

    /// Returns whether the history has a set, and the standard allows stale reads of it.
    pub fn has_lax_set(&self) -> bool {
        self.has_lax_set
    }

    /// Returns whether the operation is on such a set.
    pub(crate) fn is_on_lax_set(&self, operation: &Operation) -> bool {
        self.has_lax_set && is_on_set(operation)
    }

    /// Returns the strongest standard that the transactions are known to meet. `None` if there are no transactions.
    pub fn strongest(&self) -> Option<Standard> {
        if self.transactions.is_empty() {
            return None;
        }
        match self.violated.into_iter().chain(self.open).min() {
            Some(not_met) => not_met.weaker(),
            None => Some(Standard::StrictSerializability),
        }
    }

    /// Names the standard, the strongest one that was met, and the anomalies that were allowed. It names no
    /// standard for transactions that `coverage` lists as not checked. Returns `None` if there is nothing to say.
    pub fn in_words(&self, coverage: &Coverage) -> Option<String> {
        let of_sets =
            format!("Under {}, reads of sets may be stale, but no write may be lost.", self.standard);
        let names = Vec::from_iter(self.allowed.iter().map(|example| example.anomaly));
        let allowed = format!("Found, but allowed: {}.", names.join(", "));

        // Transactions of a single step have no guarantee of their own, so only a weaker standard is worth naming.
        let guarantee = Guarantee::of_transactions(self.standard);
        let is_checked =
            if coverage.lists(guarantee) { coverage.is_checked(guarantee) } else { self.is_relaxed() };

        let sentences = [
            self.of_transactions().filter(|_| is_checked),
            self.has_lax_set.then_some(of_sets),
            (!names.is_empty()).then_some(allowed),
        ];
        sentences.into_iter().flatten().reduce(|words, next| format!("{words} {next}"))
    }

    fn of_transactions(&self) -> Option<String> {
        if self.transactions.is_empty() {
            return None;
        }

        // The strongest standard is known exactly unless an unfinished check concerns one that is not violated anyway.
        let is_exact = self.open.is_none_or(|open| self.violated.is_some_and(|violated| violated <= open));
        let result = match (self.strongest(), self.violated) {
            (Some(met), _) if is_exact && met == self.standard => {
                ", which is the strongest standard that they meet".to_owned()
            }
            (Some(met), _) if is_exact => format!(". The strongest standard that they meet is {met}"),
            (Some(met), _) => format!(". They meet {met}, and no stronger standard could be confirmed"),
            (None, _) if is_exact => ". They meet no standard, not even read committed".to_owned(),
            (None, Some(violated)) => {
                format!(". They violate {violated}, and no weaker standard could be confirmed")
            }
            (None, None) => ". No standard could be confirmed".to_owned(),
        };
        Some(format!("Transactions were judged by {}{result}.", self.standard))
    }

    /// Names the standard that a violation breaks, and says what the weaker ones make of it. Returns `None` if the
    /// violation is not about the isolation of transactions.
    pub fn standard_of(&self, violation: &Violation) -> Option<String> {
        let (standard, weakest) = (self.standard, self.weakest_violated(violation)?);

        Some(match weakest.weaker() {
            // Such a violation may be a symptom of any graver anomaly, so nothing is known about weaker standards.
            _ if self.rests_on_real_time(violation) => standard.to_string(),
            None => format!("{standard}; no standard allows this anomaly"),
            Some(weaker) if weakest == standard => format!("{standard}; {weaker} allows this anomaly"),
            Some(weaker) => format!("{standard}; {weakest} forbids this anomaly too, but {weaker} allows it"),
        })
    }

    /// Returns whether the violation comes from a tier that takes transactions to be strictly serializable.
    pub(crate) fn rests_on_real_time(&self, violation: &Violation) -> bool {
        let is_behind = violation.tier == servers::TIER && violation.anomaly == "stale-read";
        (is_behind || [witness::TIER, linear::TIER, levels::TIER].contains(&violation.tier))
            && self.involves_transaction(violation)
    }

    fn involves_transaction(&self, violation: &Violation) -> bool {
        violation.operations.iter().any(|index| self.transactions.contains(index))
    }

    /// Returns the weakest standard that the violation rules out, if it rules out any.
    pub(crate) fn weakest_violated(&self, violation: &Violation) -> Option<Standard> {
        match violation.tier {
            append::TIER => Some(Standard::forbidding(violation.anomaly)),
            wellformed::TIER if violation.anomaly == "malformed" => None,
            // The other anomalies of this tier are reads of values that no committed transaction had written.
            wellformed::TIER => self.involves_transaction(violation).then_some(Standard::ReadCommitted),
            servers::TIER if violation.anomaly == "lost-write" => {
                self.involves_transaction(violation).then_some(Standard::ReadCommitted)
            }
            _ => self.rests_on_real_time(violation).then_some(Standard::StrictSerializability),
        }
    }

    /// Takes note of an anomaly, and returns what it means for the verdict.
    pub(crate) fn judge(&mut self, violation: &Violation) -> Ruling {
        // A malformed history cannot confirm any standard.
        if violation.anomaly == "malformed" {
            self.leave_open(Standard::ReadCommitted);
        }

        let Some(weakest) = self.weakest_violated(violation) else { return Ruling::Forbidden };
        self.violated = Some(self.violated.map_or(weakest, |known| known.min(weakest)));

        // Only tier T3 tells the standards apart. What another tier finds may hide a graver anomaly,
        // unless T3 has seen all transactions.
        if weakest <= self.standard {
            Ruling::Forbidden
        } else if violation.tier == append::TIER || self.has_only_lists {
            Ruling::Allowed
        } else {
            Ruling::Undecided
        }
    }

    /// Keeps an anomaly that the standard allows, unless there is a shorter example of it.
    pub(crate) fn allow(&mut self, example: Violation) {
        match self.allowed.iter_mut().find(|known| known.anomaly == example.anomaly) {
            Some(known) if example.operations.len() < known.operations.len() => *known = example,
            Some(_) => {}
            None => {
                let rank = gravity::rank(&example, self);
                let at = self.allowed.partition_point(|other| gravity::rank(other, self) <= rank);
                self.allowed.insert(at, example);
            }
        }
    }

    /// Returns whether an anomaly has ruled out the standard.
    pub(crate) fn violates(&self, standard: Standard) -> bool {
        self.violated.is_some_and(|violated| violated <= standard)
    }

    /// Returns whether tier T3 alone decides the verdict on transactions.
    pub(crate) fn needs_no_search(&self) -> bool {
        self.has_only_lists && self.is_relaxed()
    }

    /// Records that a standard, and so each stronger one, could not be checked completely.
    pub(crate) fn leave_open(&mut self, standard: Standard) {
        self.open = Some(self.open.map_or(standard, |known| known.min(standard)));
    }

    /// Claims no standard that another reading of the same history does not meet.
    pub(crate) fn limit_to(&mut self, other: &Isolation) {
        if let Some(not_met) = other.violated.into_iter().chain(other.open).min() {
            self.leave_open(not_met);
        }
    }
}

/// The elements of a set are keys that begin with `set/`, both in `torture` and in Jepsen's rows.
fn is_on_set(operation: &Operation) -> bool {
    let mut is_set = matches!(&operation.action, Action::Range { prefix, .. } if prefix.starts_with("set/"));
    effect::keys(&operation.action, |key| is_set |= key.starts_with("set/"));
    is_set && !matches!(operation.action, Action::Txn { .. })
}

/// Withdraws the claim to any standard if the tiers, which have all run, did not establish one.
pub(crate) fn conclude(index: &Index<'_>, model: Option<Model>, findings: &mut Findings) {
    // Transactions that T3 does not cover are known to meet a standard only if they have a strict serial order.
    let has_passed = |name| findings.tiers.get(name).is_none_or(|tier| tier.verdict == Verdict::Ok);
    let was_sought = if index.has_revisions {
        assumptions::split_operations(index).is_none()
    } else {
        !matches!(model, Some(Model::Set | Model::Lock))
    };
    let has_order = was_sought && [witness::TIER, linear::TIER, levels::TIER].into_iter().all(has_passed);

    let is_established = findings.isolation.has_only_lists || has_order;
    if !is_established || findings.verdict() == Verdict::Void {
        findings.isolation.leave_open(Standard::ReadCommitted);
    }
}

/// Serializes the fields that `check` and `torture` add to their output.
impl Serialize for Isolation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Isolation", 3)?;
        fields.serialize_field("standard", &self.standard)?;
        fields.serialize_field("strongest_standard", &self.strongest())?;
        fields.serialize_field("allowed", &self.allowed)?;
        fields.end()
    }
}
