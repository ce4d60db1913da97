use super::{state::DOWN_FOR, *};

fn now() -> Instant {
    Instant::now()
}

/// Three endpoints, known as members 1 to 3. Member 2 is the leader in term 5.
fn cluster() -> ClusterView {
    let mut view = new_view();
    for (address, member) in [("a:1", 1), ("b:1", 2), ("c:1", 3)] {
        view.learn_member(address, member);
    }
    view.learn_leader(5, Some(2));
    view
}

fn new_view() -> ClusterView {
    ClusterView::new(["a:1", "b:1", "c:1"].map(str::to_owned).to_vec(), 0)
}

fn next(view: &mut ClusterView, route: Route, tried: &BTreeSet<String>, now: Instant) -> Option<String> {
    view.pick(route, tried, now).map(|endpoint| endpoint.address.clone())
}

fn lacks_leader(view: &ClusterView) -> bool {
    view.of_leader().next().is_none()
}

/// The order in which endpoints are tried if all of them fail.
fn order(view: &mut ClusterView, target: Route) -> Vec<String> {
    let mut tried = BTreeSet::new();
    let mut order = Vec::new();
    while let Some(address) = next(view, target, &tried, now()) {
        tried.insert(address.clone());
        order.push(address);
    }
    order
}

fn hint(id: NodeId, client_addr: &str) -> Option<LeaderHint> {
    Some(LeaderHint { id, client_addr: client_addr.into() })
}

fn unreachable() -> Error {
    Error::Connection { endpoint: String::new(), why: String::new(), maybe_committed: false }
}

#[test]
fn the_effective_route_depends_on_the_requested_route_and_level() {
    let of = |level: Level, route: Route| route_of_read(Consistency { level, route });
    assert_eq!(of(Level::Linearizable, Route::Any), Route::Any);
    assert_eq!(of(Level::Log, Route::Any), Route::Any);
    assert_eq!(of(Level::Eventual, Route::Any), Route::Any);
    assert_eq!(of(Level::Lease, Route::Any), Route::Leader);
    assert_eq!(of(Level::LeaseOrIndex, Route::Any), Route::Leader);
    assert_eq!(of(Level::LeaderLocal, Route::Any), Route::Leader);
    assert_eq!(of(Level::LeaderLocal, Route::Follower), Route::Follower);
    assert_eq!(of(Level::Eventual, Route::Leader), Route::Leader);
    assert_eq!(of(Level::Eventual, Route::Member(3)), Route::Member(3));
}

#[test]
fn reads_without_a_route_are_spread_round_robin() {
    let mut view = cluster();
    let mut pick = || next(&mut view, Route::Any, &BTreeSet::new(), now()).expect("an endpoint");
    assert_eq!([pick(), pick(), pick(), pick()], ["a:1", "b:1", "c:1", "a:1"]);
}

#[test]
fn a_member_that_is_cut_off_serves_reads_last_however_near_it_is() {
    let mut view = cluster();
    view.endpoint("a:1").record(Observation::RoundTrip(Some(Duration::ZERO)), now());
    view.endpoint("a:1").record(Observation::CutOff(true), now());
    assert_eq!(order(&mut view, Route::Any), ["b:1", "c:1", "a:1"]);
    assert_eq!(order(&mut view, Route::Nearest), ["b:1", "c:1", "a:1"]);
    assert_eq!(order(&mut view, Route::Follower), ["c:1", "a:1", "b:1"]);
    assert_eq!(order(&mut view, Route::Member(1)), ["a:1"]);

    view.endpoint("a:1").record(Observation::CutOff(false), now());
    assert_eq!(order(&mut view, Route::Nearest)[0], "a:1");
}

#[test]
fn the_leader_is_tried_first() {
    assert_eq!(order(&mut cluster(), Route::Leader), ["b:1", "c:1", "a:1"]);
    assert_eq!(order(&mut new_view(), Route::Leader).len(), 3, "any member may be the leader");
}

#[test]
fn a_follower_read_tries_the_leader_last() {
    let order = order(&mut cluster(), Route::Follower);
    assert_eq!(order.last().map(String::as_str), Some("b:1"), "{order:?}");
}

