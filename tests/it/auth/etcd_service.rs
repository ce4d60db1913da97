//! The texts and codes of etcd's `Auth` service, which its clients match.

use serde_json::{Value, json};

use super::wire::Caller;
use crate::support::embedded;

async fn transcript(caller: &Caller, steps: &[(&str, Value, &str)]) {
    for (method, request, expected) in steps {
        let answer = caller.call(method, request.clone()).await.0;
        let error = answer["failed"].as_str().unwrap_or_default().replace(": etcdserver: ", ": ");
        assert_eq!(error, *expected, "{method} {request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mistake_has_the_error_that_etcd_gives() {
    let cluster = embedded::start(1).await.expect("started");
    let nobody = Caller::anonymous(&cluster.endpoints()[0]);
    let (root, none) = (json!({ "name": "root", "password": "p" }), json!({}));
    let perm = |key, end| json!({ "name": "r", "perm": { "key": key, "range_end": end } });
    let failed = "InvalidArgument: authentication failed, invalid user ID or password";
    let misuse = "InvalidArgument: invalid auth management";
    let steps = [
        ("Authenticate", root.clone(), "FailedPrecondition: authentication is not enabled"),
        ("AuthEnable", none.clone(), "FailedPrecondition: root user does not exist"),
        ("UserAdd", none.clone(), "InvalidArgument: user name is empty"),
        ("UserAdd", root.clone(), ""),
        ("UserAdd", json!({ "name": "root" }), "FailedPrecondition: user name already exists"),
        ("UserAdd", json!({ "name": "open" }), ""),
        ("UserGet", json!({ "name": "eve" }), "FailedPrecondition: user name not found"),
        ("AuthEnable", none.clone(), "FailedPrecondition: root user does not have root role"),
        ("RoleAdd", none.clone(), "InvalidArgument: role name is empty"),
        ("RoleGet", json!({ "role": "r" }), "FailedPrecondition: role name not found"),
        ("RoleAdd", json!({ "name": "r" }), ""),
        ("RoleAdd", json!({ "name": "r" }), "FailedPrecondition: role name already exists"),
        ("RoleGrantPermission", json!({ "name": "r" }), "InvalidArgument: permission not given"),
        ("RoleGrantPermission", perm("b", "a"), misuse),
        ("RoleGrantPermission", perm("", "a"), misuse),
        (
            "RoleRevokePermission",
            json!({ "role": "r", "key": "a" }),
            "FailedPrecondition: permission is not granted to the role",
        ),
        (
            "UserRevokeRole",
            json!({ "name": "root", "role": "r" }),
            "FailedPrecondition: role is not granted to the user",
        ),
        ("UserGrantRole", json!({ "user": "root", "role": "root" }), ""),
        ("AuthEnable", none.clone(), ""),
        ("UserList", none.clone(), "InvalidArgument: user name is empty"),
        ("Authenticate", json!({ "name": "root", "password": "wrong" }), failed),
        ("Authenticate", json!({ "name": "eve", "password": "p" }), failed),
        ("Authenticate", json!({ "name": "open" }), failed),
    ];
    transcript(&nobody, &steps).await;
    transcript(
        &nobody.with_token("old.1"),
        &[("UserList", none.clone(), "Unauthenticated: invalid auth token")],
    )
    .await;
    let steps = [
        ("UserDelete", json!({ "name": "root" }), misuse),
        ("UserRevokeRole", json!({ "name": "root", "role": "root" }), misuse),
        ("AuthDisable", none.clone(), ""),
        ("UserList", none, ""),
    ];
    transcript(&nobody.login("root", "p").await, &steps).await;
}
