//! Checks every state that a few replicas can reach while their operator makes mistakes (docs/testing.md, "The model").
//!
//! The processes run the decision of `quorate-identity`, which real members run too. `world` is the state, `process`,
//! `calls` and `raft` are what the replicas do, and `mistakes` and `advice` what the operator does. The searches in
//! `large` are in the long tier, and `make model` runs all.

mod advice;
mod calls;
mod healthy;
mod mistakes;
mod process;
mod properties;
mod raft;
mod rules;
mod situations;
mod world;

use std::{num::NonZero, thread};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::{
    mistakes::Mistake,
    properties::*,
    rules::{Rule, Rules},
    situations::*,
    world::{Host, Machine, World},
};

/// With the system's allocator, a search spends most of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Start(Host),
    Round(Host),
    Remount(Host),
    Repair,
    Make(Mistake),
}

/// A situation to begin with, and the mistakes that may follow.
#[derive(Clone)]
struct Search {
    first: World,
    allows: fn(&Mistake) -> bool,
    rules: Rules,
    /// The only property to check, or `None` for all.
    property: Option<&'static str>,
}

impl Search {
    /// The first `replicas` of `hosts` machines have empty disks, and list each other. Nothing runs yet.
    fn new(replicas: usize, hosts: usize, mistakes: u8) -> Search {
        let list = |host| (0..replicas).filter(|_| host < replicas).collect();
        let machines = (0..hosts).map(|host| Machine { list: list(host), ..Machine::default() }).collect();
        let first = World { machines, mistakes_left: mistakes, ..World::default() };
        Search { first, allows: |_| true, rules: Rules::ALL, property: None }
    }

    /// Like [`Search::new`], after the replicas have formed their cluster.
    fn running(replicas: usize, hosts: usize, mistakes: u8) -> Search {
        Search::new(replicas, hosts, mistakes).settled()
    }

    fn settled(mut self) -> Search {
        self.first.settle(Rules::ALL).expect("the replicas come to rest");
        self
    }

    fn after(mut self, mistakes: impl IntoIterator<Item = Mistake>) -> Search {
        mistakes.into_iter().for_each(|mistake| self.first.make(mistake, Rules::ALL));
        self
    }

    /// Mounts the snapshots that were taken of these machines.
    fn rolled_back(mut self, hosts: impl IntoIterator<Item = Host>) -> Search {
        hosts.into_iter().for_each(|host| self.first.remount(host));
        self
    }

    /// Restarts the first `replicas` machines with a list of them.
    fn relisted(self, replicas: usize) -> Search {
        self.after((0..replicas).map(|host| Mistake::EditList(host, (0..replicas).collect())))
    }

    fn only(self, allows: fn(&Mistake) -> bool) -> Search {
        Search { allows, ..self }
    }

    /// Returns the shortest way to a violation that was found, and the broken property.
    fn run(self) -> Option<(&'static str, Vec<Action>)> {
        let (threads, rules) = (thread::available_parallelism().map_or(1, NonZero::get), self.rules);
        let checker =
            self.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{} states, up to {} steps deep", checker.unique_state_count(), checker.max_depth());
        let path = checker.discoveries().into_values().next()?;
        Some((path.last_state().violation(rules)?, path.into_actions()))
    }

    fn holds(self) {
        assert_eq!(self.run(), None);
    }

    fn fails(self, rules: Rules, property: &'static str) {
        let (_, actions) = Search { rules, property: Some(property), ..self }.run().expect("a violation");
        println!("without {:?}: {actions:?}", rules.0);
    }
}

