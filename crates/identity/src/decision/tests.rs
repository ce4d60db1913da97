//! Single decisions. `tools/model` explores how they combine. Addresses have one letter each.

use super::*;
use crate::{Answer, Call, Data, Found, Leader, Memory, Origin, Settings};

fn letters(text: &str) -> Vec<String> {
    text.matches(char::is_alphabetic).map(String::from).collect()
}

fn replica(own: &str, directory: Directory, memory: Memory) -> Record {
    let settings =
        Settings { id: 1, own: own.into(), process: 1, peers: letters("abc"), ..Settings::default() };
    Record::new(settings, directory, memory)
}

/// Lets an address answer. The text is `-` for silence, or a list followed by the replica's cluster, if it has data, and by
/// `!` if it serves.
fn hear(record: &mut Record, address: &str, text: &str) {
    let cluster_id = text.trim_start_matches(char::is_alphabetic).trim_end_matches('!').parse().unwrap_or(0);
    let (has_data, peers, is_serving) = (cluster_id != 0, letters(text), text.ends_with('!'));
    let is_vacant = !has_data && !peers.is_empty();
    let answer = Answer { cluster_id, has_data, is_vacant, peers, is_serving, ..Answer::default() };
    record.observe(
        address,
        [(address.into(), if text == "-" { Err(address.into()) } else { Ok(answer) })].into(),
    );
}

fn member_of(cluster_id: ClusterId) -> Answer {
    Answer { cluster_id, has_data: true, peers: letters("abc"), ..Answer::default() }
}

fn hear_answer(record: &mut Record, address: &str, answer: Answer) {
    record.observe(address, [(address.into(), Ok(answer))].into());
}

/// Describes the step of the replica `own`, which has no data.
fn step(own: &str, enrolled_in: Option<ClusterId>, answers: [&str; 2]) -> String {
    let mut record = replica(own, Directory::Vacant { enrolled_in, left: None }, Memory::default());
    for (address, text) in letters("abc").iter().filter(|address| *address != own).zip(answers) {
        hear(&mut record, address, text);
    }
    match record.next_step() {
        Step::Wait(Wait::SeveralClusters(_)) => "Wait(SeveralClusters)".to_owned(),
        step => format!("{step:?}").replace('"', ""),
    }
}

/// Returns the record of the replica `a`, which is the only member of cluster 7.
fn member(has_been_ready: bool, memory: Memory) -> Record {
    let (members, voters) = ([(1, "a".to_owned())].into(), vec![[1].into()]);
    let data = Data { cluster_id: 7, members, voters, highest_id: 1, has_been_ready, ..Data::default() };
    replica("a", Directory::Member(data), memory)
}

/// Takes the next step as a member does, and returns whether it serves.
fn serves(record: &mut Record) -> bool {
    let step = record.next_step();
    record.observe_step(&step);
    matches!(step, Step::Serve(_))
}

#[test]
fn a_cluster_is_new_only_if_all_replicas_are_empty_and_agree() {
    assert_eq!(step("a", None, ["abc", "abc"]), "Bootstrap(None)");
    assert_eq!(step("a", Some(7), ["abc", "abc"]), "Bootstrap(None)", "an interrupted attempt is repeated");
    assert_eq!(step("b", None, ["abc", "abc"]), "Wait(NotFirst(a))");
    assert_eq!(step("a", None, ["abc", "-"]), "Wait(Silent([c]))");
    assert_eq!(step("a", None, ["abcde", "abc"]), "Wait(OtherList([b]))");
    assert_eq!(step("a", None, ["abc", ""]), "Wait(OtherList([c]))");
}

#[test]
fn a_removed_replica_does_not_vouch_for_another() {
    assert_eq!(step("a", None, ["abc7", "c7!"]), "Wait(Unlisted([b, c]))");
    assert_eq!(step("a", None, ["abc7!", "c7!"]), "Join([b, c])");
}

#[test]
fn one_replica_with_data_is_the_cluster() {
    assert_eq!(step("a", None, ["abc", "abc7"]), "Join([c])");
    assert_eq!(step("a", None, ["-", "abc7"]), "Join([c])");
    assert_eq!(step("b", Some(7), ["-", "abc7"]), "Resume");
    assert_eq!(step("b", Some(8), ["-", "abc7"]), "Join([c])");
    assert_eq!(step("a", None, ["abc7", "abc8"]), "Wait(SeveralClusters)");
    assert_eq!(step("a", None, ["abc7", "abc8!"]), "Join([c])", "the other one stands aside");
}

#[test]
fn a_replica_joins_once_a_member_lists_it() {
    assert_eq!(step("c", None, ["ab7", "ab7"]), "Wait(Unlisted([a, b]))");
    assert_eq!(step("c", None, ["a7", "abc"]), "Wait(Unlisted([a]))");
    assert_eq!(step("c", None, ["ab7", "abc7"]), "Join([a, b])");
    assert_eq!(step("c", None, ["7", "-"]), "Wait(Unlisted([a]))", "a member without a list admits nobody");
}

