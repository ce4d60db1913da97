//! A connection to etcd's API that fails over between endpoints, and logs in if it has a password.

use std::{
    cell::{Cell, RefCell},
    error::Error as _,
    io, iter,
    sync::Arc,
    time::Duration,
};

use hyper_util::rt::TokioIo;
use prost::Message;
use quorate_client::{Credentials, TlsFiles};
use quorate_common::{
    env::{Net, Tcp, connect_within, resolve_within},
    tls::TlsNet,
};
use quorate_etcd_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use quorate_types::{Secret, input::Address};
use tokio::time::sleep;
use tonic::{
    Code, Request, Response, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint, Uri},
};
use tonic_prost::ProstCodec;

/// The timeout for a request. It allows for a listing of many keys.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for a lookup, a connection and a ping, and the ping interval. Without pings, a partitioned member would look
/// like an idle cluster. etcd hangs up on a client that pings more often than every 5 s.
const SILENCE_MAX: Duration = Duration::from_secs(6);

/// The number of attempts per endpoint. The attempts and the pauses between them take longer than an
/// election.
const ROUNDS: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// The number of logins for one request. Every change to etcd's users can outdate a token.
const LOGINS_MAX: u32 = 3;

/// The largest answer that is accepted.
const ANSWER_BYTES_MAX: usize = 512 << 20;

pub struct Connection {
    channels: Vec<Channel>,
    /// The index of the channel in use.
    current: Cell<usize>,
    credentials: Option<Credentials>,
    token: RefCell<Option<AsciiMetadataValue>>,
}

impl Connection {
    /// Fails if there is no address, or a TLS file cannot be used.
    pub fn new(addresses: &[Address], tls: Option<TlsFiles>) -> Result<Connection, String> {
        if addresses.is_empty() {
            return Err("no address is given: write HOST:PORT".to_owned());
        }
        let net: Arc<dyn Net> = match tls {
            Some(files) => Arc::new(TlsNet::new(Arc::new(Tcp), files)?),
            None => Arc::new(Tcp),
        };
        let channels = addresses.iter().map(|address| channel(net.clone(), address.to_string()));
        let channels = channels.collect::<Result<_, _>>()?;
        Ok(Connection { channels, current: Cell::new(0), credentials: None, token: RefCell::default() })
    }

    /// Logs in with this password whenever the server asks for a new token.
    pub fn with_credentials(self, credentials: Option<Credentials>) -> Connection {
        Connection { credentials, ..self }
    }

    /// Sends this token from now on.
    pub fn set_token(&self, token: &Secret) {
        self.token.replace(token.expose().parse().ok());
    }

    /// Wraps a message in a request with the current token.
    pub fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        if let Some(token) = self.token.borrow().clone() {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Sends a request that is safe to repeat. Tries the next endpoint after a failure.
    pub async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let Some((user, password)) = self.credentials.as_ref().and_then(Credentials::as_password) else {
            return self.send(path, request).await;
        };
        let mut logins_left = LOGINS_MAX;
        loop {
            match self.send(path, request.clone()).await {
                Err(status) if logins_left > 0 && self.needs_login(&status) => logins_left -= 1,
                answer => return answer,
            }
            let login = AuthenticateRequest { name: user.into(), password: password.expose().into() };
            // Some versions of etcd refuse even a login if it comes with an outdated token.
            self.token.take();
            let answer: AuthenticateResponse = self.send("/etcdserverpb.Auth/Authenticate", login).await?;
            self.set_token(&answer.token.into());
        }
    }

    /// Recognizes a missing, expired or outdated token by the texts that etcd's own client looks for. Without a
    /// token, etcd may also have judged the request by the certificate.
    fn needs_login(&self, status: &Status) -> bool {
        let texts = ["invalid auth token", "user name is empty", "revision of auth store is old"];
        texts.iter().any(|text| status.message().ends_with(text))
            || status.code() == Code::PermissionDenied && self.token.borrow().is_none()
    }

    async fn send<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut attempts_left = ROUNDS * self.channels.len();
        loop {
            let used = self.current.get();
            attempts_left -= 1;
            let mut request = self.request(request.clone());
            request.set_timeout(TIMEOUT);
            let path = PathAndQuery::from_static(path);
            let attempt =
                async { self.grpc().await?.unary(request, path, ProstCodec::<Q, A>::default()).await };
            match attempt.await {
                Err(status) if !is_refusal(&status) && attempts_left > 0 => {
                    self.current.set((used + 1) % self.channels.len());
                    sleep(RETRY_PAUSE).await;
                }
                answer => return answer.map(Response::into_inner),
            }
        }
    }

    /// Returns a client for the endpoint in use.
    pub async fn grpc(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc =
            Grpc::new(self.channels[self.current.get()].clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok(grpc)
    }
}

fn channel(net: Arc<dyn Net>, address: String) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|_| format!("{address:?} is not an address: write HOST:PORT"))?;
    let endpoint = endpoint.http2_keep_alive_interval(SILENCE_MAX).keep_alive_timeout(SILENCE_MAX);
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let (net, address) = (net.clone(), address.clone());
        async move {
            // The error of a failed lookup has no kind of its own.
            let hosts = resolve_within(SILENCE_MAX, &*net, address).await;
            let hosts = hosts.map_err(|error| io::Error::new(io::ErrorKind::NotFound, error))?;
            connect_within(SILENCE_MAX, net.dial_any(&hosts)).await.map(|(_, io)| TokioIo::new(io))
        }
    })))
}

/// Whether the server has refused the request, as every other member would.
pub fn is_refusal(status: &Status) -> bool {
    use Code::{
        FailedPrecondition, InvalidArgument, OutOfRange, PermissionDenied, Unauthenticated, Unimplemented,
    };
    let codes =
        [FailedPrecondition, InvalidArgument, OutOfRange, PermissionDenied, Unauthenticated, Unimplemented];
    codes.contains(&status.code()) && status.source().is_none()
}

/// Returns the innermost cause of a failure. The outer ones only say "transport error".
pub fn cause(status: &Status) -> String {
    let innermost = iter::successors(status.source(), |cause| (*cause).source()).last();
    innermost.map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Returns the kind of the I/O error behind a failure. An unknown host name is `NotFound`, and a TLS error is
/// `InvalidData`.
pub fn io_kind(status: &Status) -> Option<io::ErrorKind> {
    let mut causes = iter::successors(status.source(), |cause| (*cause).source());
    causes.find_map(|cause| cause.downcast_ref()).map(io::Error::kind)
}
