//! gRPC calls with one request, directly over HTTP/2. The benchmark often competes with the servers for CPU time, so this
//! client avoids queues, per-call tasks and middleware.
//!
//! Compression, keep-alives, deadlines and metadata other than a token are not supported. Dropping a call resets its
//! stream.

use std::{fmt::Display, future::poll_fn, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use h2::{
    RecvStream,
    client::{Builder, SendRequest},
};
use http::{
    HeaderMap, HeaderValue, Request, Response, Version,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, TE},
    response::Parts,
    uri::Authority,
};
use prost::Message;
use quorate_common::env::{CONNECT_TIMEOUT, Net, Tcp};
use quorate_types::Secret;
use tokio::{sync::Mutex, time::timeout};
use tonic::Status;

use crate::bench::BenchError;

/// The per-stream and per-connection flow-control windows, in bytes. They are large enough that
/// small answers never stall.
const ANSWER_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 64 << 20;

/// The prefix of a gRPC message: one byte for compression and four for the length.
const PREFIX_BYTES: usize = 5;

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Calls methods on one connection. It connects on the first call, and again after the connection
/// has failed. Clones share the connection, which runs on the runtime of the call that opened it.
#[derive(Clone)]
pub(super) struct UnaryClient {
    connection: Arc<SharedConnection>,
    /// This clone's cached handle to the connection, which avoids taking the lock on every call.
    requests: Option<SendRequest<Bytes>>,
    token: Option<HeaderValue>,
}

/// A gRPC method, represented by its request headers.
#[derive(Clone)]
pub(super) struct Method(Arc<Request<()>>);

struct SharedConnection {
    address: Authority,
    open: Mutex<Option<SendRequest<Bytes>>>,
}

impl UnaryClient {
    /// # Errors
    /// `Invalid` if the address is not of the form `host:port`.
    pub fn new(address: &str) -> Result<UnaryClient, BenchError> {
        let invalid = |error| BenchError::Invalid(format!("{address:?} is not a valid address: {error}"));
        let address = address.parse::<Authority>().map_err(invalid)?;
        let connection = SharedConnection { address, open: Mutex::new(None) };
        Ok(UnaryClient { connection: Arc::new(connection), requests: None, token: None })
    }

    /// Sends `token` with the methods that are created from now on.
    ///
    /// # Errors
    /// `Invalid` if the token cannot be sent in a header.
    pub fn with_token(self, token: Option<&Secret>) -> Result<UnaryClient, BenchError> {
        let token = token.map(|token| HeaderValue::from_str(token.expose())).transpose();
        let token = token.map_err(|_| BenchError::Invalid("the token is not printable ASCII".into()))?;
        Ok(UnaryClient { token, ..self })
    }

    pub fn token(&self) -> Option<&HeaderValue> {
        self.token.as_ref()
    }

    /// Returns the method with a path such as `/package.Service/Method`.
    ///
    /// # Errors
    /// `Invalid` if the path is malformed.
    pub fn method(&self, path: &str) -> Result<Method, BenchError> {
        let request =
            Request::post(format!("http://{}{path}", self.connection.address)).version(Version::HTTP_2);
        let request = self.token.iter().fold(request, |request, token| request.header(AUTHORIZATION, token));
        let request = request.header(TE, "trailers").header(CONTENT_TYPE, "application/grpc").body(());
        let invalid = |error| BenchError::Invalid(format!("{path:?} is not a valid method: {error}"));
        Ok(Method(Arc::new(request.map_err(invalid)?)))
    }

    /// The address of the server, `host:port`.
    pub fn address(&self) -> &str {
        self.connection.address.as_str()
    }

    /// Calls a method.
    ///
    /// # Errors
    /// Returns the status from the server, `Unavailable` if the connection fails, or `Internal` if
    /// the response is not valid gRPC.
    pub async fn call<A: Message + Default>(
        &mut self,
        method: &Method,
        message: &impl Message,
    ) -> Result<A, Status> {
        let (head, body) = self.send(method, message, true).await?.into_parts();
        receive(&head, body).await
    }

