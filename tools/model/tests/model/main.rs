//! Checks every state that three members can reach within given bounds (docs/testing.md, "The model").
//!
//! `state` and `steps` are the model, `properties` says what must hold, and `design` has the bounds and the
//! protections. The searches in `large` are in the long tier, and `make model` runs all.
//!
//! A faulty model could pass by never serving a read, so each search must also reach successful reads. `cargo test
//! -p quorate-model without -- --nocapture` prints the counterexample for each missing protection.

mod design;
mod properties;
mod state;
mod steps;

use std::{num::NonZero, thread};

use stateright::{Checker, HasDiscoveries, Model};

use crate::{
    design::{Design, Protection},
    properties::{FRESH, WRITES_GO_ON},
    state::Budget,
};

/// With the system's allocator, a search spends most of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NOTHING: Budget =
    Budget { writes: 0, campaigns: 0, restarts: 0, transfers: 0, drifts: 0, questions: 0, rounds: 0 };

/// Searches until a property fails, or no state is left.
fn search(design: Design) -> impl Checker<Design> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    design.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
}

fn holds(design: Design) {
    let searched = search(design);
    println!("{} states, up to {} steps deep", searched.unique_state_count(), searched.max_depth());
    for property in [FRESH, WRITES_GO_ON] {
        searched.assert_no_discovery(property);
    }
    searched.assert_properties();
}

fn fails(design: Design, protection: Protection, property: &'static str) {
    let counterexample =
        search(Design { without: Some(protection), ..design }).assert_any_discovery(property);
    println!("without {protection:?}: {:?}", counterexample.into_actions());
}

/// Member 0 promises more than the others, and clocks drift.
fn clocks() -> Design {
    Design { promises: [4, 3, 3], ..Design::new(Budget { campaigns: 1, drifts: 1, ..NOTHING }) }
}

fn restart() -> Design {
    Design::new(Budget { campaigns: 1, restarts: 1, ..NOTHING })
}

fn question() -> Design {
    Design::new(Budget { writes: 1, campaigns: 1, questions: 1, ..NOTHING })
}

fn rounds() -> Design {
    Design::new(Budget { writes: 1, campaigns: 1, rounds: 1, ..NOTHING })
}

/// The leader is demoted, and the only voter that remains elects itself at once.
fn demotion() -> Design {
    Design::new(Budget { campaigns: 1, ..NOTHING }).changing(&[0, 1], &[1])
}

fn question_during_demotion() -> Design {
    Design { budget: Budget { campaigns: 1, questions: 1, ..NOTHING }, ..demotion() }
}

fn borrower() -> Design {
    Design::new(Budget { writes: 1, restarts: 1, drifts: 1, ..NOTHING }).borrowing(&[2])
}

fn election() -> Design {
    Design::new(Budget { campaigns: 1, ..NOTHING }).borrowing(&[2])
}

fn reelection() -> Design {
    Design::new(Budget { campaigns: 2, ..NOTHING }).borrowing(&[2])
}

fn transfer() -> Design {
    Design::new(Budget { transfers: 1, restarts: 1, ..NOTHING }).borrowing(&[2])
}

/// The leader becomes the only voter, whose commits pass no gate.
fn shrinking() -> Design {
    Design::new(Budget { writes: 1, ..NOTHING }).changing(&[0, 1], &[0]).borrowing(&[2])
}

