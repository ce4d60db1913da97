//! The requests of a client or a member.

use std::{
    io, mem,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt, StreamExt, TryStreamExt, future::ready, stream};
use parking_lot::Mutex;
use pyo3::prelude::*;
use quorate::{
    AnyStore, Bytes, CallOptions, Client, ClientBuilder, ClusterId, Compare, Consistency, Credentials,
    Delete, Error, GetAnswer, Grant, Guard, KeyRange, KvApi, LeaseApi, LeaseId, Member, Metrics, Node, Op,
    Put, Range, Revision, Scan, ScanAnswer, TlsFiles, Txn, WatchStream, WatchUpdate,
    recipes::{LockOptions, Recipes, election, leave},
    requests::PutRequest,
};
use quorate_client::{api::Api, backend::Handle};
use quorate_common::text_file;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    answers::OpenScan,
    arguments::{Arg, Seconds},
    call::Call,
    descriptors::MemberDescriptors,
    error::{CallError, invalid},
    feed::Feed,
    fork::ProcessLocal,
    hold::Hold,
    member::{self, unless_interrupted},
    mirror::Mirror,
    open,
    shared::{Directory, SharedMember},
    worker::Worker,
};

/// Starts a request with [`Worker::read`] or [`Worker::write`]. It ends if a shared member fails.
macro_rules! request {
    ($store:ident, $kind:ident, |$api:ident| $answer:expr) => {{
        let (worker, $api) = $store.store()?;
        let request = async move { $answer }.boxed();
        Ok(worker.$kind(worker.failure().$kind(request)))
    }};
}

/// What a store has opened. Closing empties it, because a `Node` keeps its data directory locked.
#[derive(Default)]
enum Opened {
    #[default]
    Nothing,
    Client(Client),
    Member(Box<member::Member>),
    Shared(SharedMember),
}

/// The member of a store that has one.
enum OwnMember {
    Here(Node, Metrics),
    Shared(SharedMember),
}

async fn close(
    opened: Arc<Mutex<Opened>>,
    descriptors: Arc<OnceLock<MemberDescriptors>>,
) -> Result<(), Error> {
    // A session that stays open expires by itself.
    let close_session = async |client: &Client| drop(leave(Instant::now(), client.close_session()).await);
    let opened = mem::take(&mut *opened.lock());
    let closed = match opened {
        Opened::Nothing => Ok(()),
        Opened::Client(client) => close_session(&client).map(Ok).await,
        Opened::Member(member) => member.shut_down().await,
        Opened::Shared(shared) => {
            close_session(&shared.client).await;
            shared.close().await
        }
    };
    if let Some(descriptors) = descriptors.get() {
        descriptors.clear();
    }
    closed
}

/// A client after `connect`, or a member after `start_member` or `share_member`.
#[pyclass(frozen, weakref)]
pub struct Store {
    local: ProcessLocal<(Arc<Worker>, Arc<Mutex<Opened>>)>,
    descriptors: Arc<OnceLock<MemberDescriptors>>,
    /// The directory of a shared member, for a forked child.
    directory: OnceLock<Arc<Directory>>,
    /// Cancelled when a signal arrives during the start of a member.
    interrupted: CancellationToken,
}

impl Store {
    fn share(&self, directory: Directory) -> Result<SharedMember, CallError> {
        let (worker, opened) = self.local.get()?;
        let directory = self.directory.get_or_init(|| Arc::new(directory));
        self.descriptors.get_or_init(|| MemberDescriptors::new(&directory.config));
        let shared = worker.within(|| SharedMember::open(directory.clone()))?;
        worker.set_failure(shared.clone().follow_failure(worker));
        *opened.lock() = Opened::Shared(shared.clone());
        Ok(shared)
    }

    fn store(&self) -> Result<(&Arc<Worker>, AnyStore), CallError> {
        let (worker, opened) = self.local.get()?;
        let store = match &*opened.lock() {
            _ if worker.closing().is_cancelled() => return Err(CallError::Closed),
            Opened::Nothing => return Err(CallError::Closed),
            Opened::Client(client) | Opened::Shared(SharedMember { client, .. }) => AnyStore::new(client),
            Opened::Member(member) => AnyStore::new(&member.node),
        };
        Ok((worker, store))
    }

