//! The items that d703110e added: users and roles, typed values, updates, the election loop, embedded servers and
//! test clusters.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{
    fmt::{Debug, Display},
    future::{pending, ready},
    hash::Hash,
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};

use quorate::{prometheus_client::collector::Collector, requests::*, testing::Cluster, *};

use super::signatures::{Answer, any, options, yields};

fn settings(config: Config, builder: ClientBuilder) {
    let _: usize = config.limits.request_bytes_min();
    let _: [Duration; 2] = [config.token_ttl, config.watch_progress_interval];
    let _: [bool; 2] = [config.audit_writes, config.local_reads];
    let _: [String; 2] = [config.listen_probes, config.otlp_endpoint];
    let _: (PathBuf, f64) = (config.audit_log, config.otlp_sample_rate);
    let builder = builder.credentials(Credentials::password("ann", "secret"));
    let _: ClientBuilder = builder.credentials(Credentials::token(String::new())).credentials(None);
}

fn errors(error: Error, refusal: Refusal, limit: Limit, evidence: Evidence) {
    let _: (Option<Refusal>, Option<Limit>, Option<Limit>) =
        (error.refusal(), error.limit(), Limit::named("n"));
    let _: (&[Refusal], &[Limit], String) = (Refusal::ALL, Limit::ALL, limit.into());
    let _: [&'static str; 2] = [refusal.name(), limit.name()];
    let _: [Error; 2] = [refusal.because("why"), refusal.into()];
    let _: [bool; 2] = [refusal.needs_login(), evidence.is_from_own_lease()];
    let _: [Limit; 3] = [Limit::KeysVisited, Limit::KeysDeleted, Limit::BytesRead];
}

fn users(name: fn() -> String, secret: Secret, access: Access) {
    let _: [Access; 3] = [Access::Read, Access::Write, Access::ReadWrite];
    let _: (bool, bool, &'static str, &str) =
        (access.reads(), access.writes(), access.name(), secret.expose());
    let Permission { access, keys, .. } = Permission::new(access, "k");
    let _: (Access, KeyRange) = (access, keys);
    let user = User::new("ann", vec![name()], true);
    let _: (String, Vec<String>, bool) = (user.name, user.roles, user.has_password);
    let role = Role::new("app", Vec::new());
    let _: (String, Vec<Permission>) = (role.name, role.permissions);
    let status = AuthStatus::new(true, 1, None);
    let _: (bool, u64, Option<String>) = (status.enabled, status.revision, status.user);
    let _ = [
        AuthChange::Enable,
        AuthChange::Disable,
        AuthChange::AddUser { user: name(), password: Some(Secret::from("secret")) },
        AuthChange::DeleteUser { user: name() },
        AuthChange::SetPassword { user: name(), password: Secret::from(name()) },
        AuthChange::GrantRole { user: name(), role: name() },
        AuthChange::RevokeRole { user: name(), role: name() },
        AuthChange::AddRole { role: name() },
        AuthChange::DeleteRole { role: name() },
        AuthChange::GrantPermission { role: name(), permission: any::<Permission>() },
        AuthChange::RevokePermission { role: name(), keys: KeyRange::all() },
    ];
}

fn traits() {
    fn data<T: Clone + Debug + Eq + Send + Sync>() {}
    fn name<T: Copy + Debug + Display + Eq + Hash>() {}
    fn metrics<T: Clone + Collector + Display>() {}
    let _ =
        [data::<AuthChange>, data::<AuthStatus>, data::<Credentials>, data::<Permission>, data::<Refusal>];
    let _ = [data::<Role>, data::<Secret>, data::<User>, data::<typed::Pair<u64>>, data::<typed::Event<u64>>];
    let _ = [name::<Access>, name::<Limit>, metrics::<Metrics>];
}

fn servers(node: &Node, server: Server) {
    yields::<Result<Server, ServerError>>(node.serve());
    let _: Result<Server, ServerError> = node.serve_on(any::<tokio::net::TcpListener>());
    let _: [Metrics; 2] = [node.metrics(), server.metrics()];
    let _: (SocketAddr, Option<SocketAddr>) = (server.local_addr(), server.probes_addr());
    yields::<Result<(), ServerError>>(server.stop());
    yields::<Result<(), ServerError>>(any::<Server>().shutdown());
    yields::<Result<(), ServerError>>(any::<Server>().run_until(pending()));
}

fn test_clusters(cluster: &mut Cluster) {
    yields::<Answer<Cluster>>(Cluster::start(3usize));
    yields::<Answer<Cluster>>(Cluster::start_with(3usize, |_: &mut Config| {}));
    let _: (Client, Answer<Client>) = (cluster.client(), cluster.client_as("ann", "secret"));
    let _: (Vec<String>, Node, Vec<Node>) = (cluster.endpoints(), cluster.node(1u64), cluster.nodes());
    cluster.isolate(1u64);
    cluster.heal(1u64);
    yields::<Answer<()>>(cluster.enable_auth("secret"));
    yields::<Answer<Node>>(cluster.leader());
    yields::<Answer<()>>(cluster.stop(1u64));
    yields::<Answer<Node>>(cluster.restart(1u64));
}

fn typed_answers(get: typed::GetAnswer<u64>, range: typed::RangeAnswer<u64>, event: typed::Event<u64>) {
    let _: (Option<&u64>, Option<u64>) = (get.value(), get.clone().into_value());
    let _: (Header, Option<typed::Pair<u64>>, Evidence) = (get.header, get.kv, get.evidence);
    let _: (Header, u64, bool, Evidence) = (range.header, range.count, range.more, range.evidence);
    let pair: typed::Pair<u64> = range.kvs[0].clone();
    let _: (Bytes, [u64; 5]) =
        (pair.key, [pair.value, pair.create_revision, pair.mod_revision, pair.version, pair.lease]);
    let _: (Bytes, Revision, [Option<u64>; 2]) = (event.key, event.revision, [event.value, event.prev_value]);
    let _: Answer<typed::Pair<u64>> = any::<KeyValue>().try_into();
    let _: Answer<typed::Event<u64>> = any::<WatchEvent>().try_into();
}

/// The functions that take a `Node` or a `Client`.
macro_rules! with_api {
    ($module:ident: $api:ty) => {
        mod $module {
            use super::*;

            fn requests(api: &$api, time: Duration, guard: Guard) {
                let ready: ReadyRequest<'_, $api> = api.ready().timeout(time);
                yields::<Answer<()>>(ready);
                let put: TtlPutRequest<'_, $api> = api.put("k", "v").ttl(time).prev_kv();
                drop(put.guarded(guard).timeout(time).request_id("id").into_future());
                let update: UpdateRequest<'_, $api> = api.update("k", |_: Option<Bytes>| "v");
                drop(update.timeout(time).into_future());
                let _: TryUpdateRequest<'_, $api, Bytes, Error> = api.try_update("k", |old| Ok(old));
                fn has_the_traits(_: &impl AuthApi) {}
                has_the_traits(api);
            }

            fn typed_requests(api: &$api) {
                let numbers: typed::Typed<$api, u64> = api.typed::<u64>();
                yields::<Answer<typed::GetAnswer<u64>>>(numbers.get("k").at(Level::Log));
                yields::<Answer<typed::RangeAnswer<u64>>>(numbers.range("k").limit(1u64));
                yields::<Answer<typed::EventStream<u64>>>(numbers.watch("k").from_revision(1u64).prev_kv());
                let _: PutRequest<'_, $api> = numbers.put("k", &1);
                let _: UpdateRequest<'_, $api, u64> = numbers.update("k", Option::unwrap_or_default);
                let _: TryUpdateRequest<'_, $api, u64, Error> = numbers.try_update("k", Ok);
            }

            fn elections(api: &$api, tenure: Tenure<$api>) {
                yields::<Answer<u8>>(api.elect("k").lead(|_: Tenure<$api>| ready(Ok(1))));
                yields::<Answer<Option<u8>>>(api.elect("k").lead_until(pending(), |_| ready(Ok(1))));
                let _: [Guard; 2] = [tenure.guard(), (&tenure).into()];
                let _: (Revision, LeaseId) = (tenure.token(), tenure.lease());
                let _: (bool, Duration) = (tenure.is_held(), tenure.remaining());
                yields::<Answer<()>>(tenure.clone().proclaim("v"));
                yields::<Answer<()>>(api.change_auth(AuthChange::Enable, options()));
            }
        }
    };
}

with_api!(node: Node);
with_api!(client: Client);

/// A program's own implementation of the trait. A new method would need a default.
struct Mock;

impl AuthApi for Mock {
    async fn change_auth(&self, _: AuthChange, _: CallOptions) -> Answer<()> {
        any()
    }

    async fn auth_status(&self, _: CallOptions) -> Answer<AuthStatus> {
        any()
    }

    async fn user(&self, _: &str, _: CallOptions) -> Answer<User> {
        any()
    }

    async fn users(&self, _: CallOptions) -> Answer<Vec<String>> {
        any()
    }

    async fn role(&self, _: &str, _: CallOptions) -> Answer<Role> {
        any()
    }

    async fn roles(&self, _: CallOptions) -> Answer<Vec<String>> {
        any()
    }
}