    /// Sends one message to a streaming method, and returns its answers. They end at the first error.
    ///
    /// # Errors
    /// `Unavailable` if the connection fails.
    pub async fn subscribe<A: Message + Default + 'static>(
        &mut self,
        method: &Method,
        message: &impl Message,
    ) -> Result<BoxStream<'static, A>, Status> {
        let body = self.send(method, message, false).await?.into_body();

        let answers = stream::unfold((body, BytesMut::new()), |(mut body, mut unread)| async move {
            let answer = next_message(&mut body, &mut unread).await?;
            Some((answer, (body, unread)))
        });
        Ok(answers.boxed())
    }

    /// Sends the first message of a call, and waits for the headers of the answer.
    async fn send(
        &mut self,
        method: &Method,
        message: &impl Message,
        is_last: bool,
    ) -> Result<Response<RecvStream>, Status> {
        let requests = self.requests().await?;
        let head = Request::clone(&method.0);

        let (answer, mut request) = requests.send_request(head, false).map_err(unavailable)?;
        request.send_data(frame(message), is_last).map_err(unavailable)?;
        answer.await.map_err(unavailable)
    }

    /// Waits until the connection accepts another request.
    async fn requests(&mut self) -> Result<&mut SendRequest<Bytes>, Status> {
        if let Some(requests) = &mut self.requests
            && !is_ready(requests).await
        {
            self.requests = None;
        }
        match &mut self.requests {
            Some(requests) => Ok(requests),
            none => Ok(none.insert(self.connection.requests().await?)),
        }
    }
}

impl SharedConnection {
    /// Returns the current connection, or opens a new one if it has failed.
    async fn requests(&self) -> Result<SendRequest<Bytes>, Status> {
        let mut open = self.open.lock().await;
        if let Some(requests) = open.as_mut()
            && is_ready(requests).await
        {
            return Ok(requests.clone());
        }
        let dialled = timeout(CONNECT_TIMEOUT, self.dial()).await;
        let requests = dialled.unwrap_or_else(|late| Err(unavailable(late)))?;
        Ok(open.insert(requests).clone())
    }

    async fn dial(&self) -> Result<SendRequest<Bytes>, Status> {
        let io = Tcp.dial(self.address.to_string()).await.map_err(unavailable)?;
        let mut http2 = Builder::new();
        http2.initial_window_size(ANSWER_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (requests, connection) = http2.enable_push(false).handshake(io).await.map_err(unavailable)?;
        // A connection error is also reported to every call in flight, so it can be ignored here.
        tokio::spawn(async move { drop(connection.await) });
        Ok(requests)
    }
}

/// Waits until the connection accepts another request. Returns false if it has failed or is
/// closing.
async fn is_ready(requests: &mut SendRequest<Bytes>) -> bool {
    poll_fn(|cx| requests.poll_ready(cx)).await.is_ok()
}

fn unavailable(why: impl Display) -> Status {
    Status::unavailable(why.to_string())
}

fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode_raw(&mut frame);
    frame.freeze()
}

/// Returns the answer, or the status if it is an error. The status is in the trailers, or in the
/// headers if there are no trailers.
async fn receive<A: Message + Default>(head: &Parts, mut body: RecvStream) -> Result<A, Status> {
    let answer = read_body(&mut body).await?;
    let trailers = body.trailers().await.map_err(unavailable)?;
    let end = trailers.as_ref().unwrap_or(&head.headers);
    if is_ok(end) {
        return decode(answer);
    }
    let unknown = || Status::internal(format!("the response has no gRPC status: HTTP {}", head.status));
    Err(Status::from_header_map(end).unwrap_or_else(unknown))
}

