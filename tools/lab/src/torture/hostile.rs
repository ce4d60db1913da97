//! Hostile clients that try to exhaust a member's connections, memory and permits.
//!
//! They have no credentials, so with TLS they get no further than the handshake.

use std::time::Duration;

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, join_all, select_all},
};
use h2::{
    Reason, SendStream,
    client::{ResponseFuture, SendRequest},
};
use http::Request;
use prost::Message;
use quorate_client::pb::v1::{self, keys::Of, pipeline_call, watch_request};
use quorate_common::env::BoxIo;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

/// Why an attack was interrupted. The member may have closed the connection or may be down.
type Interrupted = Box<dyn std::error::Error + Send + Sync>;

/// Prefix of the keys that hostile clients read. Their values are large.
pub const BLOBS: &str = "hostile/";

/// The number of idle connections opened to each port.
pub const SILENT_CONNECTIONS: usize = 200;

/// The number of stuck calls on a connection: `send_half` opens this many in total, and `read_nothing` this
/// many per method.
const STUCK_CALLS: usize = 40;

/// The number of clients that repeatedly read all the large values.
const GREEDY_CLIENTS: usize = 4;

/// How long a client leaves its calls stuck before it opens new ones.
const STUCK_TIME: Duration = Duration::from_secs(2);

/// Pause before an attack is repeated.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs all attacks against a member concurrently until the future is dropped.
pub async fn attack(client_addr: &str, peer_addr: &str) -> ! {
    let mut attacks: Vec<BoxFuture<'_, !>> = vec![
        repeat(|| stay_silent(client_addr)).boxed(),
        repeat(|| stay_silent(peer_addr)).boxed(),
        repeat(|| send_half(client_addr)).boxed(),
        repeat(|| read_nothing(client_addr)).boxed(),
        repeat(|| cancel_calls(client_addr)).boxed(),
    ];
    attacks.extend((0..GREEDY_CLIENTS).map(|_| repeat(|| read_everything(client_addr)).boxed()));
    select_all(attacks).await.0
}

/// Repeats an attack. Failures are ignored, since the member may be down or defending itself.
async fn repeat<F: Future<Output = Result<(), Interrupted>>>(attack: impl Fn() -> F) -> ! {
    loop {
        let _ = attack().await;
        sleep(PAUSE).await;
    }
}

async fn stay_silent(addr: &str) -> Result<(), Interrupted> {
    let connections = join_all((0..SILENT_CONNECTIONS).map(|_| TcpStream::connect(addr))).await;
    sleep(STUCK_TIME).await;
    drop(connections);
    Ok(())
}

/// Sends large messages but withholds their last bytes.
async fn send_half(addr: &str) -> Result<(), Interrupted> {
    let client = RawClient::connect(addr, 65_535).await?;

    let value = Bytes::from(vec![0; 1 << 20]);
    let message = framed(&v1::PutRequest { key: BLOBS.into(), value, ..Default::default() });
    let half = message.slice(..message.len() - 100);

    // The calls are kept, because dropping one would cancel it.
    let mut calls = Vec::new();
    for method in ["Kv/Put", "Kv/Pipeline", "Lease/KeepAlive", "Watch/Watch"] {
        for _ in 0..STUCK_CALLS / 4 {
            let (answer, mut stream) = client.open(method).await?;
            stream.send_data(half.clone(), false)?;
            calls.push((answer, stream));
        }
    }

    sleep(STUCK_TIME).await;
    Ok(())
}

