use quorate_types::Error;

use super::*;
use crate::space::{Purpose, Unit};

/// [`Timeouts::out_of_touch`] with the default settings.
const SILENCE_MAX: Duration = Duration::from_millis(1400);
const LOW: Option<Reserve> = Some(Reserve { unit: Unit::Bytes, free: 60 << 20, reserve: 100 << 20 });

fn voters() -> VoterSets {
    vec![[1, 2, 3].into()]
}

fn three_members() -> Peers {
    Peers::new(&Config { id: 1, index_bytes_max: 500, ..Config::default() })
}

#[tokio::test(start_paused = true)]
async fn writes_are_refused_only_if_both_followers_are_low_on_space() {
    let followers = three_members();
    followers.record(2, Observation::Answered(None, LOW));
    assert_eq!(followers.check_space(Purpose::Add, voters), Ok(()), "member 3 may have space");
    followers.record(3, Observation::Answered(None, LOW));
    let refused = followers.check_space(Purpose::Add, voters).expect_err("no quorum has space");
    assert!(matches!(refused, Error::NoSpace { member: 3, free: 62_914_560, .. }), "{refused:?}");
    assert_eq!(followers.check_space(Purpose::Keep, voters), Ok(()), "they have enough for deletes");
    followers.record(2, Observation::Answered(None, None));
    assert_eq!(followers.check_space(Purpose::Add, voters), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_needs_a_quorum_that_can_store_its_first_entry() {
    let followers = three_members();
    followers.record(2, Observation::Answered(None, None));
    followers.record(3, Observation::Answered(None, LOW));
    assert!(followers.can_follow_successor(&voters(), false), "member 3 may use its reserve");
    followers.record(
        3,
        Observation::Answered(None, Some(Reserve { unit: Unit::Bytes, free: 0, reserve: 100 << 20 })),
    );
    assert!(!followers.can_follow_successor(&voters(), false), "only member 2 has space");
    assert!(followers.can_follow_successor(&voters(), true));
}

#[tokio::test(start_paused = true)]
async fn a_silent_follower_counts_as_having_no_space() {
    let followers = three_members();
    followers.record(3, Observation::Answered(None, None));
    for _ in 0..3 {
        followers.record(2, Observation::Answered(None, LOW));
        tokio::time::advance(SILENCE_MAX / 2).await;
    }
    followers.record(2, Observation::Answered(None, LOW));
    let refused = followers
        .check_space(Purpose::Add, voters)
        .expect_err("member 3 is silent, and member 2 has no space");
    assert!(matches!(refused, Error::NoSpace { member: 2, .. }), "{refused:?}");
    // This member is re-elected and hears from member 2 first.
    tokio::time::advance(10 * SILENCE_MAX).await;
    followers.record(2, Observation::Answered(None, LOW));
    assert_eq!(followers.check_space(Purpose::Add, voters), Ok(()), "member 3 may answer soon");
}

#[tokio::test(start_paused = true)]
async fn while_the_voters_change_a_majority_of_both_sets_needs_space() {
    let followers = three_members();
    for member in [4, 5] {
        followers.record(member, Observation::Answered(None, LOW));
    }
    assert_eq!(followers.check_space(Purpose::Add, voters), Ok(()), "they are not voters");
    let joint = || vec![[1, 2, 3].into(), [1, 4, 5].into()];
    followers.check_space(Purpose::Add, joint).expect_err("the new voters have no space");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_hears_no_quorum_is_silent_for_half_of_the_time() {
    let (peers, mut changes) = (three_members(), Vec::new());
    for ms in (25..=6000).step_by(25) {
        peers.record(2, Observation::Answered(None, None));
        if ms > 5000 {
            peers.record(3, Observation::Campaigned);
        }
        let was_silent = peers.is_silent();
        peers.count_silence(&vec![(1..=5).collect()]);
        changes.extend((peers.is_silent() != was_silent).then_some(ms));
    }
    assert_eq!(changes, [700, 2450, 4200, 5025]);
}

/// Examines the leader of three members for `time`, while the members in `answering` answer it.
async fn lead_for(peers: &Peers, time: Duration, answering: &[NodeId]) {
    let step = peers.timeouts().examination();
    for _ in 0..time.as_millis() / step.as_millis() {
        tokio::time::advance(step).await;
        for peer in answering {
            peers.record(*peer, Observation::Answered(None, None));
        }
        peers.clock.tick();
        peers.count_silence(&voters());
    }
}

#[tokio::test(start_paused = true)]
async fn silence_counts_only_while_the_leader_runs_and_hears_a_quorum() {
    let (peers, second) = (three_members(), Duration::from_secs(1));
    lead_for(&peers, second, &[2, 3]).await;
    lead_for(&peers, second * 4, &[2]).await;
    assert_eq!([2, 3].map(|peer| peers.silence_of(peer)), [Duration::ZERO, second * 4]);

    lead_for(&peers, second, &[2, 3]).await;
    tokio::time::advance(second * 60).await;
    assert_eq!(peers.silence_of(3), Duration::ZERO, "the leader has just woken from a pause");
    lead_for(&peers, second, &[2]).await;
    let step_max = peers.pulse.overdue_after();
    assert!(peers.silence_of(3) <= second + step_max, "only the beginning of the pause counts");

    lead_for(&peers, second * 60, &[]).await;
    lead_for(&peers, second, &[2]).await;
    assert!(peers.silence_of(3) <= second, "the leader itself was cut off");

    peers.count_silence(&Vec::new());
    assert_eq!(peers.silence_of(3), Duration::ZERO, "a follower judges no member");
}

#[tokio::test(start_paused = true)]
async fn short_pauses_of_the_leader_do_not_add_up_to_the_loss_of_a_member() {
    let peers = three_members();
    let timeouts = peers.timeouts();
    lead_for(&peers, Duration::from_secs(1), &[2, 3]).await;

    for _ in 0..10 {
        tokio::time::advance(Duration::from_millis(600)).await;
        lead_for(&peers, timeouts.examination(), &[2]).await;
    }
    assert!(peers.silence_of(3) < timeouts.member_gone());

    lead_for(&peers, timeouts.member_gone(), &[2]).await;
    assert!(peers.silence_of(3) >= timeouts.member_gone(), "a member that stays silent is still noticed");
}

fn probed(round_trip_ms: u64, index_bytes_max: u64) -> Observation {
    let round_trip = Duration::from_millis(round_trip_ms);
    Observation::Probed(Some(Probe { round_trip, index_bytes_max, ..Probe::default() }))
}

#[tokio::test(start_paused = true)]
async fn only_voters_lengthen_the_waits_and_set_the_limit() {
    let peers = three_members();
    for (peer, round_trip_ms, limit) in [(2, 10, 300), (3, 20, 400), (4, 200, 100)] {
        peers.record(peer, probed(round_trip_ms, limit));
    }
    peers.sum_up(voters(), |_| true);
    assert_eq!(peers.timeouts().answer(), Duration::from_millis(350 + 2 * 20));
    assert_eq!(peers.summary().index_limit, IndexLimit { bytes: 300, member: 2 });
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_voter_holds_while_it_is_down_and_ends_with_its_removal() {
    let peers = three_members();
    peers.record(2, probed(1, 300));
    peers.record(2, Observation::Probed(None));
    peers.sum_up(voters(), |_| true);
    assert_eq!(peers.summary().index_limit.bytes, 300);
    peers.sum_up(vec![[1, 3].into()], |id| *id != 2);
    assert_eq!(peers.summary().index_limit, IndexLimit { bytes: 500, member: 1 });
}

#[tokio::test(start_paused = true)]
async fn the_disk_that_counts_is_the_smallest_of_the_best_quorum() {
    let (peers, probed) = (three_members(), |disk_left| Some(Probe { disk_left, ..Probe::default() }));
    assert_eq!(peers.disk_left_in_quorum(&voters(), 900), None);
    peers.record(2, Observation::Probed(probed(Some(100))));
    peers.record(3, Observation::Probed(probed(Some(300))));
    assert_eq!(peers.disk_left_in_quorum(&voters(), 900), Some(300));
    peers.record(3, Observation::Probed(None));
    assert_eq!(peers.disk_left_in_quorum(&voters(), 900), Some(100), "member 3 is down");
    peers.record(3, Observation::Probed(probed(None)));
    assert_eq!(peers.disk_left_in_quorum(&voters(), 900), Some(900), "member 3 is starting");
}
