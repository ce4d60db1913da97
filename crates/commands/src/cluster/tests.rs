use super::*;

fn status(id: u64, term: u64, role: v1::MemberRole) -> v1::StatusResponse {
    let header = v1::Header { member_id: id, term, ..Default::default() };
    let leader_id = if role == v1::MemberRole::RoleLeader { id } else { 0 };
    v1::StatusResponse { id, leader_id, header: Some(header), role: role.into(), ..Default::default() }
}

fn unreachable() -> Error {
    Error::Connection { endpoint: "c:1".into(), why: "refused".into(), maybe_committed: false }
}

#[test]
fn lag_comes_from_the_leader_of_the_newest_term() {
    let lag = |id, entries| v1::status_response::Lag { id, matched_index: None, entries };
    let old = v1::StatusResponse { lag: vec![lag(2, 0)], ..status(1, 3, v1::MemberRole::RoleLeader) };
    let new =
        v1::StatusResponse { lag: vec![lag(1, 5), lag(3, 0)], ..status(2, 4, v1::MemberRole::RoleLeader) };
    let answers = vec![
        ("a:1".to_owned(), Ok(old)),
        ("b:1".to_owned(), Ok(new)),
        ("c:1".to_owned(), Err(unreachable())),
    ];
    assert_eq!(lag_by_member(&answers), [(1, 5), (2, 0), (3, 0)].into());
}

#[test]
fn an_unreachable_endpoint_has_a_row_and_an_error_line() {
    let answers = vec![("c:1".to_owned(), Err::<v1::StatusResponse, _>(unreachable()))];
    assert!(
        status_table(&answers).lines().any(|line| line.starts_with("c:1") && line.contains("connection"))
    );
    let mut out = Vec::new();
    print_errors(&mut out, &answers).expect("writing to a Vec cannot fail");
    assert_eq!(out, b"cannot reach c:1: refused\n", "the endpoint is named only once");
}

#[test]
fn a_query_succeeds_if_any_endpoint_answers() {
    let dead = || ("c:1".to_owned(), Err(unreachable()));
    assert!(require_one(vec![dead(), ("a:1".to_owned(), Ok(()))]).is_ok());
    let failure = require_one::<()>(vec![dead()]).expect_err("no answer");
    assert!(failure.object.is_none(), "the answers have been printed");
}

#[test]
fn the_error_names_all_unreachable_endpoints_and_the_reason_once() {
    let refused = |endpoint: &str| Error::Connection {
        endpoint: endpoint.into(),
        why: "refused".into(),
        maybe_committed: false,
    };
    let answers = ["a:1", "b:1"].map(|endpoint| (endpoint.to_owned(), Err::<(), _>(refused(endpoint))));
    let failure = require_one(answers.into()).expect_err("no answer");
    assert_eq!(failure.message, "cannot reach a:1, b:1: refused");
}

#[test]
fn endpoints_from_different_clusters_are_rejected() {
    let foreign = Error::WrongCluster("b:1 belongs to cluster 8, but this client uses cluster 7".into());
    let answers = vec![("a:1".to_owned(), Ok(())), ("b:1".to_owned(), Err(foreign))];
    let failure = require_one(answers).expect_err("two clusters");
    assert_eq!(failure.code, 3);
    assert!(failure.message.contains("cluster 8"), "{}", failure.message);
}