/// Requests large answers and never reads them.
async fn read_nothing(addr: &str) -> Result<(), Interrupted> {
    let client = RawClient::connect(addr, 0).await?;

    let range = range_of_blobs();
    let call = v1::PipelineCall {
        id: 1,
        request: Some(pipeline_call::Request::Range(range.clone())),
        ..Default::default()
    };
    let watch = v1::WatchCreate { keys: blobs(), start_revision: 1, ..Default::default() };
    let watch = v1::WatchRequest { request: Some(watch_request::Request::Create(watch)) };

    // The answers are kept, because dropping one would cancel its call.
    let mut unread = Vec::new();
    for _ in 0..STUCK_CALLS {
        unread.push(client.ask("Kv/Range", &range).await?);
        unread.push(client.ask("Kv/Scan", &scan_of_blobs()).await?);
        unread.push(client.ask("Kv/Pipeline", &v1::PipelineRequest { calls: vec![call.clone()] }).await?);
        unread.push(client.ask("Watch/Watch", &watch).await?);
    }

    sleep(STUCK_TIME).await;
    Ok(())
}

/// Cancels expensive calls right after they are sent.
async fn cancel_calls(addr: &str) -> Result<(), Interrupted> {
    let client = RawClient::connect(addr, 65_535).await?;
    let range = framed(&range_of_blobs());
    for _ in 0..100 {
        let (_, mut stream) = client.open("Kv/Range").await?;
        stream.send_data(range.clone(), true)?;
        stream.send_reset(Reason::CANCEL);
    }
    Ok(())
}

/// Reads all large values as fast as the member sends them.
async fn read_everything(addr: &str) -> Result<(), Interrupted> {
    let client = RawClient::connect(addr, 1 << 20).await?;
    for _ in 0..100 {
        let mut answer = client.ask("Kv/Scan", &scan_of_blobs()).await?.await?.into_body();
        // The timeout is needed because a paused member sends nothing.
        while let Some(data) = timeout(STUCK_TIME, answer.data()).await? {
            answer.flow_control().release_capacity(data?.len())?;
        }
    }
    Ok(())
}

fn blobs() -> Option<v1::Keys> {
    Some(v1::Keys { of: Some(Of::Prefix(BLOBS.into())) })
}

fn range_of_blobs() -> v1::RangeRequest {
    let query = Some(v1::RangeQuery { keys: blobs(), ..Default::default() });
    v1::RangeRequest { query, consistency: None }
}

fn scan_of_blobs() -> v1::ScanRequest {
    v1::ScanRequest { keys: blobs(), ..Default::default() }
}

/// A raw HTTP/2 connection that is free to violate gRPC conventions.
pub struct RawClient {
    requests: SendRequest<Bytes>,
}

impl RawClient {
    /// Connects to a member. `window` is the per-stream flow-control window: the number of unread
    /// bytes that the member may send for each answer.
    ///
    /// # Errors
    /// Fails if the member does not accept the connection.
    pub async fn connect(addr: &str, window: u32) -> Result<RawClient, Interrupted> {
        // The benchmark also uses `BoxIo`, so the two share one copy of the HTTP/2 code.
        let stream = BoxIo::new(TcpStream::connect(addr).await?);
        let mut client = h2::client::Builder::new();
        client.initial_window_size(window).max_concurrent_reset_streams(1 << 20);
        let (requests, connection) = client.handshake(stream).await?;
        tokio::spawn(connection.map(drop));
        Ok(RawClient { requests })
    }

    /// Begins a call, such as `Kv/Put`, and leaves its request stream open.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn open(&self, method: &str) -> Result<(ResponseFuture, SendStream<Bytes>), Interrupted> {
        let request = Request::post(format!("http://member/quorate.v1.{method}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        Ok(self.requests.clone().ready().await?.send_request(request, false)?)
    }

    /// Calls a method with one message. Reading the answer is left to the caller.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn ask(&self, method: &str, message: &impl Message) -> Result<ResponseFuture, Interrupted> {
        let (answer, mut stream) = self.open(method).await?;
        stream.send_data(framed(message), true)?;
        Ok(answer)
    }
}

/// Encodes a message with gRPC framing.
pub fn framed(message: &impl Message) -> Bytes {
    let message = message.encode_to_vec();
    [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat().into()
}