#[test]
fn a_request_for_a_known_member_goes_only_to_that_member() {
    assert_eq!(order(&mut cluster(), Route::Member(3)), ["c:1"]);
    assert_eq!(order(&mut cluster(), Route::Member(9)), [""; 0], "all endpoints belong to other members");
    assert_eq!(order(&mut new_view(), Route::Member(3)).len(), 3, "any endpoint may be this member");
}

#[test]
fn a_failed_endpoint_is_ranked_last_for_a_while() {
    let mut view = cluster();
    let start = now();
    view.learn_error("b:1", &unreachable(), start);
    let mut leader = |at| next(&mut view, Route::Leader, &BTreeSet::new(), at).expect("an endpoint");
    assert_ne!(leader(start), "b:1");
    assert_eq!(leader(start + DOWN_FOR), "b:1");
    view.endpoint("b:1").record(Observation::Served, now());
    assert_eq!(next(&mut view, Route::Leader, &BTreeSet::new(), start).as_deref(), Some("b:1"));
}

#[test]
fn a_failed_endpoint_is_not_used_to_reach_the_leader() {
    let mut view = new_view();
    let start = now();
    view.learn_error("a:1", &unreachable(), start);
    let later = start + DOWN_FOR;
    assert_eq!(next(&mut view, Route::Leader, &BTreeSet::new(), later).as_deref(), Some("b:1"));
    assert_eq!(next(&mut view, Route::Leader, &BTreeSet::new(), later).as_deref(), Some("c:1"));
    assert_eq!(next(&mut view, Route::Leader, &BTreeSet::new(), later).as_deref(), Some("b:1"));
    assert_eq!(next(&mut view, Route::Any, &BTreeSet::new(), later).as_deref(), Some("c:1"));
    assert_eq!(
        next(&mut view, Route::Any, &BTreeSet::new(), later).as_deref(),
        Some("a:1"),
        "reads try it again"
    );
}

#[test]
fn an_answer_from_a_second_cluster_is_rejected() {
    let mut view = cluster();
    assert_eq!(view.learn_cluster("a:1", 0), Ok(()), "an answer without a cluster id");
    assert_eq!(view.learn_cluster("a:1", 7), Ok(()));
    assert_eq!(view.learn_cluster("b:1", 7), Ok(()));
    let error = view.learn_cluster("c:1", 8).expect_err("another cluster");
    assert!(matches!(&error, Error::WrongCluster(_)), "{error:?}");
    let text = error.to_string();
    assert!(["c:1", "7", "8"].iter().all(|named| text.contains(named)), "{text}");
}

#[test]
fn the_leader_named_by_an_error_is_tried_next() {
    let mut view = cluster();
    view.learn_error("b:1", &Error::NotLeader { leader: hint(3, "c:1") }, now());
    assert_eq!(order(&mut view, Route::Leader)[0], "c:1");
    let wrong = Error::WrongRoute {
        asked: "leader".into(),
        member: 3,
        role: "follower".into(),
        leader: hint(1, "a:1"),
    };
    view.learn_error("c:1", &wrong, now());
    assert_eq!(order(&mut view, Route::Leader)[0], "a:1");
}

#[test]
fn a_leader_that_returns_not_leader_is_forgotten() {
    let mut view = cluster();
    view.learn_error("c:1", &Error::NotLeader { leader: None }, now());
    assert!(!lacks_leader(&view), "a follower's error does not invalidate the leader");
    view.learn_error("b:1", &Error::NotLeader { leader: None }, now());
    assert!(lacks_leader(&view));
}

#[test]
fn a_leader_without_a_quorum_is_forgotten() {
    let mut view = cluster();
    view.learn_error("c:1", &Error::NoQuorum, now());
    assert!(!lacks_leader(&view), "NoQuorum from a follower does not invalidate the leader");
    view.learn_error("b:1", &Error::NoQuorum, now());
    assert!(lacks_leader(&view));
}

