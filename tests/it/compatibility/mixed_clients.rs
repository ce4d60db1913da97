//! The last release's client understands the errors of this build's members, and the reverse.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use super::release::last_binary;
use crate::{
    auth::peer_ports::{TRUSTED, launch_open, open_addr, run_as_root, wait_until_healthy},
    support::{
        SOON,
        cli::{self, Done, Running, Watchdog},
        cluster::{Cluster, Spec},
        eventually,
    },
};

const PASSWORD: &str = "the password";

/// A command line of one version, and a cluster of the other, in which the user `ann` may use `shop/`.
struct Mix<'a> {
    client: &'a Path,
    cluster: Cluster,
}

impl<'a> Mix<'a> {
    async fn start(client: &'a Path, member: &Path, token_ttl: &str) -> Mix<'a> {
        let mut spec = Spec::stable_leader();
        spec.flags.push(format!("--token-ttl={token_ttl}"));
        let mut cluster = Cluster::prepare(spec).await;
        for id in cluster.ids() {
            cluster.launch_program(id, member);
        }
        cluster.wait_all_ready().await;

        let mix = Mix { client, cluster };
        for line in [
            "user add root",
            "role add shop",
            "role grant shop readwrite shop/ --prefix",
            "user add ann --role shop",
            "auth enable",
        ] {
            let mut command = mix.command(line);
            command.env("QUORATE_NEW_PASSWORD", PASSWORD);
            cli::finish(command).expect(0);
        }
        mix
    }

    fn command(&self, line: &str) -> Command {
        let mut command = cli::isolated(Command::new(self.client));
        command.env("QUORATE_ENDPOINTS", self.cluster.endpoints().join(","));
        // Each command logs in, and hashing a password can take seconds on a busy machine.
        command.arg("--timeout=30s").args(line.split(' '));
        command
    }

    fn command_as(&self, user: &str, line: &str) -> Command {
        let mut command = self.command(line);
        command.env("QUORATE_USER", user).env("QUORATE_PASSWORD", PASSWORD);
        command
    }

    fn run_as(&self, user: &str, line: &str) -> Done {
        cli::finish(self.command_as(user, line))
    }

    /// Lets `ann` hold `shop/lock` until the holder's standard input is closed. The lock outlives the test, unless
    /// it is released.
    fn hold_the_lock(&self) -> Running {
        let mut command = self.command_as("ann", "lock shop/lock --ttl 1h -- sh -c");
        command.arg("echo held; exec cat").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = Running(command.spawn().unwrap());

        let _watchdog = Watchdog::over(holder.0.id());
        let mut line = String::new();
        BufReader::new(holder.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "held\n");
        holder
    }
}

/// Waits for the exit. Like any `wait`, this closes the standard input, unless the caller has taken it.
fn exit_code(mut holder: Running) -> Option<i32> {
    let _watchdog = Watchdog::over(holder.0.id());
    holder.0.wait().unwrap().code()
}

fn a_denied_write_names_its_reason(mix: &Mix) {
    mix.run_as("ann", "put shop/tea 3").expect(0);

    let denied = mix.run_as("ann", "put other 3 -o json").expect(5).json();
    assert_eq!(denied["error"]["reason"], "permission_denied");
}

async fn an_expired_token_names_its_reason(mix: &Mix<'_>) {
    let token = mix.run_as("ann", "auth login").expect(0).stdout;

    let refused = eventually("the token expires", SOON, async || {
        let mut put = mix.command("put shop/tea 3 -o json");
        put.env("QUORATE_TOKEN", token.trim());
        let done = cli::finish(put);
        if done.code == Some(0) { Err(done.stdout) } else { Ok(done) }
    })
    .await;
    assert_eq!(refused.expect(5).json()["error"]["reason"], "invalid_token");
}

fn a_busy_lock_is_not_an_outage(mix: &Mix) {
    let holder = mix.hold_the_lock();
    for wait in ["0s", "10s"] {
        mix.run_as("ann", &format!("lock shop/lock --wait {wait} --busy-exit-code 75 -- true")).expect(75);
    }
    assert_eq!(exit_code(holder), Some(0));
}

fn a_holder_logs_in_again_to_release_its_lock(mix: &Mix) {
    let holder = mix.hold_the_lock();
    mix.run_as("root", "auth rotate-key").expect(0);

    assert_eq!(exit_code(holder), Some(0));
    mix.run_as("ann", "lock shop/lock --wait 0s -- true").expect(0);
}

fn a_deleted_user_loses_its_lock_at_once(mix: &Mix) {
    let mut holder = mix.hold_the_lock();
    let _open_input = holder.0.stdin.take();
    mix.run_as("root", "user delete ann").expect(0);

    assert_eq!(exit_code(holder), Some(3));
}

async fn errors_are_understood(client: &Path, member: &Path) {
    an_expired_token_names_its_reason(&Mix::start(client, member, "1s").await).await;

    let mix = Mix::start(client, member, "5m").await;
    a_denied_write_names_its_reason(&mix);
    a_busy_lock_is_not_an_outage(&mix);
    a_holder_logs_in_again_to_release_its_lock(&mix);
    a_deleted_user_loses_its_lock_at_once(&mix);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the last release: make upgrade-test"]
async fn an_old_client_understands_new_members() {
    errors_are_understood(&last_binary(), &cli::binary()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the last release: make upgrade-test"]
async fn a_new_client_understands_old_members() {
    errors_are_understood(&cli::binary(), &last_binary()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the last release: make upgrade-test"]
async fn a_member_whose_port_the_last_release_warns_about_starts_only_with_the_remedy() {
    let (old, new) = (last_binary(), cli::binary());
    let mut cluster = Cluster::prepare(Spec::stable_leader()).await;
    launch_open(&mut cluster, 1, &new, &[]);
    launch_open(&mut cluster, 2, &old, &[TRUSTED]);
    launch_open(&mut cluster, 3, &old, &[TRUSTED]);
    cluster.wait_all_ready().await;
    run_as_root(&old, &cluster, 1, "user add root").expect(0);

    let refused = run_as_root(&old, &cluster, 1, "auth enable").expect(2).stderr;
    assert!(
        refused.contains(&open_addr(&cluster, 1)) && refused.contains("peer_network_trusted"),
        "{refused}"
    );

    // The last release runs without the setting once authentication is on, and only warns.
    cluster.stop(1);
    cluster.leader_other_than(1).await;
    run_as_root(&old, &cluster, 2, "auth enable").expect(0);
    launch_open(&mut cluster, 1, &old, &[]);
    wait_until_healthy(&cluster).await;
    assert!(run_as_root(&old, &cluster, 1, "health").expect(0).stdout.contains(&open_addr(&cluster, 1)));

    // A refused member has kept its data for either way out.
    for (program, flags) in [(&old, &[][..]), (&new, &[TRUSTED])] {
        cluster.stop(1);
        launch_open(&mut cluster, 1, &new, &[]);
        assert_eq!(cluster.wait_exit(1), Some(2), "{}", cluster.log(1));

        launch_open(&mut cluster, 1, program, flags);
        wait_until_healthy(&cluster).await;
    }
}
