//! Calls every released function with arguments of the released types, and names the type of each result.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{future::pending, pin::Pin, time::Duration};

use futures::Stream;
use quorate::{
    recipes::{
        KeptLease, LockOptions, Recipes,
        election::{self, LeaderStream},
        lock::{self, Waiter},
    },
    requests::*,
    *,
};
use quorate_client::pb::v1;
use tokio_util::sync::CancellationToken;

pub type Answer<T> = Result<T, Error>;
type Boxed<T> = Pin<Box<dyn Stream<Item = Answer<T>> + Send>>;

/// Stands for any value of a type.
pub fn any<T>() -> T {
    unreachable!("nothing in this file runs")
}

/// Checks what a future yields, and that it can be sent to another thread.
pub fn yields<T>(_: impl IntoFuture<Output = T, IntoFuture: Send>) {}

pub fn options() -> CallOptions {
    CallOptions::default()
}

fn values(keys: KeyRange, error: Error, config: Config, time: Duration) {
    let _: [KeyRange; 5] = [
        KeyRange::key("k"),
        KeyRange::prefix("k"),
        KeyRange::all(),
        KeyRange::interval("k", None),
        "k".into(),
    ];
    let _: (Option<&Bytes>, bool, bool) = (keys.single(), keys.contains(b"k"), keys.is_empty());
    let _: bool = Range::new(KeyRange::all()).has_revision_bounds();
    let _: [Compare; 4] = [
        Compare::exists("k"),
        Compare::missing("k"),
        Compare::value("k", "v"),
        Compare::mod_revision("k", 1u64),
    ];
    let _: [Op; 3] = [Op::put("k", "v"), Op::delete("k"), Op::get("k")];
    let _: Option<&Op> = Txn::default().ops().next();
    let _: (Watch, LockOptions, Guard) = (Watch::new(any()), LockOptions::new("k"), any::<Held>().guard());
    let _: ([Alarm; 2], u8, Option<Alarm>) = (Alarm::ALL, Alarm::NoSpace.number(), Alarm::from_number(1u64));
    let _: ([Level; 8], bool, Consistency) = (Level::ALL, Level::Log.is_linearizable(), Level::Log.into());
    let _: [&'static str; 3] = [Alarm::NoSpace.name(), Level::Log.name(), Mechanism::Local.name()];
    let _: [&'static str; 3] = [MemberRole::Leader.name(), LogStoreKind::Wal.name(), error.reason()];
    let _: [Error; 2] = [Error::deadline("it"), Error::too_large("it", 1usize, 2usize)];
    let _: [bool; 2] = [error.maybe_committed(), error.retryable()];
    let _: Option<&Bytes> = GetAnswer::from(any::<RangeAnswer>()).value();
    let _: Option<TlsFiles> = TlsFiles::default().if_any();
    let _: (Config, Answer<()>, MemberAddr) =
        (Config::standalone("d"), config.validate(), config.advertised());
    let _: [Duration; 3] = [config.promise(), config.lease(time), config.vote_guard(time)];
    let _: (Result<(), String>, usize) = (config.limits.validate(), config.limits.client_bytes_min());
    let _: (Boxed<Bytes>, Boxed<Vec<KeyValue>>) = (any::<BackupStream>(), any::<ScanStream>());
    let _: (Boxed<WatchUpdate>, Boxed<ElectionLeader>) = (any::<WatchStream>(), any::<LeaderStream>());
    yields::<Answer<Vec<String>>>(discover(&["a:1"]));
    yields::<Result<(), ServerError>>(serve(config, pending()));
}

fn only_node(node: &Node) {
    yields::<Answer<Node>>(Node::start(any()));
    let _: (NodeId, &Limits, &Config, Header) = (node.id(), node.limits(), node.config(), node.header("id"));
    let _: (tokio::sync::watch::Receiver<bool>, Vec<Member>) = (node.readiness(), node.members());
    let _: [bool; 3] = [node.is_removed(), node.is_out_of_touch(), node.is_in_joint_consensus()];
    let _failed: tokio::task::JoinHandle<String> = tokio::spawn(node.failed());
    let _closed: tokio::task::JoinHandle<()> = tokio::spawn(node.watches_closed());
    yields::<()>(node.wait_until_out_of_touch());
    yields::<Status>(node.status());
    yields::<Answer<StateHash>>(node.state_hash(0u64));
    yields::<Answer<NodeId>>(node.transfer_leadership());
    yields::<Answer<()>>(node.shutdown());
}

fn only_client(client: &Client, time: Duration) {
    let builder = ClientBuilder::new(["a:1"]).timeout(time).connect_timeout(time).retry_budget(1u32);
    let builder = builder.sessions(true).pipeline_above(1usize).tls(TlsFiles::default()).tls(None).env(any());
    let _: [Answer<Client>; 2] = [builder.build(), Client::connect([String::new()])];
    let _: Vec<String> = client.endpoints();
    yields::<Answer<v1::MembersResponse>>(client.members(options()));
    yields::<Answer<v1::StatusResponse>>(client.status("a:1", options()));
    yields::<Answer<v1::StateHashResponse>>(client.state_hash("a:1", 0u64, options()));
}

/// The functions that take a `Node` or a `Client`.
macro_rules! with_api {
    ($module:ident: $api:ty) => {
        mod $module {
            use super::*;

            fn requests(api: &$api, time: Duration, guard: Guard) {
                let get: GetRequest<'_, $api> = api.get("k").timeout(time).request_id("id");
                let get: ReadRequest<'_, $api, GetAnswer> = get.at(Level::Log).route(Route::Any);
                yields::<Answer<GetAnswer>>(get.revision(1u64));
                let range: RangeRequest<'_, $api> = api.range("k").limit(1u64).keys_only();
                yields::<Answer<RangeAnswer>>(range);
                let put: PutRequest<'_, $api> = api.put("k", "v").lease(1u64).prev_kv().guarded(guard);
                let put: WriteRequest<'_, $api, Put> = put.timeout(time).request_id("id");
                yields::<Answer<WriteAnswer<Option<KeyValue>>>>(put);
                let delete: DeleteRequest<'_, $api> = api.delete("k").prev_kv();
                yields::<Answer<WriteAnswer<DeleteResult>>>(delete);
                let txn: TxnRequest<'_, $api> = api.txn().when(any()).then(any()).or_else(any());
                yields::<Answer<WriteAnswer<TxnResult>>>(txn);
                let watch: WatchRequest<'_, $api> = api.watch("k").from_revision(1u64).prev_kv();
                yields::<Answer<WatchStream>>(watch);
                let lock: LockRequest<'_, $api> = api.lock("k").ttl(time).wait(time).mode(LockMode::Shared);
                let lock: AcquireRequest<'_, $api, LockGuard<$api>> = lock.value("v");
                yields::<Answer<LockGuard<$api>>>(lock);
                let elect: ElectRequest<'_, $api> = api.elect("k");
                yields::<Answer<Leadership<$api>>>(elect);
                yields::<Answer<ScanAnswer>>(api.scan(any::<Scan>(), any::<Consistency>(), options()));
                yields::<Answer<BackupAnswer>>(api.backup(any::<Consistency>(), options()));
                yields::<Answer<ChangedMembers>>(api.change_members(MemberChange::Upgrade, false, options()));
                fn has_the_traits(_: &(impl KvApi + LeaseApi + WatchApi + Recipes)) {}
                has_the_traits(api);
            }

            fn recipes(api: &$api, name: &Bytes) {
                yields::<Answer<LockGuard<$api>>>(api.lock_with(any::<LockOptions>()));
                yields::<Answer<LockGuard<$api>>>(api.lock_until(any(), pending(), |_: &LockProgress| {}));
                yields::<Answer<Option<LockGuard<$api>>>>(api.try_lock(any::<LockOptions>()));
                yields::<Answer<Leadership<$api>>>(api.campaign(any::<LockOptions>()));
                yields::<Answer<Leadership<$api>>>(api.campaign_until(any::<LockOptions>(), pending()));
                yields::<Answer<LeaderStream>>(api.observe("k", 0u64));
                let _: &str = lock::THE_LOCK;
                yields::<Answer<Waiter<$api>>>(lock::acquire(api, any::<Acquire>(), options()));
                yields::<Answer<(Header, Option<Held>)>>(lock::try_acquire(api, any::<Acquire>(), options()));
                yields::<Answer<WriteAnswer<()>>>(lock::release(api, any::<Guard>(), options()));
                yields::<Answer<LockState>>(lock::inspect(api, name, options()));
                yields::<Answer<WriteAnswer<()>>>(election::proclaim(api, any(), Bytes::new(), options()));
                yields::<Answer<ElectionLeader>>(election::leader(api, name, options()));
                yields::<Answer<LeaderStream>>(election::observe(api, name, 0u64, options()));
                yields::<Answer<KeptLease<$api>>>(KeptLease::grant(api, any::<Duration>(), options()));
                let _: KeptLease<$api> = KeptLease::keep(api, any::<Granted>(), any());
            }

            fn holders(lock: LockGuard<$api>, leader: Leadership<$api>, lease: KeptLease<$api>) {
                let _: (Revision, &Bytes, &Held) = (lock.token(), lock.owner_key(), lock.held());
                let _: [Guard; 3] = [lock.guard(), (&lock).into(), (&leader).into()];
                let _: [LeaseId; 3] = [lock.lease(), leader.lease(), lease.id()];
                let _: [Duration; 4] = [lock.ttl(), lock.remaining(), lease.ttl(), lease.remaining()];
                let _: [bool; 2] = [lock.is_held(), lease.is_held()];
                let _: [CancellationToken; 2] = [lock.lost(), lease.lost()];
                yields::<Answer<()>>(lock.release());
                yields::<Answer<()>>(leader.proclaim("v"));
                yields::<Answer<()>>(leader.resign());
                yields::<Answer<()>>(lease.hold());
                yields::<()>(lease.ended());
                yields::<()>(lease.end());
                yields::<Answer<LockProgress>>(any::<Waiter<$api>>().next());
                yields::<()>(any::<Waiter<$api>>().give_up());
                let _: Boxed<LockProgress> = Box::pin(any::<Waiter<$api>>().into_stream());
            }
        }
    };
}

with_api!(node: Node);
with_api!(client: Client);

/// A program's own implementation of the traits, such as a mock. A new method would need a default.
struct Mock;

impl KvApi for Mock {
    async fn range_with(&self, _: Range, _: Consistency, _: CallOptions) -> Answer<RangeAnswer> {
        any()
    }

    async fn put_with(&self, _: Put, _: CallOptions) -> Answer<WriteAnswer<Option<KeyValue>>> {
        any()
    }

    async fn delete_with(&self, _: Delete, _: CallOptions) -> Answer<WriteAnswer<DeleteResult>> {
        any()
    }

    async fn txn_with(&self, _: Txn, _: CallOptions) -> Answer<WriteAnswer<TxnResult>> {
        any()
    }

    async fn compact(&self, _: Revision, _: CallOptions) -> Answer<WriteAnswer<()>> {
        any()
    }
}

impl LeaseApi for Mock {
    async fn grant(&self, _: Grant, _: CallOptions) -> Answer<WriteAnswer<Granted>> {
        any()
    }

    async fn revoke(&self, _: LeaseId, _: CallOptions) -> Answer<WriteAnswer<Revoked>> {
        any()
    }

    async fn keep_alive(&self, _: LeaseId, _: CallOptions) -> Answer<KeptAlive> {
        any()
    }

    async fn time_to_live(&self, _: LeaseId, _: Option<Bytes>, _: CallOptions) -> Answer<LeaseInfo> {
        any()
    }

    async fn leases(&self, _: LeaseId, _: u64, _: CallOptions) -> Answer<LeaseList> {
        any()
    }
}

impl WatchApi for Mock {
    async fn watch_with(&self, _: Watch) -> Answer<WatchStream> {
        any()
    }
}