    fn member(&self) -> Result<(&Arc<Worker>, OwnMember), CallError> {
        let (worker, opened) = self.local.get()?;
        let member = match &*opened.lock() {
            _ if worker.closing().is_cancelled() => return Err(CallError::Closed),
            Opened::Nothing => return Err(CallError::Closed),
            Opened::Client(_) => return Err(invalid("a client is not a member")),
            Opened::Member(member) => OwnMember::Here(member.node.clone(), member.metrics()),
            Opened::Shared(shared) => OwnMember::Shared(shared.clone()),
        };
        Ok((worker, member))
    }
}

#[pymethods]
impl Store {
    #[new]
    fn new() -> PyResult<Store> {
        let (opened, descriptors) =
            (Arc::<Mutex<Opened>>::default(), Arc::<OnceLock<MemberDescriptors>>::default());
        let worker = Worker::start(close(opened.clone(), descriptors.clone()).boxed())?;
        Ok(Store {
            local: ProcessLocal::new((Arc::new(worker), opened)),
            descriptors,
            directory: OnceLock::new(),
            interrupted: CancellationToken::new(),
        })
    }

    /// Runs in a forked child.
    fn after_fork(&self) -> io::Result<()> {
        self.descriptors.get().map_or(Ok(()), MemberDescriptors::let_go)
    }

    /// Makes this store a client of `endpoints`. `login` is a user and its password, or only a token. If the secret
    /// `reloads`, the returned feed asks for new ones.
    fn connect(
        &self,
        endpoints: Vec<String>,
        cluster_id: Option<u64>,
        timeout: Seconds,
        tls: Option<(PathBuf, PathBuf, PathBuf)>,
        login: (Option<String>, Option<String>),
        reloads: bool,
    ) -> PyResult<Option<Feed>> {
        let (user, secret) = login;
        let (worker, opened) = self.local.get()?;
        let credentials = secret.map(|secret| match user {
            Some(user) => Credentials::password(user, secret),
            None => Credentials::token(secret),
        });
        let (credentials, requests) = match reloads {
            true => credentials.map(|credentials| open::reloading(credentials, worker)).unzip(),
            false => (credentials, None),
        };
        let tls = tls.map(|(ca, cert, key)| TlsFiles { ca, cert, key });
        let build = || {
            let builder = ClientBuilder::new(endpoints).timeout(timeout.0).tls(tls).credentials(credentials);
            builder.cluster_id(cluster_id).build()
        };
        let client = worker.within(build).map_err(CallError::from)?;
        *opened.lock() = Opened::Client(client);
        Ok(requests)
    }

    /// Reads a password or a token from a file, as the commands do. `variable` names the file in an error.
    #[staticmethod]
    fn read_secret(variable: &str, path: PathBuf) -> PyResult<String> {
        let secret = text_file::read(&path).and_then(|text| text_file::single_line(&text));
        let invalid = |why| CallError::from(Error::Invalid(format!("{variable} {}: {why}", path.display())));
        Ok(secret.map_err(invalid)?.expose().to_owned())
    }

    /// Answers with the member's id, and the address on which it serves clients.
    fn start_member(&self, settings: &str) -> PyResult<Call> {
        let ((worker, opened), config) = (self.local.get()?.clone(), member::read_settings(settings)?);
        self.descriptors.get_or_init(|| MemberDescriptors::new(&config));
        let start = async move {
            let member = member::Member::start(config).await?;
            let started = (member.node.id(), member.client_address());
            *opened.lock() = Opened::Member(Box::new(member));
            Ok::<_, CallError>(started)
        };
        Ok(worker.read(unless_interrupted(start, self.interrupted.clone()).map(Ok).boxed()))
    }

    /// Like `start_member`, for a member that several workers share.
    fn share_member(&self, settings: &str) -> PyResult<Call> {
        let shared = self.share(Directory::open(member::read_settings(settings)?)?)?;
        Ok(self
            .local
            .get()?
            .0
            .read(unless_interrupted(shared.started(), self.interrupted.clone()).map(Ok).boxed()))
    }

    fn interrupt_start(&self) {
        if self.local.get().is_ok() {
            self.interrupted.cancel();
        }
    }