#[test]
fn a_member_that_was_serving_serves_again_once_its_rival_is_gone() {
    let mut record = member(true, Memory::default());
    hear(&mut record, "b", "abc8!");
    assert!(!serves(&mut record));
    assert!(!serves(&mut record));
    hear(&mut record, "b", "-");
    assert!(serves(&mut record));
}

#[test]
fn a_stranger_stops_only_a_newcomer_on_whose_list_it_has_the_majority() {
    for (has_been_ready, at_c, expected) in [(false, "-", true), (true, "bc8!", true), (false, "bc8!", false)]
    {
        let mut record = member(has_been_ready, Memory::default());
        hear(&mut record, "b", "bc8!");
        hear(&mut record, "c", at_c);
        assert_eq!(serves(&mut record), expected, "{has_been_ready}, {at_c}");
        assert!(record.memory().rivals.is_empty());
    }
    assert_eq!(step("a", None, ["b8!", "abc7!"]), "Join([c])");
}

#[test]
fn only_another_answer_lifts_a_verdict() {
    let mut record = member(false, Memory::default());
    hear(&mut record, "b", "abc8!");
    assert!(!serves(&mut record));
    hear(&mut record, "b", "-");
    assert!(!serves(&mut record));
    let mut restarted = member(false, record.memory().clone());
    assert!(!serves(&mut restarted));
    hear(&mut restarted, "b", "abc");
    assert!(serves(&mut restarted));
}

#[test]
fn a_member_that_has_prevailed_still_does_after_a_restart() {
    let mut record = member(true, Memory::default());
    hear(&mut record, "b", "abc8");
    assert!(serves(&mut record));

    // The loser remembers the verdict, and says so.
    let mut restarted = member(false, record.memory().clone());
    hear_answer(&mut restarted, "b", Answer { gives_way_to: [7].into(), ..member_of(8) });
    assert!(serves(&mut restarted));
}

#[test]
fn a_rehearsed_recovery_does_not_outrank_the_cluster_that_it_came_from() {
    // Release 0.1.4 has recorded no list.
    for (address, list, expected) in
        [("s", "s", true), ("c", "c", true), ("c", "abc", false), ("c", "", true), ("a", "", false)]
    {
        let mut record = member(true, Memory::default());
        hear(&mut record, "b", "abc7!");
        let origin = Origin {
            predecessors: [7].into(),
            address: address.into(),
            list: letters(list).into_iter().collect(),
        };
        hear_answer(&mut record, "c", Answer { origin: Some(origin), ..member_of(8) });
        assert_eq!(serves(&mut record), expected, "recovered at {address} for {list:?}");
    }
}

#[test]
fn of_two_histories_the_one_with_more_voters_goes_on() {
    let with_ids = |addresses: &str| {
        letters(addresses).into_iter().map(|it| (u64::from(it.as_bytes()[0] - b'a') + 1, it))
    };

    // The leader at `b` lacks commits of `a`.
    for (own_voters, highest_id, its_voters, followers, expected) in [
        ("abc", 3, "b", "b", true),
        ("abc", 3, "abc", "b", true),
        ("abc", 3, "abc", "bc", false),
        ("ab", 2, "b", "b", false),
        ("a", 1, "abc", "bc", false),
        ("a", 3, "abc", "bc", false),
        ("abcde", 5, "abc", "bc", true),
        ("abc", 3, "bd", "bd", true),
        ("ad", 1, "abc", "bc", false),
    ] {
        let voters = vec![with_ids(own_voters).map(|(id, _)| id).collect()];
        let data = Data {
            cluster_id: 7,
            members: with_ids(own_voters).collect(),
            voters,
            highest_id,
            ..Data::default()
        };
        let mut record = replica("a", Directory::Member(data), Memory::default());
        let leader = Some(Leader { term: 9, followers: with_ids(followers).collect(), lacks_commits: true });
        hear_answer(
            &mut record,
            "b",
            Answer { member_id: 2, leader, voters: letters(its_voters), ..member_of(7) },
        );

        assert_eq!(serves(&mut record), expected, "{own_voters} against {followers} of {its_voters}");
        assert!(record.has_other_history("b"));
    }
}

#[test]
fn old_copies_of_removed_members_stop_nobody_once_they_have_left_the_list() {
    let members = [(1, "a".to_owned())].into();
    let shrunk = Data { members, voters: vec![[1].into()], ..one_of_three() };
    let mut record = replica("a", Directory::Member(shrunk), Memory::default());
    record.settings.peers = letters("a");

    let followers = (2..).zip(letters("bc")).collect();
    let leader = Some(Leader { term: 9, followers, lacks_commits: true });
    record.observe_contradiction(2, "b", 9);
    hear_answer(&mut record, "b", Answer { member_id: 2, leader, voters: letters("abc"), ..member_of(7) });

    assert_eq!(record.next_step(), Step::Serve(Some(crate::Conflict::ignored_leader(2, "b"))));
}

