//! The items that 998820a8 added: replicas, the causes of a failed start, mirrors, the trait `Store`, named jobs, and
//! watches that are tied to a cluster.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{fmt::Debug, hash::Hash, path::PathBuf, time::Duration};

use quorate::{requests::*, *};

use super::signatures::{Answer, yields};

fn settings(config: Config, own: String) {
    let _: Config = Config::replica("data", "a:1", ["a:1", "b:1"]);
    let _: Config = Config::replica(PathBuf::new(), own.clone(), vec![own]);
    let _: (Vec<String>, usize) = (config.peers, config.voters_max);
}

fn members(node: Node, config: Config, known: &[Member], status: Status) {
    yields::<Result<Node, StartError>>(Node::try_start(config));
    yields::<Answer<Vec<Member>>>(node.members_changed(known));
    yields::<Answer<()>>(node.leave());
    let _: Vec<Error> = status.write_refusals;
    let _: (u64, u64, NodeId) = (status.index_bytes, status.index_bytes_max, status.index_limited_by);
}

fn failed_starts(failed: StartError) {
    let _: [StartCause; 11] = [
        failed.cause(),
        StartCause::Settings,
        StartCause::DataDir,
        StartCause::DataDirInUse,
        StartCause::Address,
        StartCause::LostData,
        StartCause::Recovery,
        StartCause::OtherCluster,
        StartCause::Copy,
        StartCause::Removed,
        StartCause::Other,
    ];
    let _: StartError = Error::from(failed).into();
}

fn mirrors(mut mirror: Mirror) {
    let snapshot: Snapshot = mirror.snapshot();
    let _: (Duration, bool) = (mirror.age(), mirror.is_in_contact());
    yields::<Answer<Snapshot>>(mirror.changed());
    let _: (Revision, usize, bool) = (snapshot.revision(), snapshot.len(), snapshot.is_empty());
    let _: [Option<&KeyValue>; 3] = [snapshot.get("k"), snapshot.iter().next(), snapshot.iter().next_back()];
    let _: Option<&Bytes> = snapshot.value(b"k");
}

fn traits() {
    fn error<T: std::error::Error + Clone + Eq + Send + Sync + 'static>() {}
    fn kind<T: Copy + Debug + Eq + Hash + Send + Sync>() {}
    fn handle<T: Clone + Debug + Send + Sync + 'static>() {}
    let _ = [error::<StartError>, kind::<StartCause>, handle::<Mirror>, handle::<Snapshot>];
    let _ = (any_store::<Node>, any_store::<Client>);
}

fn any_store<S: Store>(store: S) {
    fn shared<T: Clone + Send + Sync + 'static>(_: &T) {}
    shared(&store);
    yields::<Answer<GetAnswer>>(store.get("k"));
    yields::<Answer<RangeAnswer>>(store.range(KeyRange::all()));
    yields::<Answer<WriteAnswer<Option<KeyValue>>>>(store.put("k", "v"));
    yields::<Answer<WriteAnswer<DeleteResult>>>(store.delete("k"));
    yields::<Answer<WriteAnswer<TxnResult>>>(store.txn());
    yields::<Answer<WatchStream>>(store.watch("k"));
    yields::<Answer<Mirror>>(store.mirror("k"));
    yields::<Answer<Registration<S>>>(store.register("k", "v"));
    yields::<Answer<LockGuard<S>>>(store.lock("k"));
    yields::<Answer<Leadership<S>>>(store.elect("k"));
    yields::<Answer<()>>(store.ready());
    let _: UpdateRequest<'_, S> = store.update("k", |_| "v");
    let _: TryUpdateRequest<'_, S, Bytes, Error> = store.try_update("k", |_| Ok(Some("v")));
    let _: typed::Typed<S, u8> = store.typed();
}

/// The functions that take a `Node` or a `Client`.
macro_rules! with_api {
    ($module:ident: $api:ty) => {
        mod $module {
            use super::*;

            fn mirrors(api: &$api) {
                let request: MirrorRequest<'_, $api> = api.mirror("k").bytes_max(1usize);
                let _: &dyn Debug = &request;
                yields::<Answer<Mirror>>(request.clone());
            }

            fn jobs(api: &$api, period: Duration) {
                let job: JobRequest<'_, $api> = api.lock("k").job("name");
                yields::<Answer<Option<u8>>>(job.once_per(period, |_: Tenure<$api>| async { Ok(1) }));
            }

            fn watches(api: &$api, cluster: ClusterId) {
                let _: WatchRequest<'_, $api> = api.watch("k").in_cluster(cluster);
                let _: typed::WatchRequest<'_, $api, u8> = api.typed::<u8>().watch("k").in_cluster(cluster);
            }
        }
    };
}

with_api!(node: Node);
with_api!(client: Client);