    /// In a forked child, shares the member of the parent's store.
    fn share_member_of(&self, parent: &Store) -> PyResult<()> {
        self.share(parent.directory.get().ok_or(CallError::Closed)?.for_child())?;
        Ok(())
    }

    /// Cancelling the returned call does not stop the member from leaving.
    fn leave(&self) -> PyResult<Call> {
        let (worker, OwnMember::Here(node, _)) = self.member()? else {
            let why = "a shared member cannot leave, because another worker would start it again: stop all workers, \
                       and run `quorate member remove`";
            return Err(invalid(why).into());
        };
        let opened = self.local.get()?.1.clone();
        let leave = async move {
            node.leave().await?;
            // The member has shut down, so closing the store must not do that again.
            *opened.lock() = Opened::Nothing;
            Ok::<_, Error>(())
        };
        let leaving = worker.spawn(leave.boxed());
        let unknown = |_| Error::UnknownOutcome("the store was closed while its member was leaving".into());
        Ok(Call::new(async move { Ok(leaving.await.map_err(unknown)??) }))
    }

    /// Closes the store. In a forked child, this does nothing.
    fn close(&self) -> Call {
        self.local.get().map_or_else(|_| Call::new(async { Ok(()) }), |(worker, _)| worker.close())
    }

    fn is_closed(&self) -> bool {
        self.local.get().is_ok_and(|(worker, _)| worker.closing().is_cancelled())
    }

    /// Whether this store goes on with another member when one stops. A closed store says yes, so that `lead` goes
    /// on to the campaign that reports the closing.
    fn fails_over(&self) -> bool {
        self.store().ok().is_none_or(|(_, store)| store.fails_over())
    }

    fn status(&self) -> PyResult<Call> {
        Ok(match self.member()? {
            (worker, OwnMember::Here(node, _)) => worker.read(async move { Ok(node.status().await) }.boxed()),
            (worker, OwnMember::Shared(shared)) => worker.read(shared.status().boxed()),
        })
    }

    fn failed(&self) -> PyResult<Call> {
        Ok(match self.member()? {
            (worker, OwnMember::Here(node, _)) => worker.read(node.failed().map(Ok).boxed()),
            (worker, OwnMember::Shared(shared)) => worker.read(shared.failed().map(Ok).boxed()),
        })
    }

    fn readyz(&self) -> PyResult<Call> {
        let (worker, member) = self.member()?;
        let verdict = async move {
            Ok(match member {
                OwnMember::Here(node, _) => node.readyz().await.into(),
                OwnMember::Shared(shared) => shared.probe("/readyz").await,
            })
        };
        Ok(worker.read(verdict.boxed()))
    }

    fn livez(&self) -> PyResult<Call> {
        let (worker, member) = self.member()?;
        let verdict = async move {
            Ok(match member {
                OwnMember::Here(node, _) => node.livez().await.into(),
                OwnMember::Shared(shared) => shared.probe("/livez").await,
            })
        };
        Ok(worker.read(verdict.boxed()))
    }

    fn metrics(&self) -> PyResult<Call> {
        Ok(match self.member()? {
            (worker, OwnMember::Here(_, metrics)) => {
                worker.read(async move { Ok(metrics.to_string()) }.boxed())
            }
            (worker, OwnMember::Shared(shared)) => worker.read(shared.metrics().boxed()),
        })
    }

    fn members(&self, options: Arg<CallOptions>) -> PyResult<Call> {
        let (worker, _) = self.store()?;
        let members = match &*self.local.get()?.1.lock() {
            Opened::Nothing => return Err(CallError::Closed.into()),
            Opened::Member(member) => ready(Ok(member.node.members())).boxed(),
            Opened::Client(client) | Opened::Shared(SharedMember { client, .. }) => {
                let client = client.clone();
                async move { Ok(client.members(options.0).await?.members) }.boxed()
            }
        };
        Ok(worker.read(worker.failure().read(members)))
    }