fn is_ok(end: &HeaderMap) -> bool {
    end.get(&GRPC_STATUS).is_some_and(|status| status == "0")
}

/// Reads the whole body. It usually consists of one frame, which is not copied.
async fn read_body(body: &mut RecvStream) -> Result<Bytes, Status> {
    let Some(first) = next_frame(body).await? else { return Ok(Bytes::new()) };
    let Some(second) = next_frame(body).await? else { return Ok(first) };
    let mut all = BytesMut::from(first);
    all.put(second);
    while let Some(more) = next_frame(body).await? {
        all.put(more);
    }
    Ok(all.freeze())
}

/// Reads a stream's next message. A frame may hold several messages or part of one, so `unread` keeps the rest.
async fn next_message<A: Message + Default>(body: &mut RecvStream, unread: &mut BytesMut) -> Option<A> {
    loop {
        if let Some(mut length) = unread.get(1..PREFIX_BYTES) {
            let end = PREFIX_BYTES + length.get_u32() as usize;
            if unread.len() >= end {
                return decode(unread.split_to(end).freeze()).ok();
            }
        }

        unread.put(next_frame(body).await.ok()??);
    }
}

/// Reads the next data frame and releases its flow-control capacity.
async fn next_frame(body: &mut RecvStream) -> Result<Option<Bytes>, Status> {
    let Some(data) = body.data().await.transpose().map_err(unavailable)? else { return Ok(None) };
    body.flow_control().release_capacity(data.len()).map_err(unavailable)?;
    Ok(Some(data))
}

