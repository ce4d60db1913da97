//! Every RPC and every HTTP route, called without an identity, with a forged one, with the wrong one, and
//! with the right one. An RPC or a route that has no row fails the test.

use std::collections::BTreeSet;

use quorate_api::etcd::gateway::ROUTES;
use serde_json::{Value, json};

use self::Who::{Ann, AnyUser, Anyone, Root};
use super::{
    fixture::{Fixture, key, password_of},
    wire::{Answer, Caller, SERVICES, Verdict, method},
};
use crate::{
    api::rest::{Curl, openapi},
    support::{needs, repository::report},
};

/// Who may make the request of a row. Root always may.
#[derive(Clone, Copy, PartialEq)]
enum Who {
    Anyone,
    AnyUser,
    /// The request concerns Ann or her keys.
    Ann,
    Root,
}

/// The rows run in order, so a row can use what an earlier one has made.
type Row = (&'static str, Who, Value);

/// The requests of these methods are permitted but impossible, because they would change the only member.
const IMPOSSIBLE: [&str; 6] =
    ["ChangeMembers", "MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote", "Downgrade"];

/// What Ann holds before the rows run.
struct Held {
    session: Value,
    /// The key and the fencing token of a lock, and of a won election.
    lock: Value,
    election: Value,
    /// An election that was won through etcd's API.
    leader: Value,
}

async fn prepare(ann: &Caller) -> Held {
    for lease in [7, 8] {
        ann.call("LeaseGrant", json!({ "ID": lease, "TTL": 600 })).await.served();
        ann.call("KV.Put", json!({ "key": format!("ann/{lease}"), "lease": lease })).await.served();
    }
    let session = ann.call("Session.Open", json!({ "ttl_ms": 600_000 })).await.served()["session_id"].take();
    let take = async |method, name| {
        ann.call(method, json!({ "name": name, "session_id": session })).await.served()["granted"].take()
    };
    let (lock, election) =
        (take("Lock.Acquire", "ann/lock").await, take("v1.Election.Campaign", "ann/vote").await);
    let won = ann.call("v3electionpb.Election.Campaign", json!({ "name": "ann/poll", "lease": 8 })).await;
    Held { session, lock, election, leader: won.served()["leader"].take() }
}

fn native_rows(Held { session, lock, election, .. }: &Held) -> Vec<Row> {
    let keys = json!({ "prefix": "ann/" });
    let lock_named = |name| json!({ "name": name, "session_id": session });
    vec![
        ("Kv.Put", Ann, key("ann/a")),
        ("Kv.Range", Ann, json!({ "query": { "keys": keys } })),
        ("Kv.Scan", Ann, json!({ "keys": keys })),
        ("Kv.Delete", Ann, json!({ "keys": key("ann/a") })),
        ("Kv.Txn", Ann, json!({ "txn": { "then_ops": [{ "put": key("ann/a") }] } })),
        ("Kv.Txn", Ann, json!({ "txn": { "then_ops": [{ "range": { "keys": keys } }] } })),
        ("Kv.Pipeline", Ann, json!({ "calls": [{ "id": 1, "put": key("ann/a") }] })),
        ("Kv.Pipeline", Ann, json!({ "calls": [{ "id": 1, "range": { "query": { "keys": keys } } }] })),
        ("Kv.Compact", Root, json!({ "revision": 2 })),
        ("v1.Watch.Watch", Ann, json!({ "create": { "watch_id": 1, "keys": keys } })),
        ("History.Times", AnyUser, json!({})),
        ("Lease.Grant", AnyUser, json!({ "ttl_ms": 600_000 })),
        ("Lease.KeepAlive", Ann, json!({ "id": 7 })),
        ("Lease.TimeToLive", AnyUser, json!({ "id": 7 })),
        ("Lease.TimeToLive", Ann, json!({ "id": 7, "keys": true })),
        ("Lease.List", AnyUser, json!({})),
        ("Lease.Revoke", Ann, json!({ "id": 7 })),
        ("Lock.Acquire", Ann, lock_named("ann/second")),
        ("Lock.TryAcquire", Ann, lock_named("ann/third")),
        ("Lock.Inspect", Ann, json!({ "name": "ann/lock" })),
        ("Lock.Release", Ann, lock.clone()),
        ("v1.Election.Campaign", Ann, lock_named("ann/fourth")),
        ("v1.Election.Proclaim", Ann, election.clone()),
        ("v1.Election.Leader", Ann, json!({ "name": "ann/vote" })),
        ("v1.Election.Observe", Ann, json!({ "name": "ann/vote" })),
        ("v1.Election.Resign", Ann, election.clone()),
        (
            "LeasedKv.Txn",
            Ann,
            json!({
                "grant": { "id": 77, "ttl_ms": 600_000 },
                "txn": { "txn": { "then_ops": [{ "put": { "key": "ann/leased" } }] } },
            }),
        ),
        ("Session.Open", AnyUser, json!({ "ttl_ms": 600_000 })),
        ("Session.KeepAlive", Ann, json!({ "id": session })),
        ("Session.Close", Ann, json!({ "session_id": session })),
        ("Cluster.Members", AnyUser, json!({})),
        ("Cluster.Status", AnyUser, json!({})),
        ("ChangeMembers", Root, json!({ "remove": 99 })),
        ("StateHash", Root, json!({})),
        ("Backup", Root, json!({})),
        ("Import", Root, json!({ "pairs": [key("bob/imported")] })),
        ("Auth.Login", Anyone, json!({ "user": "ann", "password": password_of("ann") })),
        ("Auth.Status", Anyone, json!({})),
        ("Auth.GetUser", Ann, json!({ "user": "ann" })),
        ("Auth.GetRole", Ann, json!({ "role": "ann" })),
        ("Auth.ListUsers", Root, json!({})),
        ("Auth.ListRoles", Root, json!({})),
        ("Auth.Change", Root, json!({ "add_role": "new" })),
        ("Auth.Change", Root, json!({ "set_password": { "user": "ann", "password": "new" } })),
        ("DeclareUser", Root, json!({ "user": { "user": "bob", "password": password_of("bob") } })),
        ("ListLeaseOwners", Root, json!({})),
        ("Health.Check", Anyone, json!({})),
        ("Health.Watch", Anyone, json!({})),
        ("v1.ServerReflection.ServerReflectionInfo", Anyone, json!({ "list_services": "" })),
        ("v1alpha.ServerReflection.ServerReflectionInfo", Anyone, json!({ "list_services": "" })),
        ("RotateSigningKey", Root, json!({})),
    ]
}

fn etcd_rows(Held { leader, .. }: &Held, member: &Value) -> Vec<Row> {
    let keys = json!({ "key": "ann/", "range_end": "ann0" });
    vec![
        ("KV.Put", Ann, key("ann/a")),
        ("KV.Range", Ann, keys.clone()),
        ("KV.RangeStream", Ann, keys.clone()),
        ("KV.DeleteRange", Ann, key("ann/a")),
        ("KV.Txn", Ann, json!({ "success": [{ "request_put": key("ann/a") }] })),
        ("KV.Txn", Ann, json!({ "success": [{ "request_range": keys }] })),
        ("KV.Compact", Root, json!({ "revision": 2 })),
        ("etcdserverpb.Watch.Watch", Ann, json!({ "create_request": keys })),
        ("LeaseGrant", AnyUser, json!({ "TTL": 600 })),
        ("LeaseKeepAlive", Ann, json!({ "ID": 7 })),
        ("LeaseTimeToLive", AnyUser, json!({ "ID": 7 })),
        ("LeaseTimeToLive", Ann, json!({ "ID": 7, "keys": true })),
        ("LeaseLeases", AnyUser, json!({})),
        ("LeaseRevoke", Ann, json!({ "ID": 7 })),
        ("Lock.Lock", Ann, json!({ "name": "ann/mutex", "lease": 8 })),
        ("Lock.Unlock", Ann, key("ann/mutex/8")),
        ("v3electionpb.Election.Campaign", Ann, json!({ "name": "ann/second", "lease": 8 })),
        ("v3electionpb.Election.Proclaim", Ann, json!({ "leader": leader })),
        ("v3electionpb.Election.Leader", Ann, json!({ "name": "ann/poll" })),
        ("v3electionpb.Election.Observe", Ann, json!({ "name": "ann/poll" })),
        ("v3electionpb.Election.Resign", Ann, json!({ "leader": leader })),
        ("MemberList", AnyUser, json!({})),
        ("MemberAdd", Root, json!({})),
        ("MemberRemove", Root, json!({ "ID": 99 })),
        ("MemberUpdate", Root, json!({ "ID": 99 })),
        ("MemberPromote", Root, json!({ "ID": 99 })),
        ("Alarm", AnyUser, json!({ "action": "GET" })),
        ("Alarm", Root, json!({ "action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member })),
        ("Alarm", Root, json!({ "action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": member })),
        ("Maintenance.Status", AnyUser, json!({})),
        ("Defragment", Root, json!({})),
        ("Hash", Root, json!({})),
        ("HashKV", Root, json!({})),
        ("Snapshot", Root, json!({})),
        ("MoveLeader", Root, json!({ "targetID": member })),
        ("Downgrade", Root, json!({})),
        ("Authenticate", Anyone, json!({ "name": "ann", "password": password_of("ann") })),
        ("AuthStatus", Anyone, json!({})),
        ("UserGet", Ann, json!({ "name": "ann" })),
        ("RoleGet", Ann, json!({ "role": "ann" })),
        ("UserList", Root, json!({})),
        ("RoleList", Root, json!({})),
        ("UserAdd", Root, json!({ "name": "new", "options": { "no_password": true } })),
        ("RoleAdd", Root, json!({ "name": "new" })),
        ("UserGrantRole", Root, json!({ "user": "bob", "role": "new" })),
        ("UserRevokeRole", Root, json!({ "name": "bob", "role": "new" })),
        ("RoleGrantPermission", Root, json!({ "name": "bob", "perm": key("more") })),
        ("RoleRevokePermission", Root, json!({ "role": "bob", "key": "more" })),
        ("UserDelete", Root, json!({ "name": "new" })),
        ("RoleDelete", Root, json!({ "role": "new" })),
        ("UserChangePassword", Root, json!({ "name": "ann", "password": "new" })),
        ("AuthEnable", Root, json!({})),
        ("AuthDisable", Root, json!({})),
    ]
}

/// The rows of the HTTP API, which are named by method and path. Ann takes the locks that they need.
fn http_rows(ann: &Curl) -> Vec<Row> {
    let held = ann.send("POST /v1/locks/ann/held", json!({ "ttl_ms": 600_000 })).ok();
    ann.send("POST /v1/locks/ann/id", json!({ "ttl_ms": 600_000, "id": "0123456789abcdef" })).ok();
    vec![
        ("PUT /v1/kv/ann/a", Ann, json!({ "value": "1" })),
        ("GET /v1/kv/ann/a", Ann, Value::Null),
        ("PUT /v1/kv/ann/expiring", Ann, json!({ "value": "1", "ttl_ms": 600_000 })),
        ("GET /v1/raw/ann/a", Ann, Value::Null),
        ("GET /v1/list/ann/", Ann, Value::Null),
        ("GET /v1/watch/ann/?prefix=true&after_revision=1&wait_ms=0", Ann, Value::Null),
        ("DELETE /v1/kv/ann/a", Ann, Value::Null),
        ("POST /v1/locks/ann/free", Ann, json!({ "ttl_ms": 600_000 })),
        ("POST /v1/locks/ann/id", Ann, json!({ "id": "0123456789abcdef" })),
        ("DELETE /v1/locks/ann/id?id=0123456789abcdef", Ann, Value::Null),
        ("GET /v1/locks/ann/held", Ann, Value::Null),
        ("GET /v1/elections/ann/held", Ann, Value::Null),
        ("POST /v1/renew", Ann, json!({ "grant": held["grant"] })),
        ("POST /v1/release", Ann, json!({ "grant": held["grant"] })),
        ("POST /v1/login", Anyone, json!({ "user": "ann", "password": password_of("ann") })),
        ("GET /v1/openapi.yaml", Anyone, Value::Null),
    ]
}

/// Runs rows, and collects what differs from them.
struct Matrix {
    fixture: Fixture,
    findings: Vec<String>,
}

impl Matrix {
    async fn start() -> (Matrix, Vec<Row>, Vec<Row>) {
        let fixture = Fixture::start().await;
        let held = prepare(&fixture.ann).await;
        let member = fixture.root.call("Maintenance.Status", json!({})).await.served()["leader"].take();
        (Matrix { fixture, findings: Vec::new() }, native_rows(&held), etcd_rows(&held, &member))
    }

    /// Sends a row's request as each caller who must be refused, and checks that nothing changes.
    async fn refuse(&mut self, (name, who, request): &Row, route: Option<&str>) {
        let Fixture { nobody, ann, bob, .. } = &self.fixture;
        // Ann's claims with Bob's signature.
        let [ann, signed] = [ann, bob].map(|user| user.token.as_ref().unwrap().rsplit_once('.').unwrap());
        let forged = nobody.with_token(&format!("{}.{}", ann.0, signed.1));
        let callers = [
            (nobody.clone(), Verdict::NoCredentials),
            (forged, Verdict::InvalidToken),
            (bob.clone(), Verdict::Denied),
        ];
        let refused = match who {
            Anyone => 0,
            AnyUser => 2,
            Ann | Root => 3,
        };
        let before = self.state().await;
        for (caller, expected) in &callers[..refused] {
            self.expect(name, route, self.send(caller, name, route, request).await, *expected);
        }
        if self.state().await != before {
            self.findings.push(format!("{name}: a refused call has changed something"));
        }
    }

    /// Sends a row's request as the caller with the fewest rights who may.
    async fn serve(&mut self, (name, who, request): &Row, route: Option<&str>) {
        let caller = match who {
            Anyone => &self.fixture.nobody,
            AnyUser => &self.fixture.bob,
            Ann => &self.fixture.ann,
            Root => &self.fixture.root,
        };
        let expected = if IMPOSSIBLE.contains(name) { Verdict::Failed } else { Verdict::Served };
        let answer = self.send(caller, name, route, request).await;
        self.expect(name, route, answer, expected);
    }

    async fn send(&self, caller: &Caller, name: &str, route: Option<&str>, request: &Value) -> Answer {
        match route {
            Some(path) => caller.post(path, name, request.clone()).await,
            None if name.contains(" /v1/") => Answer(self.curl(caller).send(name, request.clone()).json),
            None => caller.call(name, request.clone()).await,
        }
    }

    fn curl(&self, caller: &Caller) -> Curl {
        caller
            .token
            .iter()
            .fold(Curl::to(&self.fixture.cluster.endpoints()[0]), |curl, token| curl.with_token(token))
    }

    fn expect(&mut self, name: &str, route: Option<&str>, answer: Answer, expected: Verdict) {
        if answer.verdict() != expected || answer.mentions("Unimplemented") {
            self.findings.push(format!("{}: expected {expected:?}, got {}", route.unwrap_or(name), answer.0));
        }
    }

    async fn state(&self) -> Vec<Value> {
        let mut state = Vec::new();
        for name in ["AuthStatus", "LeaseLeases", "Alarm"] {
            state.push(self.fixture.root.call(name, json!({})).await.served());
        }
        state
    }
}

async fn run(mut matrix: Matrix, rows: &[Row]) {
    for row in rows {
        matrix.refuse(row, None).await;
        matrix.serve(row, None).await;
    }
    report(matrix.findings);
}

#[test_tag::tag(slow)]
#[test]
fn every_rpc_has_a_row() {
    let held = Held { session: json!(0), lock: json!(0), election: json!(0), leader: json!(0) };
    let rows = [native_rows(&held), etcd_rows(&held, &json!(0))].concat();
    let covered: BTreeSet<_> = rows.iter().map(|(name, ..)| method(name).full_name().to_owned()).collect();
    let all = SERVICES.services().flat_map(|service| Vec::from_iter(service.methods()));
    let missing = all.filter(|method| !covered.contains(method.full_name()));
    report(
        missing.map(|method| format!("add a row that says who may call {}", method.full_name())).collect(),
    );
    assert!(ROUTES.iter().all(|(_, name)| covered.contains(*name)));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_native_rpc_serves_only_those_who_may_call_it() {
    let (matrix, rows, _) = Matrix::start().await;
    run(matrix, &rows).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_rpc_of_etcd_serves_only_those_who_may_call_it() {
    let (matrix, _, rows) = Matrix::start().await;
    run(matrix, &rows).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_route_of_the_gateway_serves_only_those_who_may_call_it() {
    let (mut matrix, _, rows) = Matrix::start().await;
    for row in &rows {
        let method = method(row.0);
        let routes: Vec<_> = ROUTES.iter().filter(|(_, name)| *name == method.full_name()).collect();
        for path in routes.iter().flat_map(|(route, _)| [format!("/v3/{route}"), format!("/v3beta/{route}")])
        {
            matrix.refuse(row, Some(&path)).await;
        }
        if let Some((route, _)) = routes.first() {
            matrix.serve(row, Some(&format!("/v3/{route}"))).await;
        }
    }
    report(matrix.findings);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_route_of_the_http_api_serves_only_those_who_may_call_it() {
    needs::require!(tool("curl"));
    let (matrix, ..) = Matrix::start().await;
    let rows = http_rows(&matrix.curl(&matrix.fixture.ann));
    for (route, operation) in openapi::operations() {
        assert!(
            rows.iter().any(|row| openapi::operation_of(row.0) == Some(operation)),
            "add a row for {route}"
        );
    }
    run(matrix, &rows).await;
}