    fn members_changed(&self, known: Arg<Vec<Member>>) -> PyResult<Call> {
        Ok(match self.member()? {
            (worker, OwnMember::Here(node, _)) => {
                worker.read(async move { node.members_changed(&known.0).await }.boxed())
            }
            (worker, OwnMember::Shared(shared)) => {
                worker.read(worker.failure().read(shared.members_changed(known.0).boxed()))
            }
        })
    }

    /// The seconds that a request gets if it asks for `timeout`.
    fn effective_timeout(&self, timeout: Arg<Option<Duration>>) -> PyResult<f64> {
        Ok(self.store()?.1.backend().timeout(timeout.0).as_secs_f64())
    }

    /// Returns a wait for the other writers that keep losing at `key`, if there are any.
    fn wait_for_contenders(&self, key: Arg<Bytes>) -> PyResult<Option<Call>> {
        let (worker, store) = self.store()?;
        let wait = worker.within(|| store.backend().wait_for_contenders(&key.0));
        Ok(wait.map(|wait| worker.read(wait.map(Ok).boxed())))
    }

    fn ready(&self, timeout: Arg<Option<Duration>>) -> PyResult<Call> {
        request!(self, read, |api| api.ready().timeout(timeout.0.unwrap_or(Duration::MAX)).await)
    }

    fn get(
        &self,
        key: Arg<Bytes>,
        revision: Revision,
        at: Arg<Consistency>,
        options: Arg<CallOptions>,
    ) -> PyResult<Call> {
        let range = Range { revision, ..Range::new(KeyRange::key(key.0)) };
        request!(self, read, |api| api.range_with(range, at.0, options.0).await.map(GetAnswer::from))
    }

    fn range(
        &self,
        range: Arg<Range>,
        revision: Revision,
        at: Arg<Consistency>,
        options: Arg<CallOptions>,
    ) -> PyResult<Call> {
        let (Arg(range), Arg(at), Arg(options)) = (range, at, options);
        request!(self, read, |api| {
            // The builder, unlike `range_with`, reads all pages of a range without a limit.
            let mut request = api.range(range.keys).revision(revision).at(at.level).route(at.route);
            if range.limit > 0 {
                request = request.limit(range.limit);
            }
            if range.descending {
                request = request.descending();
            }
            if range.keys_only {
                request = request.keys_only();
            }
            if let Some(timeout) = options.timeout {
                request = request.timeout(timeout);
            }
            request.await
        })
    }

    fn scan(
        &self,
        keys: Arg<KeyRange>,
        keys_only: bool,
        revision: Revision,
        at: Arg<Consistency>,
        options: Arg<CallOptions>,
    ) -> PyResult<Call> {
        let (scan, worker) = (Scan { keys: keys.0, revision, keys_only }, self.local.get()?.0.clone());
        request!(self, read, |api| Ok(open_scan(
            worker,
            quorate::Store::scan(&api, scan, at.0, options.0).await?
        )))
    }

    fn mirror(&self, prefix: Arg<Bytes>, bytes_max: usize, at: Arg<Consistency>) -> PyResult<Call> {
        let worker = self.local.get()?.0.clone();
        request!(self, read, |api| {
            Ok(Mirror::new(worker, api.mirror(prefix.0).bytes_max(bytes_max).at(at.0.level).await?))
        })
    }

    fn put(&self, put: Arg<Put>, ttl: Option<Seconds>, options: Arg<CallOptions>) -> PyResult<Call> {
        let Some(Arg(ttl)) = ttl else {
            return request!(self, write, |api| api.put_with(put.0, options.0).await);
        };
        let CallOptions { guards, timeout, .. } = options.0;
        request!(self, write, |api| {
            let Put { key, value, lease, prev_kv } = put.0;
            let put = api.put(key, value).lease(lease);
            let put = if prev_kv { put.prev_kv() } else { put };
            let put = guards.into_iter().fold(put, PutRequest::guarded);
            timeout.into_iter().fold(put, PutRequest::timeout).ttl(ttl).await
        })
    }

