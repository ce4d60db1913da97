//! A client for the etcd cluster being imported.

use std::{
    cell::Cell,
    collections::{BTreeMap, HashSet},
    io::ErrorKind,
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, LocalBoxStream},
};
use prost::Message;
use quorate_client::TlsFiles;
use quorate_etcd_proto::etcdserverpb as pb;
use quorate_types::{Error, KeyValue, LeaseId, Revision, WatchEvent, input::Address};
use tonic::{Code, Status, codegen::http::uri::PathAndQuery, metadata::MetadataValue};
use tonic_prost::ProstCodec;

use super::{
    Stop,
    connection::{self, Connection},
};
use crate::{Failure, args::ImportArgs};

const TLS_OPTIONS: &str = "--etcd-ca, --etcd-cert and --etcd-key";

const RANGE: &str = "/etcdserverpb.KV/Range";

/// A change to one key.
#[derive(Clone)]
pub enum Change {
    Put(KeyValue),
    Delete(Bytes),
}

impl Change {
    pub fn bytes(&self) -> usize {
        match self {
            Change::Put(pair) => pair.key.len() + pair.value.len(),
            Change::Delete(key) => key.len(),
        }
    }
}

/// The changes that lead to a revision. Of several changes to a key, only the last is kept.
pub struct Changes {
    pub revision: Revision,
    pub by_key: BTreeMap<Bytes, Change>,
}

pub struct SourceCluster {
    connection: Connection,
    /// A connection without the client certificate, if `connection` presents one.
    anonymous: Option<Connection>,
    endpoints: String,
    has_tls: bool,
    /// The revision in etcd's latest list of leases. It is 0 until etcd has answered.
    latest_revision: Cell<Revision>,
}

impl SourceCluster {
    /// Creates a client for the etcd cluster that `args` names.
    ///
    /// # Errors
    /// `Invalid` if an endpoint is malformed, or a TLS file or the password cannot be used.
    pub fn connect(args: &ImportArgs) -> Result<SourceCluster, Error> {
        let invalid = |why| Error::Invalid(format!("--from-etcd: {why}"));
        let (addresses, tls) =
            (Address::parse_list(&args.from_etcd.join(",")).map_err(invalid)?, args.etcd_tls());
        let has_tls = tls.is_some();
        addresses
            .iter()
            .try_for_each(|address| address.check_scheme(has_tls, TLS_OPTIONS))
            .map_err(invalid)?;

        let connect = |tls| Connection::new(&addresses, tls).map_err(|why| invalid(with_own_options(&why)));
        let connection = connect(tls.clone())?.with_credentials(args.etcd_credentials()?);
        let with_certificate = tls.filter(|files| !files.cert.as_os_str().is_empty());
        let only_ca = with_certificate.map(|files| TlsFiles { ca: files.ca, ..TlsFiles::default() });
        let anonymous = only_ca.map(|files| connect(Some(files))).transpose()?;

        let endpoints = addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(",");
        Ok(SourceCluster { connection, anonymous, endpoints, has_tls, latest_revision: Cell::new(0) })
    }

    /// Whether etcd has authentication on. The options do not show that: a certificate can name the user, and a password
    /// may be needless.
    pub async fn requires_login(&self) -> Result<bool, Stop> {
        let asked = self.connection.call("/etcdserverpb.Auth/AuthStatus", pb::AuthStatusRequest {}).await;
        match asked {
            Ok(pb::AuthStatusResponse { enabled, .. }) => Ok(enabled),
            Err(status) if status.code() == Code::Unimplemented => self.checks_passwords().await,
            // With authentication on, some versions of etcd answer only root.
            Err(status) if connection::is_refusal(&status) => Ok(true),
            Err(status) => Err(self.failed(&status)),
        }
    }

