//! Connections to the servers, one implementation for each [`Driver`].

mod etcd;
mod members;
mod pipeline;
mod plain;
mod unary;

use std::{future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::time::timeout;

pub(super) use self::pipeline::{PipelineConnector, PipelineStream, outcome};
use self::{etcd::EtcdClient, plain::PlainClient};
use super::{
    BenchError,
    keys::{Keys, Random},
    options::{Driver, Options, Workload},
    threads::Threads,
};
use quorate_client::{
    Client, ClientBuilder, Credentials,
    api::{KvApi, LeaseApi},
};
use quorate_types::{
    CallOptions, Compare, Consistency, Error, Grant, KeyRange, LeaseId, Level, Op, Route, Scan, Txn,
    WatchUpdate,
};

/// The kind of an error, as counted in the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ErrorKind {
    pub name: &'static str,
    /// The backoff requested by the member.
    pub retry_after: Duration,
}

impl ErrorKind {
    pub const fn new(name: &'static str) -> ErrorKind {
        ErrorKind { name, retry_after: Duration::ZERO }
    }

    /// Returns how long a client backs off after this error.
    pub fn pause(self) -> Duration {
        self.retry_after.max(FAILURE_PAUSE)
    }
}

impl From<Error> for ErrorKind {
    fn from(error: Error) -> ErrorKind {
        let retry_after =
            if let Error::Overloaded { retry_after, .. } = error { retry_after } else { Duration::ZERO };
        ErrorKind { retry_after, ..ErrorKind::new(error.reason()) }
    }
}

/// A watch that fails before the run is reported with its whole cause. One that fails later is only counted.
impl From<BenchError> for ErrorKind {
    fn from(error: BenchError) -> ErrorKind {
        match error {
            BenchError::Call(error) => error.into(),
            BenchError::Etcd(name) => ErrorKind::new(name),
            _ => ErrorKind::new("other"),
        }
    }
}

/// A key or a lease that must exist was not found.
const NOT_FOUND: ErrorKind = ErrorKind::new("not_found");
/// An operation timed out.
const DEADLINE: ErrorKind = ErrorKind::new("deadline");

/// The minimum backoff after a failed operation, so that fast failures do not dominate the load.
pub(super) const FAILURE_PAUSE: Duration = Duration::from_millis(10);

/// The number of concurrent requests during setup.
const SETUP_CONCURRENCY: usize = 8;
/// The timeout for a transaction that preloads keys.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The values that a watched key takes. The stream ends if the watch fails.
pub(super) type Values = BoxStream<'static, Bytes>;

/// A connection to a server. Clients share a connection by cloning it.
#[derive(Clone)]
pub(super) enum Connection {
    /// The Rust client, and the consistency to use for reads.
    Rust(Client, Consistency),
    /// Plain gRPC calls and their timeout.
    Plain(PlainClient, Duration),
    /// Plain gRPC calls to etcd, and their timeout.
    Etcd(EtcdClient, Duration),
}