    fn delete(&self, delete: Arg<Delete>, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, write, |api| api.delete_with(delete.0, options.0).await)
    }

    fn txn(
        &self,
        when: Arg<Vec<Compare>>,
        then: Arg<Vec<Op>>,
        or_else: Arg<Vec<Op>>,
        options: Arg<CallOptions>,
    ) -> PyResult<Call> {
        let txn = Txn { compares: when.0, then_ops: then.0, else_ops: or_else.0 };
        request!(self, write, |api| quorate_client::txn_with_all_pairs(&api, txn, options.0).await)
    }

    fn compact(&self, revision: Revision, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, write, |api| api.compact(revision, options.0).await.map(drop))
    }

    fn watch(
        &self,
        keys: Arg<KeyRange>,
        from_revision: Revision,
        prev_kv: bool,
        cluster_id: Option<ClusterId>,
    ) -> PyResult<Call> {
        let worker = self.local.get()?.0.clone();
        request!(self, read, |api| {
            let mut watch = api.watch(keys.0).from_revision(from_revision);
            if prev_kv {
                watch = watch.prev_kv();
            }
            if let Some(id) = cluster_id {
                watch = watch.in_cluster(id);
            }
            Ok(events(worker, watch.await?))
        })
    }

    fn grant(&self, ttl: Seconds, options: Arg<CallOptions>) -> PyResult<Call> {
        let grant = Grant { id: 0, ttl: ttl.0, session: false };
        request!(self, write, |api| Ok(api.grant(grant, options.0).await?.result.id))
    }

    fn keep_alive(&self, lease: LeaseId, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, read, |api| Ok(api.keep_alive(lease, options.0).await?.ttl))
    }

    fn time_to_live(&self, lease: LeaseId, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, read, |api| api.time_to_live(lease, None, options.0).await)
    }

    fn revoke(&self, lease: LeaseId, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, write, |api| Ok(api.revoke(lease, options.0).await?.result.deleted))
    }

    fn lease(&self, ttl: Seconds, progress_timeout: Arg<Option<Duration>>) -> PyResult<Hold> {
        let (worker, store) = self.store()?;
        Ok(Hold::start(worker, progress_timeout.0, |keeper| keeper.lease(store, ttl.0).boxed()))
    }

    fn register(
        &self,
        key: Arg<Bytes>,
        value: Arg<Bytes>,
        ttl: Seconds,
        timeout: Arg<Option<Duration>>,
    ) -> PyResult<Hold> {
        let (worker, store) = self.store()?;
        Ok(Hold::start(worker, None, |keeper| {
            keeper.register(store, key.0, value.0, ttl.0, timeout.0).boxed()
        }))
    }

    fn lock(
        &self,
        options: Arg<LockOptions>,
        progress_timeout: Arg<Option<Duration>>,
        through_outages: bool,
    ) -> PyResult<Hold> {
        let (worker, store) = self.store()?;
        Ok(Hold::start(worker, progress_timeout.0, |keeper| {
            keeper.lock(store, options.0, through_outages).boxed()
        }))
    }

    fn proclaim(&self, guard: Arg<Guard>, value: Arg<Bytes>, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, write, |api| election::proclaim(&api, guard.0, value.0, options.0).await.map(drop))
    }

    fn leader(&self, name: Arg<Bytes>, options: Arg<CallOptions>) -> PyResult<Call> {
        request!(self, read, |api| election::leader(&api, &name.0, options.0).await)
    }

    fn observe(&self, name: Arg<Bytes>) -> PyResult<Call> {
        let worker = self.local.get()?.0.clone();
        request!(self, read, |api| Ok(Feed::of_stream(worker, api.observe(name.0, 0).await?)))
    }
}

fn open_scan(worker: Arc<Worker>, ScanAnswer { header, evidence, chunks }: ScanAnswer) -> OpenScan {
    let chunks = chunks.try_filter(|chunk| ready(!chunk.is_empty())).chain(stream::iter([Ok(Vec::new())]));
    OpenScan { chunks: Feed::of_stream(worker, chunks.boxed()), evidence, header }
}

/// Feeds the events of a watch to Python one by one.
fn events(worker: Arc<Worker>, updates: WatchStream) -> Feed {
    let batches = updates.map_ok(|update| match update {
        WatchUpdate::Events { events, .. } => events,
        WatchUpdate::Created(_) | WatchUpdate::Progress(_) => Vec::new(),
    });
    Feed::of_stream(worker, batches.map_ok(|events| stream::iter(events).map(Ok)).try_flatten().boxed())
}