#[test]
fn of_two_sole_voters_that_have_removed_each_other_only_the_later_one_goes_on() {
    for (own_id, member_id) in [(1, 2), (2, 1)] {
        let members = [(own_id, "a".to_owned())].into();
        let alone = Data { members, voters: vec![[own_id].into()], ..one_of_three() };
        let mut record = replica("a", Directory::Member(alone), Memory::default());
        record.settings.id = own_id;

        let leader = Some(Leader { term: 9, followers: vec![(member_id, "b".into())], lacks_commits: true });
        hear_answer(&mut record, "b", Answer { member_id, leader, voters: letters("b"), ..member_of(7) });
        assert_eq!(serves(&mut record), own_id > member_id);
    }
}

fn one_of_three() -> Data {
    let members = (1..).zip(letters("abc")).collect();
    Data { cluster_id: 7, members, voters: vec![[1, 2, 3].into()], highest_id: 3, ..Data::default() }
}

/// Returns the record of `a` in a cluster of three, whose member at `b` leads another history with these voters.
fn beside_fork(its_voters: &str, reports_removal: bool) -> Record {
    let with_ids =
        |addresses| letters(addresses).into_iter().map(|it| (u64::from(it.as_bytes()[0] - b'a') + 1, it));
    let mut record = replica("a", Directory::Member(one_of_three()), Memory::default());

    let leader = Some(Leader { term: 9, followers: with_ids(its_voters).collect(), lacks_commits: true });
    hear_answer(
        &mut record,
        "b",
        Answer { member_id: 2, leader, voters: letters(its_voters), reports_removal, ..member_of(7) },
    );
    record
}

#[test]
fn a_fork_that_calls_this_member_as_a_read_replica_wins_no_tie() {
    let mut record = beside_fork("bd", false);
    record.observe_contradiction(2, "b", 9);
    assert!(serves(&mut record));
}

#[test]
fn a_fork_with_fewer_voters_removes_nobody() {
    let mut record = beside_fork("b", true);
    assert!(serves(&mut record));
    hear(&mut record, "b", "-");
    assert!(serves(&mut record), "the report ends with the fork");

    hear_answer(&mut record, "c", Answer { reports_removal: true, ..member_of(7) });
    assert_eq!(record.next_step(), Step::Stop(IdentityRefusal::Removed));
}

#[test]
fn data_that_has_moved_away_stays_refused_at_its_old_address() {
    // While DNS changes, the members may find another process at this member's own address.
    for (found_at, is_remembered) in [("dd", true), ("d", false), ("aa", false)] {
        let start = || replica("a", Directory::Member(one_of_three()), Memory::default());
        let mut record = start();
        record.observe_found(
            letters(found_at).into_iter().map(|address| Found { address, process: 2 }).collect(),
        );
        assert!(!serves(&mut record));

        let mut restarted = start();
        restarted.recall(record.refused().cloned());
        assert_eq!(serves(&mut restarted), !is_remembered, "found at {found_at}");
    }
}

#[test]
fn without_peers_a_drill_is_no_successor_at_an_address_that_a_voter_gets_later() {
    for (in_backup, list, expected) in
        [("abd", "c", true), ("abc", "c", false), ("abd", "abc", false), ("", "c", false)]
    {
        let data = one_of_three();
        let settings =
            Settings { id: 1, own: "a".into(), members: data.members.clone(), ..Settings::default() };
        let mut record = Record::new(settings, Directory::Member(data), Memory::default());

        let mut origin = Origin::restored([7].into(), letters(in_backup).into_iter().collect());
        origin.note_first_start("c", letters(list).into_iter().collect());
        hear_answer(&mut record, "b", member_of(7));
        hear_answer(&mut record, "c", Answer { origin: Some(origin), ..member_of(8) });
        assert_eq!(serves(&mut record), expected, "a backup of {in_backup:?}, restored for {list}");
    }
}

#[test]
fn a_balancer_that_leads_back_to_this_process_does_not_hide_its_twin() {
    let mut record = member(true, Memory::default());
    hear(&mut record, "a", "abc8!");
    let own =
        Answer { process: 1, cluster_id: 7, has_data: true, peers: letters("abc"), ..Answer::default() };
    record.observe("a", [("a".into(), Ok(own))].into());
    assert!(!serves(&mut record));
}

#[test]
fn a_call_counts_only_at_the_advertised_address() {
    let settings =
        Settings { id: 1, own: "a".into(), members: [(1, "a".into())].into(), ..Settings::default() };
    let mut record =
        Record::new(settings, Directory::Vacant { enrolled_in: None, left: None }, Memory::default());
    let call = Call { cluster_id: 7, caller: 2, called: 1, is_from_leader: true };
    record.observe_call(call, Some("inherited"));
    assert_eq!(record.next_step(), Step::Bootstrap(None));
    record.observe_call(call, Some("a"));
    assert_eq!(record.next_step(), Step::Stop(IdentityRefusal::LostData(call)));
}

#[test]
fn a_sole_member_may_move_although_another_cluster_has_its_former_address() {
    let settings =
        Settings { id: 1, own: "z".into(), members: [(1, "z".into())].into(), ..Settings::default() };
    let directory = member(false, Memory::default()).directory;
    let mut record = Record::new(settings, directory, Memory::default());
    hear(&mut record, "a", "8!");
    assert!(serves(&mut record));
}
