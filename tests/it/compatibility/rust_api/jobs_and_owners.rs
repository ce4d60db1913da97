//! The items that 41c31bc5 added: jobs that run once per period, the owners of leases, the rotation of secrets, and
//! sick members.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{
    collections::BTreeMap,
    fmt::{Debug, Display},
    future::ready,
    hash::Hash,
    time::{Duration, SystemTime},
};

use quorate::{
    recipes::once::{self, LastRun, RunState},
    *,
};

use super::signatures::{Answer, any, options, yields};

fn jobs(node: &Node, client: &Client, period: Duration, run: LastRun) {
    type OwnResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
    yields::<Answer<Option<u8>>>(node.lock("k").once_per(period, |_: Tenure<Node>| ready(Ok(1))));
    yields::<OwnResult<Option<u8>>>(client.lock("k").once_per(period, |_: Tenure<Client>| ready(Ok(1))));
    yields::<Answer<Option<LastRun>>>(once::last_run(node, &Bytes::new(), options()));
    yields::<Answer<Option<LastRun>>>(once::last_run(client, &Bytes::new(), options()));
    let _: (SystemTime, [Option<SystemTime>; 2]) = (run.started(), [run.finished(), run.last_success()]);
    let _: (RunState, Revision, Bytes) = (run.state, run.token, run.value);
    let _ = [RunState::Started, RunState::Succeeded, RunState::Failed];
}

fn users(node: &Node, client: &Client, credentials: Credentials) {
    yields::<Answer<BTreeMap<LeaseId, LeaseOwner>>>(node.lease_owners(options()));
    yields::<Answer<BTreeMap<LeaseId, LeaseOwner>>>(client.lease_owners(options()));
    let _ = [LeaseOwner::User(String::new()), LeaseOwner::DeletedUser];
    let _ = AuthChange::DeclareUser { user: String::new(), password: None::<Secret> };
    let _ = AuthChange::RotateSigningKey;
    let _: Credentials = credentials.reload_with(|_: &Secret| any::<Answer<Secret>>());
}

fn members(node: &Node, status: Status, sickness: Sickness) {
    yields::<Answer<()>>(node.defragment(options()));
    let _: Option<Sickness> = status.sickness;
    let _: (SicknessCause, Duration, bool) = (sickness.cause, sickness.delay, sickness.is_stuck);
    let _: (&[SicknessCause], &'static str) = (SicknessCause::ALL, sickness.cause.name());
    let _ = [SicknessCause::Disk, SicknessCause::State, SicknessCause::Processor];
}

fn traits() {
    fn data<T: Clone + Debug + Eq + Send + Sync>() {}
    fn copy<T: Copy + Debug + Eq + Send + Sync>() {}
    fn text<T: Display>() {}
    fn key<T: Hash + Ord>() {}
    let _ = [data::<LastRun>, data::<LeaseOwner>, key::<LeaseOwner>];
    let _ = [copy::<RunState>, copy::<Sickness>, copy::<SicknessCause>, text::<RunState>, text::<Sickness>];
}
