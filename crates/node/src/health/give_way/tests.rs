use proptest::prelude::*;
use quorate_config::Config;
use quorate_raft::{
    health::{Sickness, SicknessCause},
    space::Headroom,
    timeouts::Timeouts,
    wire::HealthReport,
};

use super::*;
use crate::leader::transfer::Candidate;

const FULL: Headroom = Headroom::Tight(Purpose::Keep);
const NEARLY_FULL: Headroom = Headroom::Tight(Purpose::Add);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn candidate(id: u64) -> Candidate {
    let health = Some(HealthReport { delay_us: 2000, is_sick: false, quorum_round_trip_us: 1000 });
    Candidate {
        id,
        is_caught_up: true,
        health,
        headroom: Headroom::Ample,
        distance: ms(1),
        matched: Some(id),
    }
}

fn healthy() -> Situation {
    Situation {
        leads: true,
        timeouts: Timeouts::new(&Config::default()),
        sickness: None,
        delay: ms(2),
        majority_delay: Some(ms(2)),
        distance: ms(1),
        distance_max: ms(330),
        usual_distance: ms(1),
        is_refusing_writes: false,
        headroom: Headroom::Ample,
        can_quorum_follow: true,
        better_connected: BetterConnected::new(),
        candidates: vec![candidate(2), candidate(3)],
    }
}

fn sick(is_stuck: bool) -> Situation {
    Situation {
        sickness: Some(Sickness::new(SicknessCause::Disk, ms(300), is_stuck)),
        delay: ms(300),
        ..healthy()
    }
}

/// Returns the seconds at which the member hands over, if it is in the situation for each second.
fn hand_overs(seconds: u64, situation: impl Fn(u64) -> Situation) -> Vec<u64> {
    let mut decider = Decider::default();
    (0..seconds)
        .filter(|at| decider.decide(&situation(*at), Duration::from_secs(*at)) != Step::Nothing)
        .collect()
}

#[test]
fn a_member_that_is_in_trouble_whenever_it_leads_gives_way_less_and_less_often() {
    for trouble in [sick(false), Situation { headroom: FULL, ..healthy() }] {
        assert_eq!(hand_overs(1000, |_| trouble.clone()), [0, 5, 15, 35, 75, 155, 315, 615, 915]);
    }
}

#[test]
fn trouble_that_outlasts_a_hand_over_ends_the_pause() {
    assert_eq!(
        hand_overs(23, |at| Situation { leads: !(16..22).contains(&at), ..sick(false) }),
        [0, 5, 15, 22]
    );
}

#[test]
fn a_leader_that_serves_nobody_does_not_pause() {
    for trouble in [sick(true), Situation { distance: ms(400), is_refusing_writes: true, ..healthy() }] {
        assert_eq!(hand_overs(3, |_| trouble.clone()), [0, 1, 2]);
    }
}

#[test]
fn only_a_lasting_shortage_above_the_reserve_is_a_reason() {
    let tight =
        |is_tight| Situation { headroom: if is_tight { NEARLY_FULL } else { Headroom::Ample }, ..healthy() };
    assert_eq!(hand_overs(60, |at| tight(at % 5 != 4)), [0; 0]);
    assert_eq!(hand_overs(9, |_| tight(true)), [5]);
}

#[test]
fn members_that_are_equally_short_of_space_do_not_pass_leadership_around() {
    let candidates = vec![Candidate { headroom: FULL, ..candidate(2) }];
    assert_eq!(
        hand_overs(60, |_| Situation { headroom: FULL, candidates: candidates.clone(), ..healthy() }),
        [0; 0]
    );
}

#[test]
fn late_answers_without_a_distance_are_no_reason() {
    assert_eq!(hand_overs(60, |_| Situation { is_refusing_writes: true, ..healthy() }), [0; 0]);
}

/// The leader cannot reach member 3, and member 2 can.
fn broken() -> Situation {
    Situation { better_connected: [(2, 3)].into(), ..healthy() }
}

#[test]
fn handovers_for_a_broken_link_do_not_delay_that_of_a_sick_leader() {
    assert_eq!(hand_overs(42, |at| if at < 40 { broken() } else { sick(false) }), [1, 6, 16, 36, 40]);
}

#[test]
fn only_a_long_break_moves_leadership_to_a_distant_site() {
    let via_distant =
        || Situation { candidates: vec![Candidate { distance: ms(60), ..candidate(2) }], ..broken() };
    assert_eq!(hand_overs(60, |at| if at % 10 < 3 { via_distant() } else { healthy() }), [0; 0]);
    assert_eq!(hand_overs(31, |_| via_distant()), [30]);
    assert_eq!(
        hand_overs(2, |_| Situation { usual_distance: ms(50), ..via_distant() }),
        [1],
        "all sites are distant"
    );
}

#[test]
fn only_a_lasting_broken_link_is_a_reason_and_it_has_the_same_pauses() {
    assert_eq!(hand_overs(60, |at| if at % 2 == 0 { broken() } else { healthy() }), [0; 0]);
    assert_eq!(hand_overs(60, |_| broken()), [1, 6, 16, 36]);

    let candidates = vec![Candidate { headroom: FULL, ..candidate(2) }, candidate(3)];
    assert_eq!(hand_overs(60, |_| Situation { candidates: candidates.clone(), ..broken() }), [0; 0]);
}

fn headrooms() -> impl Strategy<Value = Headroom> {
    prop::sample::select(vec![FULL, NEARLY_FULL, Headroom::Ample])
}

fn candidates() -> impl Strategy<Value = Vec<Candidate>> {
    let one = (any::<[bool; 2]>(), 0..400_000_u64, 0..600_000_u64, headrooms());
    prop::collection::vec(one, 0..4).prop_map(|all| {
        let build = |(id, drawn): (u64, ([bool; 2], u64, u64, Headroom))| {
            let ([is_caught_up, is_sick], delay_us, quorum_round_trip_us, headroom) = drawn;
            let health = Some(HealthReport { delay_us, is_sick, quorum_round_trip_us });
            let distance = Duration::from_micros(quorum_round_trip_us);
            Candidate { is_caught_up, health, headroom, distance, ..candidate(id) }
        };
        (2..).zip(all).map(build).collect()
    })
}

proptest! {
    #[test]
    fn leadership_goes_only_to_a_member_that_does_better(
        [leads, is_sick, is_stuck, is_refusing_writes] in any::<[bool; 4]>(),
        distance_ms in 0..600_u64,
        headroom in headrooms(),
        candidates in candidates(),
    ) {
        let own = if is_sick { sick(is_stuck) } else { healthy() };
        let situation = Situation { leads, is_refusing_writes, distance: ms(distance_ms), headroom, candidates, ..own };
        if let Step::HandOver { successor, reason } = Decider::default().decide(&situation, ms(0)) {
            let successor = situation.candidates[successor as usize - 2];
            prop_assert!(leads && !successor.is_sick() && successor.distance < situation.distance_max);
            prop_assert!(match reason {
                Reason::Sick(_) => is_sick && successor.health.unwrap().delay_us * 4 <= 300_000,
                Reason::TooFar(_) => is_refusing_writes && successor.distance < situation.distance,
                Reason::BrokenLink { .. } => false,
                Reason::ShortOfSpace => headroom == FULL && successor.headroom > headroom,
            }, "{reason:?}");
        }
    }
}