#[test]
fn an_unresponsive_leader_at_an_advertised_address_is_forgotten() {
    let mut view = ClusterView::new(vec!["a:1".to_owned(), "b:1".to_owned()], 0);
    view.learn_error("a:1", &Error::NotLeader { leader: hint(9, "z:1") }, now());
    let pick = |view: &mut ClusterView| next(view, Route::Leader, &BTreeSet::new(), now());
    assert_eq!(pick(&mut view).as_deref(), Some("z:1"));
    let late = Error::Deadline { waiting_for: "the answer".to_owned(), maybe_committed: true };
    view.learn_error("z:1", &late, now());
    assert_ne!(pick(&mut view).as_deref(), Some("z:1"), "a configured member may know the new leader");
    view.learn_error("a:1", &Error::NotLeader { leader: hint(9, "z:1") }, now());
    view.learn_error("z:1", &Error::NoQuorum, now());
    assert_ne!(pick(&mut view).as_deref(), Some("z:1"));
}

#[test]
fn only_a_newer_term_invalidates_the_leader() {
    let mut view = cluster();
    view.learn_leader(4, Some(1));
    assert_eq!(order(&mut view, Route::Leader)[0], "b:1");
    view.learn_term(6);
    assert!(lacks_leader(&view));
    view.learn_leader(5, Some(2));
    assert!(lacks_leader(&view));
}

#[test]
fn a_leader_named_by_an_error_survives_one_new_term() {
    let mut view = cluster();
    view.learn_error("b:1", &Error::NotLeader { leader: hint(3, "c:1") }, now());
    view.learn_term(6);
    assert_eq!(order(&mut view, Route::Leader)[0], "c:1");
    view.learn_term(7);
    assert!(lacks_leader(&view));
}

#[test]
fn advertised_addresses_are_added_for_members_without_a_configured_endpoint() {
    let mut view = cluster();
    view.learn_advertised(2, "inside:2");
    assert_eq!(order(&mut view, Route::Leader)[0], "b:1", "the configured endpoint is preferred");
    view.learn_advertised(4, "inside:4");
    view.learn_leader(5, Some(4));
    assert_eq!(order(&mut view, Route::Leader)[0], "inside:4");
    assert_eq!(order(&mut view, Route::Member(4)), ["inside:4"]);
    assert_eq!(order(&mut view, Route::Any).last().map(String::as_str), Some("inside:4"), "it comes last");
    view.learn_advertised(4, "moved:4");
    assert_eq!(order(&mut view, Route::Member(4)), ["moved:4"]);
    view.unlist_advertised(|id| id >= 4);
    assert_eq!(order(&mut view, Route::Any).len(), 3);
}

#[test]
fn a_client_survives_the_replacement_of_all_configured_members() {
    let mut view = cluster();
    let start = now();
    for (id, old, new) in [(4, "a:1", "d:1"), (5, "b:1", "e:1"), (6, "c:1", "f:1")] {
        view.learn_advertised(id, new);
        view.learn_error(old, &unreachable(), start);
    }
    let first: BTreeSet<_> = order(&mut view, Route::Any).into_iter().take(3).collect();
    assert_eq!(first, ["d:1", "e:1", "f:1"].map(str::to_owned).into());
}

#[test]
fn a_client_follows_members_that_move_one_after_the_other() {
    let mut view = cluster();
    for (id, old) in [(1, "a:1"), (2, "b:1"), (3, "c:1")] {
        view.learn_advertised(id, &format!("moved:{id}"));
        assert_eq!(order(&mut view, Route::Member(id)), [old], "the configured address works");
        view.learn_error(old, &unreachable(), now());
        view.learn_advertised(id, &format!("moved:{id}"));
        assert_eq!(order(&mut view, Route::Member(id))[0], format!("moved:{id}"));
    }
}

#[test]
fn advertised_addresses_are_limited() {
    let mut view = cluster();
    for member in 1..1000 {
        view.learn_advertised(member, &format!("x:{member}"));
    }
    assert_eq!(view.endpoints.len(), 3 + ADVERTISED_MAX);
}