    /// Tries to log in without a name. etcd 3.4 has no `AuthStatus`, but its error shows whether authentication is on.
    async fn checks_passwords(&self) -> Result<bool, Stop> {
        let path = "/etcdserverpb.Auth/Authenticate";
        let login: Result<pb::AuthenticateResponse, _> =
            self.connection.call(path, pb::AuthenticateRequest::default()).await;
        match login {
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) => {
                Ok(false)
            }
            Err(status) if !connection::is_refusal(&status) => Err(self.failed(&status)),
            _ => Ok(true),
        }
    }

    /// Whether the import has a client certificate for etcd.
    pub fn presents_certificate(&self) -> bool {
        self.anonymous.is_some()
    }

    /// Whether etcd answers a read without the import's certificate. Any failure counts as a rejection, because a TLS
    /// server may just close the connection.
    pub async fn serves_without_certificate(&self) -> bool {
        let connection = self.anonymous.as_ref().unwrap_or(&self.connection);
        connection.call::<_, pb::RangeResponse>(RANGE, smallest_read()).await.is_ok()
    }

    /// Returns the revision that etcd had about a second ago.
    pub fn latest_revision(&self) -> Revision {
        self.latest_revision.get()
    }

    /// Reads the current revision.
    pub async fn revision(&self) -> Result<Revision, Stop> {
        Ok(self.header().await?.revision as u64)
    }

    pub async fn header(&self) -> Result<pb::ResponseHeader, Stop> {
        Ok(self.range(smallest_read()).await?.header.unwrap_or_default())
    }

    pub async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Stop> {
        self.call(RANGE, request).await
    }

    pub async fn leases(&self) -> Result<HashSet<LeaseId>, Stop> {
        let path = "/etcdserverpb.Lease/LeaseLeases";
        let answer: pb::LeaseLeasesResponse = self.call(path, pb::LeaseLeasesRequest {}).await?;
        self.latest_revision.set(answer.header.unwrap_or_default().revision as u64);
        Ok(answer.leases.iter().map(|lease| lease.id as LeaseId).collect())
    }

    /// Returns the time to live that a lease was granted with, or `None` if the lease no longer exists.
    pub async fn lease_ttl(&self, lease: LeaseId) -> Result<Option<Duration>, Stop> {
        // The remaining time is no evidence: it is negative while etcd is late to revoke an expired lease.
        let granted = self.lease(lease, false).await?.granted_ttl;
        Ok((granted > 0).then(|| Duration::from_secs(granted as u64)))
    }

    /// Lists the keys currently attached to a lease, and reads their values at `revision`. Omits keys that
    /// were not attached to the lease at that revision.
    pub async fn leased_pairs(&self, lease: LeaseId, revision: Revision) -> Result<Vec<KeyValue>, Stop> {
        let mut pairs = Vec::new();
        for key in self.lease(lease, true).await?.keys {
            let answer =
                self.range(pb::RangeRequest { key, revision: revision as i64, ..Default::default() }).await?;
            pairs.extend(answer.kvs.into_iter().map(KeyValue::from).filter(|pair| pair.lease == lease));
        }
        Ok(pairs)
    }

    async fn lease(&self, lease: LeaseId, keys: bool) -> Result<pb::LeaseTimeToLiveResponse, Stop> {
        let request = pb::LeaseTimeToLiveRequest { id: lease as i64, keys };
        self.call("/etcdserverpb.Lease/LeaseTimeToLive", request).await
    }

    /// Watches all keys. The stream has one item for each revision after `revision`, and ends with an error.
    pub async fn changes_after(
        &self,
        revision: Revision,
    ) -> Result<LocalBoxStream<'_, Result<Changes, Stop>>, Stop> {
        // A linearizable read fails over until it reaches a member that has a quorum. The watch then uses the
        // same member.
        self.revision().await?;
        // The watch starts one revision early. Some versions of etcd accept a watch at the very revision that they
        // have compacted, but omit its deletions.
        let create = pb::WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision: revision as i64,
            ..Default::default()
        };
        let request = pb::watch_request::RequestUnion::CreateRequest(create);
        // Keep the request stream open, because closing it would cancel the watch.
        let requests =
            stream::iter([pb::WatchRequest { request_union: Some(request) }]).chain(stream::pending());
        let mut request = self.connection.request(requests);
        // This makes the member cancel the watch if it loses its leader.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let watch =
            async { self.connection.grpc().await?.streaming(request, path, ProstCodec::default()).await };
        let responses = watch.await.map_err(|status| self.failed(&status))?.into_inner();
        let revisions = responses.map(move |response| {
            let revisions = by_revision(response.map_err(|status| self.failed(&status))?)?;
            Ok::<_, Stop>(stream::iter(
                revisions.into_iter().filter(move |next| next.revision > revision).map(Ok),
            ))
        });
        let closed = Stop::Unreachable("etcd closed the watch".to_owned());
        Ok(revisions.try_flatten().chain(stream::iter([Err(closed)])).boxed_local())
    }

    pub async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Stop>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        self.connection.call(path, request).await.map_err(|status| self.failed(&status))
    }

    fn failed(&self, status: &Status) -> Stop {
        let (endpoints, why) = (&self.endpoints, with_own_options(&connection::cause(status)));
        if !connection::is_refusal(status) {
            return Stop::Unreachable(format!(
                "cannot reach etcd at {endpoints}: {why}{}",
                self.hint(status)
            ));
        }
        let remedy = match status.code() {
            Code::OutOfRange if why.contains("compacted") => return Stop::Compacted,
            Code::OutOfRange => "run the import again",
            Code::Unimplemented => "check that this is the client port of an etcd with the v3 API",
            _ if why.contains("authentication failed") => "check --etcd-user and its password",
            _ => {
                "if etcd has users, --etcd-user or the common name of --etcd-cert must be one with the role root"
            }
        };
        Stop::Failed(Failure::other(format!("etcd at {endpoints} refused a request ({why}): {remedy}")))
    }

    /// Returns the likely remedy if etcd has never answered.
    fn hint(&self, status: &Status) -> String {
        use ErrorKind::{ConnectionRefused, HostUnreachable, InvalidData, NetworkUnreachable, NotFound};

        if self.latest_revision() > 0 {
            return String::new();
        }
        match connection::io_kind(status) {
            Some(ConnectionRefused | HostUnreachable | NetworkUnreachable | NotFound) => {
                "; check --from-etcd, and that etcd is running".to_owned()
            }
            Some(InvalidData) if self.has_tls => format!("; check {TLS_OPTIONS}"),
            _ if self.has_tls => format!("; check {TLS_OPTIONS}, or leave them out if etcd does not use TLS"),
            _ => format!("; if etcd uses TLS, set {TLS_OPTIONS}"),
        }
    }
}

fn smallest_read() -> pb::RangeRequest {
    pb::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() }
}

/// Makes a message of the TLS module name the options for etcd, rather than those for Quorate.
fn with_own_options(message: &str) -> String {
    message.replace("--tls-", "--etcd-")
}

/// Groups the events of a response by revision.
fn by_revision(response: pb::WatchResponse) -> Result<Vec<Changes>, Stop> {
    if response.compact_revision != 0 {
        return Err(Stop::Compacted);
    }
    if response.canceled {
        return Err(Stop::Unreachable(format!("etcd cancelled the watch: {}", response.cancel_reason)));
    }
    let mut revisions: BTreeMap<Revision, BTreeMap<Bytes, Change>> = BTreeMap::new();
    for WatchEvent { deleted, kv, .. } in response.events.into_iter().map(Into::into) {
        let (revision, key) = (kv.mod_revision, kv.key.clone());
        let change = if deleted { Change::Delete(kv.key) } else { Change::Put(kv) };
        revisions.entry(revision).or_default().insert(key, change);
    }
    Ok(revisions.into_iter().map(|(revision, by_key)| Changes { revision, by_key }).collect())
}
