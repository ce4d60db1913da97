//! How passwords, tokens and the signing key begin and end.

use std::time::Duration;

use quorate::{CallOptions, MemberChange};
use serde_json::json;

use super::{
    fixture::{Fixture, enable, key, login, password_of},
    wire::{Answers, Caller, Verdict},
};
use crate::support::{SOON, embedded, eventually};

async fn watch(caller: &Caller) -> Answers {
    let mut answers =
        caller.open("etcdserverpb.Watch.Watch", json!({ "create_request": key("ann/a") })).await;
    answers.next().await.served();
    answers
}

/// Waits for the time to live of tokens, by waiting until a token of the native API expires although it is in use.
pub async fn outwait_tokens(nobody: &Caller) {
    let answer =
        nobody.call("Auth.Login", json!({ "user": "bob", "password": password_of("bob") })).await.served();
    let bob = nobody.with_token(answer["token"].as_str().unwrap());
    eventually("the token expires", SOON, async || {
        match bob.call("KV.Range", key("bob/a")).await.verdict() {
            Verdict::InvalidToken => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_of_etcd_lives_while_it_is_in_use() {
    let fixture = Fixture::start_with(|config| config.token_ttl = Duration::from_secs(4)).await;
    let ann = login(&fixture.nobody, "ann").await;
    let stream = watch(&ann).await;
    let idle = login(&fixture.nobody, "root").await;
    idle.call("KV.Range", key("a")).await.served();
    outwait_tokens(&fixture.nobody).await;
    drop(stream);
    idle.call("KV.Range", key("a")).await.is(Verdict::InvalidToken);
    ann.call("KV.Range", key("ann/a")).await.served();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_alone_sets_no_password() {
    let Fixture { mut ann, nobody, cluster: _cluster, .. } = Fixture::start().await;
    let native = json!({ "set_password": { "user": "ann", "password": "new" } });
    ann.call("UserChangePassword", json!({ "name": "ann", "password": "new" })).await.denied();
    for proof in [None, Some(password_of("bob"))] {
        ann.proof = proof;
        ann.call("Auth.Change", native.clone()).await.denied();
    }
    ann.proof = Some(password_of("ann"));
    ann.call("Auth.Change", native).await.served();
    nobody.login("ann", "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_their_streams_end_with_the_signing_key() {
    let fixture = Fixture::start().await;
    for methods in [&["RotateSigningKey"][..], &["AuthDisable", "AuthEnable"]] {
        let (root, ann) = (login(&fixture.nobody, "root").await, login(&fixture.nobody, "ann").await);
        let mut stream = watch(&ann).await;
        for method in methods {
            root.call(method, json!({})).await.served();
        }
        fixture.node().put("ann/a", "secret").await.unwrap();
        assert_ne!(stream.next_change().await.verdict(), Verdict::Served, "{methods:?}");
        ann.call("KV.Range", key("ann/a")).await.is(Verdict::InvalidToken);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_removed_member_signs_no_more_tokens_but_running_clients_go_on() {
    let cluster = embedded::start(3).await.unwrap();
    let nobody = Caller::anonymous(&cluster.endpoints()[0]);
    cluster.client().ready().timeout(SOON).await.unwrap();
    enable(&nobody).await;
    // Member 1 has not seen root's token, so it is like one that was signed with a copy of the key.
    let elsewhere = login(&Caller::anonymous(&cluster.endpoints()[2]), "root").await;
    let (ann, unseen) = (login(&nobody, "ann").await, nobody.with_token(&elsewhere.token.unwrap()));
    let revision = async || nobody.call("Auth.Status", json!({})).await.0["auth_revision"].as_u64();
    let before = revision().await;
    let mut stream = watch(&ann).await;
    eventually("member 3 is removed", SOON, async || {
        match cluster.node(1).change_members(MemberChange::Remove(3), false, CallOptions::default()).await {
            Ok(_) | Err(quorate::Error::MemberNotFound(_)) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await;
    eventually("a new key exists without a login", SOON, async || {
        (revision().await > before).then_some(()).ok_or(String::new())
    })
    .await;
    ann.call("KV.Put", key("ann/a")).await.served();
    stream.next_change().await.served();
    unseen.call("KV.Range", key("a")).await.is(Verdict::InvalidToken);
    login(&nobody, "root").await.call("KV.Range", key("a")).await.served();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_leaves_root_without_a_way_to_log_in() {
    let Fixture { root, ann, cluster: _cluster, .. } = Fixture::start().await;
    let without_password = json!({ "user": { "user": "root" } });
    assert!(root.call("DeclareUser", without_password.clone()).await.mentions("give root a password"));
    let role = json!({ "user": "ann", "role": "root" });
    root.call("Auth.Change", json!({ "grant_role": role })).await.served();
    root.call("DeclareUser", without_password).await.served();
    for change in [json!({ "revoke_role": role }), json!({ "delete_user": "ann" })] {
        assert!(ann.call("Auth.Change", change).await.mentions("give root a password"));
    }
    ann.call("AuthDisable", json!({})).await.served();
    ann.call("Auth.Change", json!({ "revoke_role": role })).await.served();
    assert!(root.call("AuthEnable", json!({})).await.mentions("give root a password"));
}