fn decode<A: Message + Default>(mut answer: Bytes) -> Result<A, Status> {
    let invalid = |why: &dyn Display| Status::internal(format!("malformed response: {why}"));
    let (compressed, length) = match (answer.try_get_u8(), answer.try_get_u32()) {
        (Ok(compressed), Ok(length)) => (compressed, length as usize),
        _ => return Err(invalid(&"it is too short")),
    };
    if compressed != 0 || length != answer.len() {
        return Err(invalid(&"it is not a single uncompressed message"));
    }
    A::decode(answer).map_err(|error| invalid(&error))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use h2::{
        Reason,
        server::{self, SendResponse},
    };
    use tokio::{
        net::{TcpListener, TcpStream},
        sync::Semaphore,
    };
    use tonic::Code;

    use super::*;

    /// A server whose behaviour depends on the method.
    struct Server {
        address: String,
        connections: Arc<AtomicUsize>,
        /// Gains a permit when a call that gets no answer arrives, and another when the client resets it.
        silent_calls: Arc<Semaphore>,
    }

    impl Server {
        async fn start() -> Server {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("a valid address").to_string();
            let connections = Arc::new(AtomicUsize::new(0));
            let silent_calls = Arc::new(Semaphore::new(0));
            let (counter, silent) = (connections.clone(), silent_calls.clone());
            tokio::spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    counter.fetch_add(1, Ordering::Relaxed);
                    tokio::spawn(serve(socket, silent.clone()));
                }
            });
            Server { address, connections, silent_calls }
        }

        fn client(&self) -> UnaryClient {
            UnaryClient::new(&self.address).expect("a valid address")
        }
    }

    async fn serve(socket: TcpStream, silent: Arc<Semaphore>) {
        let mut connection = server::handshake(socket).await.expect("a handshake");
        while let Some(Ok((request, respond))) = connection.accept().await {
            let (head, body) = request.into_parts();
            assert_eq!(
                (&head.headers[TE], &head.headers[CONTENT_TYPE]),
                (&"trailers".parse().expect("a value"), &"application/grpc".parse().expect("a value"))
            );
            match head.uri.path() {
                "/test/Break" => return,
                "/test/Silent" => drop(tokio::spawn(wait_for_reset(respond, silent.clone()))),
                path => drop(tokio::spawn(answer(path.to_owned(), body, respond))),
            }
        }
    }

    async fn wait_for_reset(mut respond: SendResponse<Bytes>, silent: Arc<Semaphore>) {
        silent.add_permits(1);
        let reset = poll_fn(|cx| respond.poll_reset(cx)).await;
        assert_eq!(reset.expect("a reset"), Reason::CANCEL);
        silent.add_permits(1);
    }

    async fn answer(path: String, mut body: RecvStream, mut respond: SendResponse<Bytes>) {
        let request = read_body(&mut body).await.expect("a request");
        let end = |status: &'static str| {
            HeaderMap::from_iter([(GRPC_STATUS.clone(), status.parse().expect("a value"))])
        };
        let mut head = Response::new(());
        match path.as_str() {
            "/test/HeadersOnly" => {
                *head.headers_mut() = end("8");
                respond.send_response(head, true).expect("sent");
            }
            "/test/NotGrpc" => {
                *head.status_mut() = http::StatusCode::NOT_FOUND;
                respond.send_response(head, true).expect("sent");
            }
            path => {
                let mut stream = respond.send_response(head, false).expect("sent");
                let pieces = if path == "/test/Pieces" { request.len() } else { 1 };
                for piece in request.chunks(request.len().div_ceil(pieces)) {
                    stream.send_data(Bytes::copy_from_slice(piece), false).expect("sent");
                }
                stream.send_trailers(end(if path == "/test/Refuse" { "11" } else { "0" })).expect("sent");
            }
        }
    }

    async fn call(client: &mut UnaryClient, path: &str) -> Result<String, Code> {
        let method = client.method(path).expect("a path");
        client.call(&method, &"hello".to_owned()).await.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn the_status_is_read_from_the_trailers() {
        let server = Server::start().await;
        let mut client = server.client();
        assert_eq!(call(&mut client, "/test/Echo").await, Ok("hello".into()));
        assert_eq!(call(&mut client, "/test/Pieces").await, Ok("hello".into()));
        assert_eq!(call(&mut client, "/test/Refuse").await, Err(Code::OutOfRange));
        assert_eq!(server.connections.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn the_status_of_an_empty_response_is_read_from_the_headers() {
        let mut client = Server::start().await.client();
        assert_eq!(call(&mut client, "/test/HeadersOnly").await, Err(Code::ResourceExhausted));
        assert_eq!(call(&mut client, "/test/NotGrpc").await, Err(Code::Internal));
    }

    #[tokio::test]
    async fn clones_share_the_connection_that_replaces_a_failed_one() {
        let server = Server::start().await;
        let (mut one, mut other) = (server.client(), server.client());
        other.connection = one.connection.clone();
        assert_eq!(call(&mut one, "/test/Echo").await, Ok("hello".into()));
        assert_eq!(call(&mut other, "/test/Break").await, Err(Code::Unavailable));
        assert_eq!(call(&mut one, "/test/Echo").await, Ok("hello".into()));
        assert_eq!(call(&mut other, "/test/Echo").await, Ok("hello".into()));
        assert_eq!(server.connections.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_refused_connection_is_reported_as_unavailable() {
        let mut client = UnaryClient::new("127.0.0.1:1").expect("a valid address");
        assert_eq!(call(&mut client, "/test/Echo").await, Err(Code::Unavailable));
        assert!(UnaryClient::new("not an address").is_err());
    }

    #[tokio::test]
    async fn a_dropped_call_leaves_the_connection_open() {
        let server = Server::start().await;
        let mut client = server.client();
        tokio::select! {
            answer = call(&mut client, "/test/Silent") => panic!("{answer:?}"),
            arrived = server.silent_calls.acquire() => arrived.expect("a call").forget(),
        }
        let _reset = server.silent_calls.acquire().await.expect("a reset");
        assert_eq!(call(&mut client, "/test/Echo").await, Ok("hello".into()));
        assert_eq!(server.connections.load(Ordering::Relaxed), 1);
    }
}