impl Model for Search {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.first.clone()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for (host, machine) in world.machines.iter().enumerate().filter(|(_, it)| !it.list.is_empty()) {
            actions.push(if machine.process.is_some() { Action::Round(host) } else { Action::Start(host) });
            actions.extend(machine.shelf.as_ref().map(|_| Action::Remount(host)));
        }
        actions.extend(world.cut.as_ref().map(|_| Action::Repair));
        if world.mistakes_left > 0 {
            actions.extend(world.possible_mistakes().into_iter().filter(self.allows).map(Action::Make));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = World { broken: None, ..world.clone() };
        match action {
            Action::Start(host) => next.start(host),
            Action::Round(host) => _ = next.round(host, self.rules),
            Action::Remount(host) => next.remount(host),
            Action::Repair => next.cut = None,
            Action::Make(mistake) => {
                next.mistakes_left -= 1;
                next.make(mistake, self.rules);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Search>> {
        vec![Property::always("every property holds", |search: &Search, world: &World| {
            let broken = world.violation(search.rules);
            broken.is_none() || search.property.is_some_and(|wanted| broken != Some(wanted))
        })]
    }
}

/// Defines a test for each search that must hold.
macro_rules! holding {
    ($($(#[$attribute:meta])? $name:ident: $search:expr;)*) => {$(
        $(#[$attribute])?
        #[test]
        fn $name() {
            $search.holds();
        }
    )*};
}

/// Defines a test for each search that must break a property if some rules are missing.
macro_rules! failing {
    ($($name:ident: $search:expr, $rules:expr, $property:expr;)*) => {$(
        #[test]
        fn $name() {
            $search.fails($rules, $property);
        }
    )*};
}

mod small {
    use super::*;

    holding! {
        with_old_data_on_every_machine: old_data();
        with_one_name_for_all: shared_name();
        with_a_recovery_beside_the_old_majority: recovery();
        with_a_removed_replica: removal();
        with_a_copy_behind_a_firewall: copy();
        with_a_copy_of_a_sole_replica: copy_of_a_sole_replica();
        with_a_staging_clone: staging();
        with_a_staging_member_on_the_list: listed_staging();
        with_a_wrong_volume: wrong_volume();
        with_growth_onto_used_disks: growth();
        with_growth_onto_a_restore_drill: drill();
        with_growth_onto_a_drill_of_two: drill_of_two();
        with_growth_onto_a_recovered_drill: recovered_drill();
        with_a_rolled_back_drill: rolled_back_drill();
        with_a_restore_beside_its_cluster: refused_restore();
        with_a_restore_beside_a_cluster_that_moves: refused_restore_and_a_spare();
        with_a_restore_on_every_replica: restore_on_all();
        with_a_rolled_back_founder: rolled_back_founder();
        with_a_rolled_back_founder_and_a_spare: rolled_back_founder_with_spare();
        with_a_rolled_back_founder_of_two: rolled_back_founder_of_two();
        with_a_fork_of_removed_members: fork_of_removed_members();
        with_two_of_five_rolled_back: rolled_back_minority();
        with_a_name_that_leads_to_staging: misdirected_name();
        with_a_removed_survivor: removed_survivor();
        with_a_stranger_at_a_freed_address: stranger();
        with_any_mistake_at_the_first_start: Search::new(3, 3, 1);
        with_any_mistake_among_five: Search::running(5, 5, 1);
        with_any_two_mistakes_among_three: Search::running(3, 3, 2);
    }
}

mod with_only_checks_at_startup {
    use super::*;

    failing! {
        old_data_splits_the_cluster: old_data(), Rules::STARTUP_CHECKS, ONE_SERVES;
        one_name_splits_the_cluster: shared_name(), Rules::STARTUP_CHECKS, ONE_SERVES;
        the_old_majority_serves_beside_a_recovery: recovery(), Rules::STARTUP_CHECKS, ONE_SERVES;
        a_removed_replica_founds_a_cluster: removal(), Rules::STARTUP_CHECKS, FOUNDED_BY_INTENT;
        a_copy_wins_behind_a_firewall: copy(), Rules::STARTUP_CHECKS, ONE_QUORUM;
        a_staging_clone_becomes_a_voter: staging(), Rules::STARTUP_CHECKS, STAGING_APART;
    }
}

mod without {
    use super::*;

    failing! {
        refusal_as_silence: copy(), Rules(&[Rule::RefusalIsSilence]), ONE_QUORUM;
        listed_moves: staging(), Rules(&[Rule::MovesAreListed]), STAGING_APART;
        listed_joins: Search::running(1, 2, 1), Rules(&[Rule::JoinsAreListed]), JOINED_BY_INTENT;
        watching_the_list: old_data(), Rules(&[Rule::ListIsWatched]), ONE_SERVES;
        precedence_of_a_successor: recovery(), Rules(&[Rule::SuccessorWins]), RECOVERY_LASTS;
        precedence_of_a_majority: wrong_volume(), Rules(&[Rule::MajorityWins]), MAJORITY_SERVES;
        precedence_of_an_incumbent: growth(), Rules(&[Rule::IncumbentWins]), INCUMBENT_SERVES;
        stopping_both_in_a_tie: old_data(), Rules(&[Rule::TieStopsBoth]), ONE_SERVES;
        lasting_verdicts: recovery(), Rules(&[Rule::VerdictLasts]), RECOVERY_LASTS;
        keeping_the_losers_data: wrong_volume(), Rules(&[Rule::LoserKeepsData]), DATA_KEPT;
        remembering_a_removal: removal(), Rules(&[Rule::RemovalIsRemembered]), FOUNDED_BY_INTENT;
        ignoring_strangers: stranger(), Rules(&[Rule::StrangersAreIgnored]), MAJORITY_SERVES;
        the_list_of_a_successor: drill(), Rules(&[Rule::SuccessorIsForAList]), MAJORITY_SERVES;
        telling_a_drill_from_a_successor: drill_of_two(), Rules(&[Rule::SuccessorIsForAList]), MAJORITY_SERVES;
        remembering_a_refused_restore: refused_restore(), Rules(&[Rule::RefusalLasts]), REFUSAL_LASTS;
        remembering_a_second_restore: restore_on_all(), Rules(&[Rule::RefusalLasts]), REFUSAL_LASTS;
        remembering_a_refused_copy: copy_of_a_sole_replica(), Rules(&[Rule::RefusalLasts]), REFUSAL_LASTS;
        remembering_a_refused_fork: rolled_back_founder(), Rules(&[Rule::RefusalLasts]), REFUSAL_LASTS;
        comparing_logs: rolled_back_founder(), Rules(&[Rule::LogsAreCompared]), DATA_KEPT;
        weighing_forks: rolled_back_founder(), Rules(&[Rule::ForksAreWeighed]), MAJORITY_SERVES;
        holding_a_sole_voter_back: rolled_back_founder(), Rules(&[Rule::SoleVoterWaits]), NO_NEEDLESS_FORK;
        checking_the_address: misdirected_name(), Rules(&[Rule::AddressIsChecked]), MAJORITY_SERVES;
        keeping_what_is_set_aside: removed_survivor(), Rules(&[Rule::AsideIsKept]), DATA_KEPT;
        asking_the_own_name: shared_name(), Rules(&[Rule::OwnNameIsAsked]), ONE_SERVES;
    }
}

mod large {
    use super::*;

    holding! {
        #[test_tag::tag(long)]
        with_any_two_mistakes_at_the_first_start: Search::new(3, 3, 2);
        #[test_tag::tag(long)]
        with_any_two_mistakes_and_a_spare_machine: Search::running(3, 4, 2);
        #[test_tag::tag(long)]
        with_any_three_mistakes_of_a_sole_replica: Search::running(1, 3, 3);
    }
}
