//! A cluster with authentication on. The users `ann` and `bob` may read and write the keys below their names.

use quorate::{Config, Node, testing::Cluster};
use serde_json::{Value, json};

use super::wire::Caller;
use crate::support::embedded;

pub struct Fixture {
    pub cluster: Cluster,
    /// All callers talk to member 1.
    pub nobody: Caller,
    pub root: Caller,
    pub ann: Caller,
    pub bob: Caller,
}

pub fn password_of(user: &str) -> String {
    format!("password of {user}")
}

/// Adds a user, with a role of the same name that has no permissions.
pub async fn add_user(admin: &Caller, user: &str) {
    admin.call("UserAdd", json!({ "name": user, "password": password_of(user) })).await.served();
    admin.call("RoleAdd", json!({ "name": user })).await.served();
    admin.call("UserGrantRole", json!({ "user": user, "role": user })).await.served();
}

pub async fn grant(admin: &Caller, role: &str, access: &str, key: &str, end: &str) {
    let perm = json!({ "permType": access, "key": key, "range_end": end });
    admin.call("RoleGrantPermission", json!({ "name": role, "perm": perm })).await.served();
}

/// Adds the three users, and turns authentication on.
pub async fn enable(admin: &Caller) {
    add_user(admin, "root").await;
    for user in ["ann", "bob"] {
        add_user(admin, user).await;
        grant(admin, user, "READWRITE", &format!("{user}/"), &format!("{user}0")).await;
    }
    admin.call("AuthEnable", json!({})).await.served();
}

pub async fn login(nobody: &Caller, user: &str) -> Caller {
    nobody.login(user, &password_of(user)).await
}

pub fn key(key: &str) -> Value {
    json!({ "key": key })
}

impl Fixture {
    /// Starts one member.
    pub async fn start() -> Fixture {
        Fixture::start_with(|_| ()).await
    }

    pub async fn start_with(configure: impl FnMut(&mut Config)) -> Fixture {
        let cluster = embedded::start_with(1, configure).await.expect("started");
        let nobody = Caller::anonymous(&cluster.endpoints()[0]);
        enable(&nobody).await;
        let (root, ann) = (login(&nobody, "root").await, login(&nobody, "ann").await);
        Fixture { bob: login(&nobody, "bob").await, cluster, nobody, root, ann }
    }

    /// The member itself, which may do everything.
    pub fn node(&self) -> Node {
        self.cluster.node(1)
    }

    pub async fn has(&self, key: &'static str) -> bool {
        self.node().get(key).await.expect("a read").value().is_some()
    }
}