impl Connection {
    /// Puts a key.
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), ErrorKind> {
        match self {
            Connection::Rust(client, _) => Ok(client.put(key, value).await.map(drop)?),
            Connection::Plain(client, limit) => within(*limit, client.put(key, value)).await,
            Connection::Etcd(client, limit) => within(*limit, client.put(key, value)).await,
        }
    }

    /// Reads a key. Fails if the key does not exist.
    pub async fn get(&mut self, key: Bytes) -> Result<(), ErrorKind> {
        let is_found = match self {
            Connection::Rust(client, Consistency { level, route }) => {
                client.get(key).at(*level).route(*route).await?.kv.is_some()
            }
            Connection::Plain(client, limit) => within(*limit, client.get(key)).await?,
            Connection::Etcd(client, limit) => within(*limit, client.get(key)).await?,
        };
        if is_found { Ok(()) } else { Err(NOT_FOUND) }
    }

    /// Updates a key in a transaction. Fails if the key does not exist.
    pub async fn put_existing(&mut self, key: Bytes, value: Bytes) -> Result<(), ErrorKind> {
        self.txn(vec![(key, value)], true).await
    }

    /// Puts several keys in one transaction.
    pub async fn put_batch(&mut self, pairs: Vec<(Bytes, Bytes)>) -> Result<(), ErrorKind> {
        self.txn(pairs, false).await
    }

    async fn txn(&mut self, pairs: Vec<(Bytes, Bytes)>, must_exist: bool) -> Result<(), ErrorKind> {
        let has_succeeded = match self {
            Connection::Rust(client, _) => {
                let txn = put_txn(pairs, must_exist);
                client.txn_with(txn, CallOptions::default()).await?.result.succeeded
            }
            Connection::Plain(client, limit) => {
                within(*limit, client.txn(put_txn(pairs, must_exist))).await?
            }
            Connection::Etcd(client, limit) => within(*limit, client.put_all(pairs, must_exist)).await?,
        };
        if has_succeeded { Ok(()) } else { Err(NOT_FOUND) }
    }

    /// Scans a range. Fails unless it contains exactly `expected` keys.
    pub async fn scan(&self, keys: KeyRange, expected: u64) -> Result<(), ErrorKind> {
        let Connection::Rust(client, consistency) = self else { return Err(ErrorKind::new("invalid")) };
        let scan = Scan { keys, revision: 0, keys_only: false };
        let mut chunks = client.scan(scan, *consistency, CallOptions::default()).await?.chunks;
        let mut found = 0;
        while let Some(chunk) = chunks.next().await {
            found += chunk?.len() as u64;
        }
        if found == expected { Ok(()) } else { Err(NOT_FOUND) }
    }

    /// Grants a lease.
    pub async fn grant(&mut self, ttl: Duration) -> Result<LeaseId, ErrorKind> {
        if let Connection::Etcd(client, limit) = self {
            return within(*limit, client.grant(ttl)).await.map(i64::cast_unsigned);
        }

        let grant = Grant { id: 0, ttl, session: false };
        Ok(self.client()?.grant(grant, CallOptions::default()).await?.result.id)
    }

    /// Renews a lease. Fails if it has expired.
    pub async fn renew(&mut self, lease: LeaseId) -> Result<(), ErrorKind> {
        if let Connection::Etcd(client, limit) = self {
            let is_found = within(*limit, client.renew(lease.cast_signed())).await?;
            return if is_found { Ok(()) } else { Err(NOT_FOUND) };
        }

        Ok(self.client()?.keep_alive(lease, CallOptions::default()).await.map(drop)?)
    }

    /// Watches a key, and waits until the watch is created.
    pub async fn watch(&mut self, key: Bytes, limit: Duration) -> Result<Values, BenchError> {
        let late = |_| Error::Deadline { waiting_for: "a watch".into(), maybe_committed: false };
        timeout(limit, self.create_watch(key)).await.map_err(late)?
    }

    async fn create_watch(&mut self, key: Bytes) -> Result<Values, BenchError> {
        if let Connection::Etcd(client, _) = self {
            return client.watch(key).await.map_err(|error| BenchError::Etcd(error.name));
        }

        let mut updates = self.client()?.watch(key).await?;
        if !matches!(updates.try_next().await?, Some(WatchUpdate::Created(_))) {
            return Err(Error::Protocol("the watch did not start with a Created update".into()).into());
        }

        let events = updates.take_while(|update| ready(update.is_ok())).flat_map(|update| match update {
            Ok(WatchUpdate::Events { events, .. }) => stream::iter(events),
            _ => stream::iter(Vec::new()),
        });
        Ok(events.map(|event| event.kv.value).boxed())
    }

    /// Returns a connector that opens pipelines to the same member. `None` unless the driver is
    /// [`Driver::Plain`].
    pub fn pipeline_connector(&self) -> Option<PipelineConnector> {
        match self {
            Connection::Plain(client, limit) => Some(client.pipeline_connector(*limit)),
            _ => None,
        }
    }

    /// Returns the Rust client.
    ///
    /// # Errors
    /// `Invalid` for other drivers. [`Options::validate`] rejects workloads that need the Rust
    /// client but use another driver.
    pub fn client(&self) -> Result<&Client, Error> {
        match self {
            Connection::Rust(client, _) => Ok(client),
            _ => Err(Error::Invalid("this workload needs the Rust client".into())),
        }
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, ErrorKind>>,
) -> Result<T, ErrorKind> {
    timeout(limit, call).await.unwrap_or(Err(DEADLINE))
}

/// Returns a transaction that puts all pairs. If `must_exist` is set, it checks that the first key
/// exists.
fn put_txn(pairs: Vec<(Bytes, Bytes)>, must_exist: bool) -> Txn {
    let first = pairs.first().filter(|_| must_exist);
    let compares = first.map(|(key, _)| Compare::exists(key.clone())).into_iter().collect();
    let then_ops = pairs.into_iter().map(|(key, value)| Op::put(key, value)).collect();
    Txn { compares, then_ops, else_ops: Vec::new() }
}

/// Creates the connections for a run, spread evenly over the members that can serve the workload.
///
/// # Errors
/// Fails if an endpoint is malformed or no member matches the route. The route is not checked for
/// the Rust client, which discovers members later.
pub(super) async fn connect(
    options: &Options,
    credentials: Option<&Credentials>,
) -> Result<Vec<Connection>, BenchError> {
    let count = 0..options.connections() as usize;
    let limit = options.load.timeout;
    match options.driver {
        Driver::Rust | Driver::Retrying => {
            if credentials.is_some() {
                // A wrong password fails here once, instead of in every operation.
                setup_client(options, credentials)?.token().await?;
            }
            count.map(|number| connect_rust(options, credentials, number)).collect()
        }
        Driver::Plain => {
            let client = setup_client(options, credentials)?;
            let token = client.token().await?;
            let members = members::of_quorate(&client, limit).await?;
            let addresses = members::choose(&members, options)?;
            let connect = |address: &str| {
                Ok(Connection::Plain(PlainClient::new(address, token.as_ref(), options.consistency)?, limit))
            };
            count.map(|number| connect(&addresses[number % addresses.len()])).collect()
        }
        Driver::Etcd => {
            let token = etcd::token(&options.endpoints, credentials, limit).await?;
            let members = members::of_etcd(&options.endpoints, token.as_ref(), limit).await?;
            let addresses = members::choose(&members, options)?;
            let is_serializable = options.consistency.level == Level::Eventual;
            let connect = |address: &str| {
                Ok(Connection::Etcd(EtcdClient::new(address, token.as_ref(), is_serializable)?, limit))
            };
            count.map(|number| connect(&addresses[number % addresses.len()])).collect()
        }
    }
}

