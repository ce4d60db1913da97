//! An import of users and roles.

use quorate::{Access, AuthApi, AuthChange, CallOptions, Client, KeyRange, Permission, Role, User};
use rustix::process::Signal;

use super::{Import, Stores};
use crate::support::{SOON, cli, cluster::signal, embedded, eventually};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn users_and_roles_follow_the_source_and_passwords_do_not() {
    let (from, to) = (embedded::start(1).await.unwrap(), embedded::start(1).await.unwrap());
    let (source, target, options) = (from.node(1), to.node(1), CallOptions::default);
    let permissions = vec![
        Permission::new(Access::ReadWrite, KeyRange::prefix("app/")),
        Permission::new(Access::Write, "key"),
        Permission::new(Access::Read, KeyRange::interval("x", None)),
    ];
    let grants = permissions.iter().cloned();
    let mut changes = vec![
        AuthChange::AddRole { role: "app".into() },
        AuthChange::AddUser { user: "app".into(), password: Some("secret".into()) },
        AuthChange::GrantRole { user: "app".into(), role: "app".into() },
    ];
    changes.extend(grants.map(|permission| AuthChange::GrantPermission { role: "app".into(), permission }));
    for change in changes {
        source.change_auth(change, options()).await.unwrap();
    }
    from.enable_auth("etcd's root").await.unwrap();
    to.enable_auth("Quorate's root").await.unwrap();
    source.put("app/a", "1").await.unwrap();

    let command = |etcd_password| {
        let mut command = cli::command();
        command.args(["import", "--from-etcd", &from.endpoints()[0], "--etcd-user", "root"]);
        command.args(["--endpoints", &to.endpoints()[0], "--user", "root", "--timeout", "30s"]);
        command.env("QUORATE_ETCD_PASSWORD", etcd_password).env("QUORATE_PASSWORD", "Quorate's root");
        command
    };
    assert!(cli::finish(command("wrong")).expect(3).stderr.contains("check --etcd-user"));
    let import = Import::spawn(command("etcd's root"));
    import.wait_for("these users have none in Quorate: app.").await;
    import.wait_for("caught up").await;
    assert_eq!(target.get("app/a").await.unwrap().value(), Some(&"1".into()));
    assert_eq!(target.role("app", options()).await.unwrap(), Role::new("app", permissions));
    assert_eq!(target.user("app", options()).await.unwrap(), User::new("app", vec!["app".into()], false));

    source.change_auth(AuthChange::DeleteUser { user: "app".into() }, options()).await.unwrap();
    eventually("the user is deleted", SOON, async || match target.users(options()).await.unwrap() {
        users if users == ["root"] => Ok(()),
        users => Err(format!("{users:?}")),
    })
    .await;
}

async fn change(store: &Client, changes: impl IntoIterator<Item = AuthChange>) {
    for change in changes {
        store.change_auth(change, CallOptions::default()).await.unwrap();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn deletions_arrive_at_the_stop_and_in_a_later_run_and_spare_the_targets_own_users() {
    let (stores, options) = (Stores::start().await, CallOptions::default);
    let (source, target) = (&stores.source, &stores.target);
    let add = |user: &str| AuthChange::AddUser { user: user.into(), password: None };
    let delete = |user: &str| AuthChange::DeleteUser { user: user.into() };
    change(target, ["own", "both"].map(add)).await;
    change(source, ["first", "second", "both"].map(add)).await;
    change(source, ["kept", "gone"].map(|role| AuthChange::AddRole { role: role.into() })).await;
    change(source, [AuthChange::GrantRole { user: "both".into(), role: "kept".into() }]).await;

    let mut import = stores.import(&[]);
    import.wait_for("caught up").await;
    change(source, [delete("first")]).await;
    signal(import.process.id(), Signal::TERM);
    import.wait_for("stopped at etcd revision").await;
    assert!(import.process.wait().unwrap().success());
    assert_eq!(target.users(options()).await.unwrap(), ["both", "own", "second"]);

    change(source, [delete("second"), delete("both"), AuthChange::DeleteRole { role: "gone".into() }]).await;
    change(target, [add("first")]).await;
    stores.import(&[]).wait_for("caught up").await;
    assert_eq!(target.users(options()).await.unwrap(), ["both", "first", "own"]);
    assert_eq!(target.user("both", options()).await.unwrap().roles, [""; 0]);
    assert!(target.role("kept", options()).await.is_ok() && target.role("gone", options()).await.is_err());
}
