use proptest::prelude::*;

use super::*;

const MIB: u64 = 1 << 20;

fn at(seconds: u64) -> Moment {
    Moment::from_origin(Duration::from_secs(seconds))
}

/// A leader with room, which has made 100 revisions in each of the seconds so far.
fn roomy(second: u64) -> Sizes {
    Sizes {
        now: at(second),
        leads: true,
        revision: 1 + 100 * second,
        compact_revision: 1,
        removed_upto: 1,
        index: IndexUse { live: MIB, history: MIB },
        index_limit: 64 * MIB,
        free: 100_000 * MIB,
        reserve: 128 * MIB,
        is_tight: false,
        is_refusing: false,
        missing: 0,
        has_roomy_quorum: true,
        quorum_left: Some(100_000 * MIB),
        log: 40 * MIB,
        snapshot: 0,
        applied: 40 * MIB,
        value_max: 32 << 10,
        is_snapshot_damaged: false,
        is_writing_snapshot: false,
        is_compacting: false,
        reclaimed: Some(Reclaimed { ended: at(0), took: Duration::ZERO, upto: Some(1) }),
    }
}

fn full_disk(second: u64) -> Sizes {
    Sizes { free: 100 * MIB, is_tight: true, is_refusing: true, has_roomy_quorum: false, ..roomy(second) }
}

fn with_index(live_mib: u64, history_mib: u64, second: u64) -> Sizes {
    Sizes { index: IndexUse { live: live_mib * MIB, history: history_mib * MIB }, ..roomy(second) }
}

/// Returns the steps in `sizes`, for a member with the default settings that has had room until then.
fn steps(sizes: Sizes) -> Vec<Step> {
    let mut planner = Planner::new(&Config::default(), 1);
    (0..sizes.now.since(at(0)).as_secs()).for_each(|second| assert_eq!(planner.plan(&roomy(second)), []));
    planner.plan(&sizes)
}

fn compaction(sizes: Sizes) -> Option<Step> {
    steps(sizes).pop().filter(|step| matches!(step, Step::Compact(..)))
}

#[test]
fn on_a_full_disk_the_harmless_steps_come_before_the_history() {
    let expected =
        [Step::HurrySnapshot, Step::Purge, Step::Snapshot, Step::Reclaim, Step::Compact(4801, Cause::Disk)];
    assert_eq!(steps(full_disk(60)), expected);
}

#[test]
fn the_history_stays_if_other_members_can_take_over() {
    assert_eq!(compaction(Sizes { has_roomy_quorum: true, ..full_disk(60) }), None);
}

#[test]
fn the_history_stays_if_a_follower_lacks_more_than_it_takes() {
    let on_follower = |missing| Sizes { is_refusing: true, missing, has_roomy_quorum: false, ..roomy(60) };
    assert!(compaction(on_follower(100 * MIB)).is_some());
    assert_eq!(compaction(on_follower(125 * MIB)), None);
}

#[test]
fn the_history_stays_if_something_else_fills_the_disk() {
    assert_eq!(compaction(Sizes { applied: 5000, ..full_disk(60) }), None, "the store is tiny");
    let few_changes = IndexUse { live: MIB, history: 500 };
    assert_eq!(compaction(Sizes { index: few_changes, ..full_disk(60) }), None, "the data is current");
}

#[test]
fn the_older_half_of_the_history_goes_before_room_runs_out() {
    assert_eq!(compaction(with_index(10, 40, 60)), Some(Step::Compact(3001, Cause::Index)));
    let short = Sizes { free: 200 * MIB, has_roomy_quorum: false, ..roomy(60) };
    assert_eq!(compaction(short), Some(Step::Compact(3001, Cause::Disk)));
}

#[test]
fn a_leader_with_a_large_disk_plans_by_the_room_of_a_quorum() {
    let with_followers = |mib| Sizes { quorum_left: Some(mib * MIB), has_roomy_quorum: false, ..roomy(60) };
    assert_eq!(compaction(with_followers(72)), Some(Step::Compact(3001, Cause::Disk)));
    assert_eq!(compaction(with_followers(1000)), None);
}

#[test]
fn the_last_seconds_of_history_stay() {
    assert_eq!(compaction(with_index(62, 30, 9)), None);
    assert_eq!(compaction(with_index(62, 30, 60)), Some(Step::Compact(4801, Cause::Index)));
}

#[test]
fn the_history_stays_if_the_keys_alone_overfill_the_index() {
    assert_eq!(compaction(with_index(65, 10, 60)), None);
}

/// Returns the first compaction within three hours, and its second.
fn first_compaction(config: &Config, sizes: impl Fn(u64) -> Sizes) -> Option<(u64, Step)> {
    let mut planner = Planner::new(config, 1);
    (0..3 * 3600).find_map(|second| Some((second, planner.compaction(&sizes(second), true)?)))
}

const AFTER_AN_HOUR: Option<(u64, Step)> = Some((4500, Step::Compact(90_001, Cause::Age)));

#[test]
fn history_goes_when_it_is_an_hour_old() {
    let many_versions = |second| with_index(1, 5, second);
    assert_eq!(first_compaction(&Config::default(), many_versions), AFTER_AN_HOUR);

    let large_values = |second| Sizes { snapshot: 100 * MIB, ..roomy(second) };
    assert_eq!(first_compaction(&Config::default(), large_values), AFTER_AN_HOUR);
}

#[test]
fn a_small_history_stays_unless_the_user_has_set_its_age() {
    let of_server = |is_set| {
        let mut config = Config::default();
        quorate_config::machine::dedicate(&mut config, 4 << 30, |_| is_set);
        config
    };

    assert_eq!(first_compaction(&Config::default(), roomy), None);
    assert_eq!(first_compaction(&of_server(false), roomy), None);
    assert_eq!(first_compaction(&of_server(true), roomy), AFTER_AN_HOUR);
}

#[test]
fn a_small_history_goes_by_age_where_room_is_short() {
    assert_eq!(first_compaction(&Config::default(), |second| with_index(40, 1, second)), AFTER_AN_HOUR);

    let small_disks = |second| Sizes { has_roomy_quorum: false, ..roomy(second) };
    assert_eq!(first_compaction(&Config::default(), small_disks), AFTER_AN_HOUR);
}

#[test]
fn a_small_history_stays_while_the_followers_have_not_reported() {
    let unreported = |second| Sizes { has_roomy_quorum: false, quorum_left: None, ..roomy(second) };
    assert_eq!(first_compaction(&Config::default(), unreported), None);
}

proptest! {
    #[test]
    fn no_step_discards_history_without_need(
        [leads, has_roomy_quorum, is_tight] in any::<[bool; 3]>(),
        [live, history, applied] in [0..100 * MIB, 0..100 * MIB, 0..100 * MIB],
        free in 0..1000 * MIB,
        second in 0..100_u64,
    ) {
        let index = IndexUse { live, history };
        let sizes = Sizes { leads, has_roomy_quorum, is_tight, index, applied, free, ..roomy(second) };
        if let Some(Step::Compact(revision, cause)) = compaction(sizes) {
            prop_assert!(leads && revision > 1 && revision <= roomy(second - 10).revision);
            prop_assert!(sizes.is_room_short(), "the member must announce an early compaction");
            prop_assert!(match cause {
                Cause::Age => false,
                Cause::Index => live <= 64 * MIB && live + history > 48 * MIB,
                Cause::Disk => !has_roomy_quorum && !sizes.has_disk_room() && applied > 2 * MIB,
            }, "{cause:?}");
        }
    }
}
