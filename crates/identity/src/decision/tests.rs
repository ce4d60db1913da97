//! Single decisions. `tools/model` explores how they combine. Addresses have one letter each.

use super::*;
use crate::{Answer, Call, Data, Memory, Origin, Settings};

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
    let serves = matches!(record.next_step(), Step::Serve(_));
    record.observe_standing(!serves);
    serves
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
fn only_another_answer_lifts_a_verdict() {
    let mut record = member(true, Memory::default());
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
    assert!(serves(&mut member(false, record.memory().clone())));
}

#[test]
fn a_rehearsed_recovery_does_not_outrank_the_cluster_that_it_came_from() {
    for (recovered_at, expected) in [("staging", true), ("c", false)] {
        let mut record = member(true, Memory::default());
        hear(&mut record, "b", "abc7!");
        let origin = Some(Origin { predecessors: [7].into(), address: recovered_at.into() });
        let answer = Answer { cluster_id: 8, has_data: true, origin, ..Answer::default() };
        record.observe("c", [("c".into(), Ok(answer))].into());
        assert_eq!(serves(&mut record), expected, "recovered at {recovered_at}");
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