/// Defines a test for each search that must hold.
macro_rules! holding {
    ($(#[$attribute:meta])? $name:ident: $design:expr; $($rest:tt)*) => {
        $(#[$attribute])?
        #[test]
        fn $name() {
            holds($design);
        }
        holding!($($rest)*);
    };
    () => {};
}

/// Defines a test for each protection, with the search that fails without it.
macro_rules! failing {
    ($($name:ident: $protection:ident, $design:expr, $property:expr;)*) => {$(
        #[test]
        fn $name() {
            fails($design, Protection::$protection, $property);
        }
    )*};
}

mod small {
    use super::*;

    holding! {
        with_drift_and_unequal_promises: clocks();
        with_a_restart: restart();
        with_a_question: question();
        with_overlapping_rounds: rounds();
        with_rounds_of_a_demoted_leader: Design { budget: Budget { writes: 0, ..rounds().budget }, ..demotion() };
        with_a_demoted_leader: demotion();
        with_a_question_to_a_demoted_leader: question_during_demotion();
        with_a_borrower: borrower();
        with_an_election: election();
        with_two_elections: reelection();
        with_a_transfer: transfer();
        with_one_voter_left: shrinking();
    }
}

mod without {
    use super::*;

    failing! {
        lease_margin: LeaseMargin, clocks(), FRESH;
        shortest_promise: ShortestPromise, clocks(), FRESH;
        vote_guard: VoteGuard, restart(), FRESH;
        first_entry: FirstEntry, question(), FRESH;
        question_has_vote: QuestionHasVote, question(), FRESH;
        question_is_quorum: QuestionIsQuorum, question_during_demotion(), FRESH;
        answer_after_read: AnswerAfterRead, rounds(), FRESH;
        answer_has_vote: AnswerHasVote, rounds(), FRESH;
        commit_of_own_term: CommitOfOwnTerm, rounds(), FRESH;
        leader_keeps_vote: LeaderKeepsVote, demotion(), FRESH;
        disclosure: Disclosure, borrower(), FRESH;
        void_on_vote: VoidOnVote, election(), FRESH;
        void_on_transfer: VoidOnTransfer, transfer(), FRESH;
        void_on_membership: VoidOnMembership, shrinking(), FRESH;
        void_requests: VoidRequests, transfer(), FRESH;
        count_from_request: CountFromRequest, clocks(), FRESH;
        grant_margin: GrantMargin, borrower(), FRESH;
        gate: Gate, borrower(), FRESH;
        receipts: Receipts, borrower(), FRESH;
        receipts_before_restart: ReceiptsBeforeRestart, borrower(), FRESH;
        vote_after_grants: VoteAfterGrants, election(), FRESH;
        grants_outlive_term: GrantsOutliveTerm, reelection(), FRESH;
        transfer_after_grants: TransferAfterGrants, transfer(), FRESH;
        no_grant_alone: NoGrantAlone, shrinking(), FRESH;
        no_grant_while_joint: NoGrantWhileJoint, shrinking(), FRESH;
        no_grant_to_laggard: NoGrantToLaggard, borrower(), WRITES_GO_ON;
    }
}

mod large {
    use super::*;

    const ELECTION: Budget = Budget { campaigns: 1, drifts: 1, ..NOTHING };
    const RESTART: Budget = Budget { restarts: 1, ..ELECTION };

    fn with_borrower(budget: Budget) -> Design {
        Design::new(budget).borrowing(&[2])
    }

    holding! {
        #[test_tag::tag(long)]
        with_a_write_and_an_election: with_borrower(Budget { writes: 1, ..RESTART });
        #[test_tag::tag(long)]
        with_a_write_and_a_transfer: with_borrower(Budget { writes: 1, transfers: 1, campaigns: 0, ..RESTART });
        #[test_tag::tag(long)]
        with_an_election_and_a_transfer: with_borrower(Budget { transfers: 1, ..ELECTION });
        #[test_tag::tag(long)]
        with_all_members_borrowing: Design::new(ELECTION).borrowing(&[0, 1, 2]);
        #[test_tag::tag(long)]
        with_unequal_promises: Design { promises: [5, 4, 3], ..with_borrower(RESTART) };
        #[test_tag::tag(long)]
        with_a_promotion: with_borrower(ELECTION).changing(&[0, 1], &[0, 1, 2]);
        #[test_tag::tag(long)]
        with_a_replaced_leader: with_borrower(Budget { transfers: 1, ..ELECTION }).changing(&[0, 1], &[1, 2]);
        #[test_tag::tag(long)]
        with_one_voter_left: with_borrower(RESTART).changing(&[0, 1], &[0]);
        #[test_tag::tag(long)]
        with_questions: Design::new(Budget { writes: 1, campaigns: 2, questions: 1, ..NOTHING });
        #[test_tag::tag(long)]
        with_rounds_and_a_transfer: Design::new(Budget { transfers: 1, restarts: 1, ..rounds().budget });
        #[test_tag::tag(long)]
        with_rounds_of_a_replaced_leader: rounds().changing(&[0, 1], &[1, 2]);
    }
}