#[test]
fn a_member_that_is_too_stale_is_no_longer_the_nearest() {
    let mut view = cluster();
    for (address, ms) in [("a:1", 30), ("b:1", 20), ("c:1", 10)] {
        view.endpoint(address).record(Observation::RoundTrip(Some(Duration::from_millis(ms))), now());
    }
    assert_eq!(order(&mut view, Route::Nearest), ["c:1", "b:1", "a:1"]);
    view.learn_error("c:1", &Error::TooStale { have: None, want: Duration::ZERO }, now());
    assert_eq!(order(&mut view, Route::Nearest), ["b:1", "a:1", "c:1"]);
}

#[test]
fn reads_avoid_a_member_that_makes_them_wait_for_longer_and_longer() {
    let (mut view, start) = (cluster(), now());
    let mut tries = Vec::new();
    for second in 0..100 {
        let at = start + Duration::from_secs(second);
        if (0..3).any(|_| next(&mut view, Route::Any, &BTreeSet::new(), at).as_deref() == Some("c:1")) {
            view.endpoint("c:1").record(Observation::Refused(Duration::from_secs(1)), at);
            view.endpoint("c:1").record(Observation::Served, now());
            tries.push(second);
        }
    }
    assert_eq!(tries, [0, 4, 20, 52, 84]);
}

#[test]
fn followers_that_waited_for_an_election_rank_before_the_silent_leader() {
    let mut view = cluster();
    view.learn_error("b:1", &unreachable(), now());
    ["a:1", "c:1"]
        .into_iter()
        .for_each(|follower| view.endpoint(follower).record(Observation::Refused(DOWN_FOR), now()));
    assert_eq!(order(&mut view, Route::Leader), ["a:1", "c:1", "b:1"]);
}

#[test]
fn a_follower_read_prefers_an_avoided_follower_to_the_leader() {
    let mut view = cluster();
    for follower in ["a:1", "c:1"] {
        view.learn_refusal(follower, Duration::ZERO, now());
    }
    assert_eq!(order(&mut view, Route::Follower), ["a:1", "c:1", "b:1"]);
}

#[test]
fn a_leader_whose_address_is_unknown_is_still_lacking() {
    let mut view = ClusterView::new(vec!["a:1".to_owned(), "b:1".to_owned()], 0);
    view.learn_member("a:1", 1);
    view.learn_leader(3, Some(2));
    assert!(lacks_leader(&view));
    view.learn_advertised(2, "b:1");
    assert!(!lacks_leader(&view));
}

#[test]
fn unlisted_addresses_are_limited_and_never_picked() {
    let mut view = cluster();
    for port in 0..1000 {
        view.learn_member(&format!("x:{port}"), 2);
    }
    assert_eq!(view.endpoints.len(), 3 + UNLISTED_MAX);
    assert_eq!(order(&mut view, Route::Any), ["a:1", "b:1", "c:1"]);
}

#[test]
fn the_addresses_of_a_name_that_failed_are_tried_last() {
    let mut endpoint = Endpoint::default();
    endpoint.record(
        Observation::Accepted { addresses: ["a", "b", "c"].map(str::to_owned).into(), index: 2 },
        now(),
    );
    assert_eq!(endpoint.state.resolved(), ["c", "a", "b"]);
    endpoint.record(Observation::Disconnected, now());
    endpoint.record(Observation::Failed(unreachable()), now());
    assert_eq!(endpoint.state.resolved(), ["a", "b", "c"], "one failure moves one address");
    endpoint.record(Observation::DialFailed { error: unreachable(), is_advertised: false }, now());
    assert_eq!(endpoint.state.resolved(), ["b", "c", "a"]);
}

#[test]
fn a_call_that_sent_nothing_does_not_report_the_unknown_outcome_of_another_call() {
    let mut endpoint = Endpoint::default();
    let lost = Error::Connection { endpoint: "a:1".into(), why: "reset".into(), maybe_committed: true };
    endpoint.record(Observation::Failed(lost), now());
    assert!(!endpoint.timeout_error().maybe_committed());
}
