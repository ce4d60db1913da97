//! Checks recorded histories for consistency violations.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! `quorate check` and `quorate torture` use this crate.
//!
//! A [`History`] records client requests and the answers they received, with all times on one
//! clock. [`check`] returns [`Findings`]: a verdict, the operations that prove each violation, and,
//! for each consistency level, how often each guarantee was tested and violated. The checker knows
//! the guarantees in `docs/consistency.md`, but not how the store implements them.
//!
//! The check runs in tiers, cheapest first:
//!
//! | tier | question | needs |
//! |---|---|---|
//! | T0 | Is the history well-formed? Was every value read also written? | values |
//! | T1 | Does revision order explain every answer and respect real time? | revisions |
//! | T2 | Are the keys linearizable, judged by their values alone? | unique values help |
//! | T3 | Do transactions over lists form dependency cycles (Elle)? | list-append |
//! | T4 | Do watches, leases and locks keep their guarantees? | their events |
//! | servers | Does each server have every committed write at the end? | final reads |
//! | levels | Did reads get what their levels guarantee? How stale were they? | revisions |
//!
//! Two rules hold in every tier. An operation with an unknown outcome may have taken effect at any
//! time after its call, or never: a history is valid if any of these cases explains it. An
//! inconclusive check never counts as a pass: a search that reaches its deadline or memory limit
//! reports [`Verdict::Unknown`], and a history that proves nothing is [`Verdict::Void`].
//! [`assumptions()`] lists what a verdict takes for granted. [`Findings::coverage`] has the status of each guarantee,
//! and how many chances it had to fail. It also names each missing field that could hide a violation.
//!
//! Transactions are judged by [`Options::standard`]. [`Findings::isolation`] names the strongest standard that they meet.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod acked;
mod append;
mod assumptions;
pub mod coverage;
mod effect;
pub mod format;
mod gravity;
pub mod headline;
pub mod history;
mod index;
mod isolation;
mod lease;
mod levels;
mod linear;
mod lock;
mod options;
mod progress;
mod promises;
mod recording;
pub mod report;
pub mod servers;
pub mod verdict;
mod watch;
mod wellformed;
mod witness;
mod words;

use std::time::Instant;

use quorate_types::Level;

use self::index::Index;
use self::options::Job;
pub use self::{
    assumptions::{assumptions, lenient_assumptions},
    history::History,
    isolation::{Isolation, Standard},
    options::{Model, Options},
    progress::Progress,
    recording::Recording,
    verdict::{Findings, Verdict},
};

/// Checks a history against the store's guarantees. This takes about a second per million operations if
/// answers contain revisions. Otherwise the checker has to search for a valid order of the operations,
/// for at most [`Options::deadline`].
pub fn check(history: &History, options: &Options) -> Findings {
    run(history, &Job { options: options.clone(), progress: Progress::default() })
}

fn run(history: &History, job: &Job) -> Findings {
    let options = &job.options;
    let began = Instant::now();
    let index = Index::new(history);
    let lease_reads = history
        .operations
        .iter()
        .filter(|read| matches!(read.level, Some(Level::Lease | Level::LeaseOrIndex)));
    let mut findings = Findings {
        isolation: Isolation::new(&index, options.standard),
        lease_reads: lease_reads.map(|read| read.index).collect(),
        ..Findings::default()
    };

    timed(&mut findings, wellformed::TIER, |findings| wellformed::check(&index, findings));

    // The levels are measured against the replay, which exists only if the answers contain revisions.
    let replay = timed(&mut findings, witness::TIER, |findings| witness::check(&index, findings));
    if let Some(replay) = replay {
        timed(&mut findings, levels::TIER, |findings| levels::check(&index, &replay, findings));
    }
    levels::check_unmeasured(history, &mut findings);

    // T2 and T3 need to know which servers are merely behind.
    timed(&mut findings, servers::TIER, |findings| servers::check(&index, findings));

    // Among witnesses of one size, the first is shown, and T3 explains lists better than T2.
    let settled = timed(&mut findings, append::TIER, |findings| {
        append::check(history, began + options.deadline, findings)
    });
    if options.model.is_none_or(Model::is_linear) {
        timed(&mut findings, linear::TIER, |findings| {
            linear::check(&index, &settled, &job.remaining(began), findings)
        });
    }

    timed(&mut findings, promises::TIER, |findings| {
        watch::check(history, findings);
        lease::check(history, findings);
        lock::check(history, &job.remaining(began), findings);
    });

    assumptions::check_excuses(history, &mut findings);
    coverage::keys::count(history, &mut findings);
    coverage::fields::count(&index, &mut findings);

    // A history in which no tier found anything to check must not count as a pass.
    let mut others = findings.tiers.iter().filter(|(name, _)| **name != wellformed::TIER);
    if findings.verdict() == Verdict::Ok && others.all(|(_, tier)| tier.checked == 0) {
        let tier = findings.tier(wellformed::TIER);
        tier.verdict = Verdict::Void;
        tier.add_note("no other tier found anything to check");
    }

    isolation::conclude(&index, options.model, &mut findings);
    findings
}

/// Runs a tier and records its duration, if the tier checked anything.
fn timed<T>(findings: &mut Findings, tier: &str, work: impl FnOnce(&mut Findings) -> T) -> T {
    let began = Instant::now();
    let done = work(findings);
    if let Some(tier) = findings.tiers.get_mut(tier) {
        tier.took = began.elapsed();
    }
    done
}
