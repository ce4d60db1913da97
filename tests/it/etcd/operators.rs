//! Tests what etcd's operators bring along: probes, and membership changes.

use serde_json::{Value, json};

use crate::{
    api::server::{self, Member},
    support::{SOON, eventually, http, ports},
};

async fn page(member: &Member, method: &str, path: &str) -> (u16, String) {
    http::request(&member.address, method, path).await.expect("an answer")
}

/// Calls the gateway. A membership change is repeated while the previous one is still in progress.
async fn call(member: &Member, path: &str, request: Value) -> Value {
    eventually(path, SOON, async || {
        let (_, text) = http::gateway(&member.address, path, &request.to_string()).await.expect("an answer");
        if text.contains("in progress") { Err(text) } else { Ok(serde_json::from_str(&text).expect("JSON")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probes_of_etcd_are_answered() {
    let member = server::start().await;
    let (_, all) = page(&member, "GET", "/readyz?verbose=true").await;
    for name in ["data_corruption", "serializable_read", "linearizable_read", "non_learner"] {
        let line = format!("[+]{name} ok\n");
        assert!(all.contains(&line), "{all}");
        assert_eq!(page(&member, "GET", &format!("/readyz/{name}?verbose")).await, (200, line + "ok\n"));
        let (_, others) = page(&member, "GET", &format!("/readyz?exclude={name}&verbose&exclude=x")).await;
        assert!(others.ends_with("\nok\n") && !others.contains(name), "{others}");
    }
    for (method, path, code) in [
        ("GET", "/livez/serializable_read", 200),
        ("GET", "/livez/linearizable_read", 404),
        ("GET", "/readyzleader", 404),
        ("HEAD", "/health", 200),
        ("OPTIONS", "/", 200),
        ("OPTIONS", "/v3/kv/range", 200),
        ("GET", "/v3/kv/range", 501),
        ("POST", "/v3alpha/kv/range", 404),
    ] {
        assert_eq!(page(&member, method, path).await.0, code, "{method} {path}");
    }

    call(&member, "maintenance/alarm", json!({ "action": "ACTIVATE", "alarm": "CORRUPT", "memberID": 1 }))
        .await;
    let (code, text) = page(&member, "GET", "/readyz").await;
    assert!(code == 503 && text.contains("[-]data_corruption failed: alarm activated: CORRUPT\n"), "{text}");
    for (method, path, code) in [
        ("GET", "/readyz?exclude=data_corruption", 200),
        ("GET", "/livez", 200),
        ("OPTIONS", "/health", 503),
        ("GET", "/health?exclude=CORRUPT&serializable=true", 200),
    ] {
        assert_eq!(page(&member, method, path).await.0, code, "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_several_peer_urls_gets_one_of_them() {
    let member = server::start().await;
    let [first, second, third] = [(); 3].map(|()| format!("http://{}", ports::free_addr()));
    let added =
        call(&member, "cluster/member/add", json!({ "peerURLs": [first, second], "isLearner": true })).await;
    assert_eq!(added["member"]["peerURLs"], json!([first]), "{added}");

    let update = async |urls: Value| {
        let request = json!({ "ID": added["member"]["ID"], "peerURLs": urls });
        call(&member, "cluster/member/update", request).await
    };
    assert_eq!(update(json!([second, first])).await["members"][1]["peerURLs"], json!([first]));
    assert_eq!(update(json!([third, second])).await["members"][1]["peerURLs"], json!([third]));
    let taken = &added["members"][0]["peerURLs"][0];
    assert_eq!(update(json!([first, taken])).await["message"], "etcdserver: Peer URLs already exists");
    assert_eq!(
        update(json!([first, "nonsense"])).await["message"],
        "etcdserver: given member URLs are invalid"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_the_only_voter_fails_with_the_message_of_etcd() {
    let member = server::start().await;
    let id = call(&member, "cluster/member/list", json!({})).await["members"][0]["ID"].clone();
    let refused = call(&member, "cluster/member/remove", json!({ "ID": id })).await;
    assert_eq!(refused["message"], "etcdserver: re-configuration failed due to not enough started members");
}