/// Creates a Rust client. If every member can serve the workload, each client is given a single endpoint, so
/// that the connections are spread evenly.
fn connect_rust(
    options: &Options,
    credentials: Option<&Credentials>,
    number: usize,
) -> Result<Connection, BenchError> {
    let is_read_only = matches!(options.workload, Workload::Get | Workload::Scan);
    let is_retrying = options.driver == Driver::Retrying;
    let may_use_any = options.consistency.route == Route::Any && !options.is_served_by_leader();
    let endpoints = if is_read_only && may_use_any && !is_retrying && !options.endpoints.is_empty() {
        vec![options.endpoints[number % options.endpoints.len()].clone()]
    } else {
        options.endpoints.clone()
    };
    let mut builder =
        ClientBuilder::new(endpoints).tls(options.tls.clone()).credentials(credentials.cloned());
    builder = builder.timeout(options.load.timeout).sessions(is_retrying);
    if !is_retrying {
        builder = builder.retry_budget(0);
    }
    Ok(Connection::Rust(builder.build()?, options.consistency))
}

/// Creates a Rust client for setting up a run, with retries and a long timeout.
fn setup_client(options: &Options, credentials: Option<&Credentials>) -> Result<Client, BenchError> {
    let builder = ClientBuilder::new(options.endpoints.clone()).tls(options.tls.clone());
    Ok(builder.credentials(credentials.cloned()).timeout(LOAD_TIMEOUT).build()?)
}

/// Makes each Rust client discover the leader before the run starts, and the followers too if reads are
/// routed to them. Errors are ignored, because they will surface again during the run.
pub(super) async fn find_members(options: &Options, connections: &[Connection], threads: &Threads) {
    let needs_roles = options.consistency.route == Route::Follower;
    let find = |(number, client): (usize, Client)| {
        let options = CallOptions { timeout: Some(options.load.timeout), ..CallOptions::default() };
        threads.run_on(number, async move {
            let _ = client.members(options.clone()).await;
            for endpoint in client.endpoints().iter().filter(|_| needs_roles) {
                let _ = client.status(endpoint, options.clone()).await;
            }
        })
    };
    let clients = connections
        .iter()
        .enumerate()
        .filter_map(|(number, connection)| Some((number, connection.client().ok()?.clone())));
    stream::iter(clients).map(find).buffer_unordered(SETUP_CONCURRENCY).for_each(|_| ready(())).await;
}

/// Writes all keys of a run. Uses the given connection for etcd, and a separate client for Quorate.
///
/// # Errors
/// Fails if a key cannot be written.
pub(super) async fn load_keys(
    options: Options,
    credentials: Option<Credentials>,
    first: Option<Connection>,
) -> Result<(), BenchError> {
    let connection = match first {
        Some(connection @ Connection::Etcd(..)) => connection,
        _ => Connection::Rust(setup_client(&options, credentials.as_ref())?, Consistency::default()),
    };
    if let Ok(client) = connection.client() {
        // Use the short timeout to fail fast if no member answers.
        let options = CallOptions { timeout: Some(options.load.timeout), ..CallOptions::default() };
        client.members(options).await?;
    }
    let keys = Arc::new(Keys::new(&options.data));
    let batch_puts = options.data.batch_puts();
    let puts = (0..options.data.keys).step_by(batch_puts as usize).map(|first| {
        let count = batch_puts.min(options.data.keys - first);
        let (mut connection, keys) = (connection.clone(), keys.clone());
        async move { connection.put_batch(keys.batch(first, count, &mut Random::new(first))).await }
    });
    let loaded = stream::iter(puts).buffer_unordered(SETUP_CONCURRENCY).try_collect::<()>().await;
    loaded.map_err(|ErrorKind { name: kind, .. }| BenchError::Load(kind))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_watch_on_a_silent_server_is_counted_as_a_timeout() {
        let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = silent.local_addr().expect("an address").to_string();
        let limit = Duration::from_millis(50);
        let mut connection =
            Connection::Etcd(EtcdClient::new(&address, None, false).expect("a client"), limit);

        let watch = connection.watch(Bytes::from_static(b"key"), limit);
        let opened = timeout(Duration::from_secs(30), watch).await.expect("the watch gives up");
        assert_eq!(opened.err().map(ErrorKind::from), Some(DEADLINE));
    }
}
