//! Finds the members of a cluster, and chooses which ones a run connects to.

use std::time::Duration;

use quorate_client::Client;
use quorate_types::{CallOptions, Error, Route, Secret};

use super::{ErrorKind, EtcdClient, within};
use crate::bench::{BenchError, options::Options};

/// A member that responded to a status request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    address: String,
    id: u64,
    is_leader: bool,
}

/// Returns the addresses of the members that can serve the workload.
///
/// # Errors
/// `NoLeader` if the leader is needed and did not answer; `Invalid` if all endpoints have answered, and no member
/// matches the route; `Connection` if a silent one may.
pub(super) fn choose(members: &[Member], options: &Options) -> Result<Vec<String>, BenchError> {
    let route = match options.consistency.route {
        Route::Any if !options.workload.is_read() || options.is_served_by_leader() => Route::Leader,
        Route::Nearest => {
            return Err(BenchError::Invalid("--route nearest is not supported: specify a member id".into()));
        }
        route => route,
    };
    let fits = |member: &&Member| match route {
        Route::Any | Route::Nearest => true,
        Route::Leader => member.is_leader,
        Route::Follower => !member.is_leader,
        Route::Member(id) => member.id == id,
    };
    let chosen: Vec<_> = members.iter().filter(fits).map(|member| member.address.clone()).collect();
    match (chosen.is_empty(), route) {
        (false, _) => Ok(chosen),
        (true, Route::Leader) => Err(Error::NoLeader.into()),
        (true, route) if members.len() < options.endpoints.len() => {
            Err(BenchError::Call(Error::Connection {
                endpoint: format!("a member for --route {route}"),
                why: "some of the endpoints do not respond".to_owned(),
                maybe_committed: false,
            }))
        }
        (true, route) => Err(BenchError::Invalid(format!("no reachable member matches --route {route}"))),
    }
}

/// Returns the reachable members of a Quorate cluster.
///
/// # Errors
/// Fails with the last error if no member answers.
pub(super) async fn of_quorate(client: &Client, limit: Duration) -> Result<Vec<Member>, BenchError> {
    let (mut members, mut last_error) = (Vec::new(), Error::NoLeader);
    for address in client.endpoints() {
        let options = CallOptions { timeout: Some(limit), ..CallOptions::default() };
        match client.status(&address, options).await {
            Ok(status) => {
                members.push(Member { address, id: status.id, is_leader: status.id == status.leader_id });
            }
            Err(error) => last_error = error,
        }
    }
    if members.is_empty() { Err(last_error.into()) } else { Ok(members) }
}

/// Returns the reachable members of an etcd cluster.
///
/// # Errors
/// Fails if no member answers.
pub(super) async fn of_etcd(
    endpoints: &[String],
    token: Option<&Secret>,
    limit: Duration,
) -> Result<Vec<Member>, BenchError> {
    let (mut members, mut last_error) = (Vec::new(), "");
    for address in endpoints {
        let mut client = EtcdClient::new(address, token, false)?;
        match within(limit, client.status()).await {
            Ok(status) => members.push(Member {
                address: address.clone(),
                id: status.member_id,
                is_leader: status.member_id == status.leader_id,
            }),
            Err(ErrorKind { name: kind, .. }) => last_error = kind,
        }
    }
    if members.is_empty() { Err(BenchError::Etcd(last_error)) } else { Ok(members) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::{Data, Distribution, Driver, Load, Workload};
    use quorate_types::{Consistency, Level};

    fn options(workload: Workload, level: Level, route: Route) -> Options {
        let second = Duration::from_secs(1);
        Options {
            workload,
            driver: Driver::Plain,
            pipeline: false,
            endpoints: Vec::new(),
            tls: None,
            load: Load {
                clients: 1,
                connections: 1,
                threads: 1,
                duration: second,
                warmup: second,
                rate: None,
                timeout: second,
            },
            data: Data {
                keys: 1,
                locks: 1,
                value_bytes: 1,
                distribution: Distribution::Uniform,
                loaded: false,
            },
            consistency: Consistency { level, route },
            server_pids: Vec::new(),
        }
    }

    #[test]
    fn workload_level_and_route_decide_which_members_are_used() {
        let member = |id: u64, is_leader| Member { address: id.to_string(), id, is_leader };
        let members = [member(1, false), member(2, true), member(3, false)];
        for (workload, level, route, expected) in [
            (Workload::Get, Level::Linearizable, Route::Any, "1 2 3"),
            (Workload::Get, Level::Lease, Route::Any, "2"),
            (Workload::Get, Level::Linearizable, Route::Leader, "2"),
            (Workload::Get, Level::Eventual, Route::Follower, "1 3"),
            (Workload::Get, Level::Eventual, Route::Member(3), "3"),
            (Workload::Put, Level::Linearizable, Route::Any, "2"),
            (Workload::Put, Level::Linearizable, Route::Follower, "1 3"),
            (Workload::Mixed, Level::Linearizable, Route::Any, "1 2 3"),
        ] {
            let chosen =
                choose(&members, &options(workload, level, route)).expect("a member matches the route");
            assert_eq!(chosen.join(" "), expected, "{workload} {level} {route}");
        }
        let put = options(Workload::Put, Level::Linearizable, Route::Any);
        assert!(matches!(choose(&members[..1], &put), Err(BenchError::Call(Error::NoLeader))));
    }
}
