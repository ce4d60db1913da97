//! Tests the transport with raw HTTP/2 clients, which can behave in ways that gRPC libraries rarely
//! or never do.

use std::{
    future::{Ready, ready},
    sync::atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture, stream};
use h2::client::SendRequest;
use http_body::Body as _;
use tokio::{
    io::{AsyncReadExt, DuplexStream, duplex},
    time::Instant,
};

use super::*;

const MIB: usize = 1 << 20;

pub(super) const SETTINGS: Settings = Settings {
    calls_max: 1024,
    message_bytes_max: 4 * MIB,
    ping_interval: Duration::from_secs(10),
    ping_timeout: Duration::from_secs(5),
    pauses: None,
    http1: true,
    tls: None,
};

type Answer = Result<Response<Body>, !>;

/// Serves one connection with `service`. Returns the client end.
fn served<F>(
    bytes_max: usize,
    service: impl Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
) -> (DuplexStream, Arc<Connections>)
where
    F: Future<Output = Answer> + Send + 'static,
{
    let (client, server) = duplex(64 << 10);
    let limits = Limits { connections_max: 4, bytes_name: "limits.test", bytes_max };
    let connections = Connections::new(&limits);
    let incoming = stream::iter([Ok(server)]).chain(stream::pending());
    let service = tower::service_fn(service);
    tokio::spawn(serve(connections.clone(), SETTINGS, service, incoming, CancellationToken::new()));
    (client, connections)
}

/// Opens an HTTP/2 connection with the given receive window.
async fn connect(io: DuplexStream, window: u32) -> SendRequest<Bytes> {
    let mut client = h2::client::Builder::new();
    client.initial_window_size(window).initial_connection_window_size(window.max(65_535));
    // Make the client remember all cancelled streams, so that it ignores late responses instead of resetting
    // the streams again.
    client.max_concurrent_reset_streams(1 << 20);
    let (requests, connection) = client.handshake(io).await.expect("HTTP/2");
    tokio::spawn(connection.map(drop));
    requests
}

fn post() -> Request<()> {
    Request::post("http://member/quorate.test").body(()).expect("a request")
}

/// Starts a call and leaves its request open.
async fn open(requests: &SendRequest<Bytes>) -> (h2::client::ResponseFuture, h2::SendStream<Bytes>) {
    requests.clone().ready().await.expect("open").send_request(post(), false).expect("sent")
}

/// A gRPC message of zeros.
fn message(length: usize) -> Bytes {
    let mut message = vec![0; 5 + length];
    message[1..5].copy_from_slice(&(length as u32).to_be_bytes());
    message.into()
}

pub(super) fn done() -> Ready<Answer> {
    ready(Ok(Response::new(Body::empty())))
}

/// Reads a request to its end, and returns its size or the error.
async fn read(mut body: Body) -> Result<usize, tonic::Status> {
    let mut size = 0;
    while let Some(frame) = std::future::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx)).await {
        size += frame?.into_data().map_or(0, |data| data.len());
    }
    Ok(size)
}

/// Asserts that the connection is still usable by sending an empty request.
async fn assert_open(requests: &SendRequest<Bytes>) {
    let (answer, _) = requests.clone().ready().await.expect("open").send_request(post(), true).expect("sent");
    assert_eq!(answer.await.expect("an answer").status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_closed() {
    let (mut client, connections) = served(64 * MIB, |_| done());
    let mut greeting = Vec::new();
    client.read_to_end(&mut greeting).await.expect("closed");
    assert_eq!(connections.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_http1_client_may_sleep_between_requests_but_not_within_its_headers() {
    use tokio::io::AsyncWriteExt;
    let (mut client, connections) = served(64 * MIB, |_| done());
    let mut answer = [0; 15];
    for _ in 0..2 {
        client.write_all(b"GET /livez HTTP/1.1\r\nhost: member\r\n\r\n").await.expect("sent");
        client.read_exact(&mut answer).await.expect("an answer");
        assert_eq!(&answer, b"HTTP/1.1 200 OK");
        let mut rest = [0; 1];
        let mut end = Vec::new();
        while !end.ends_with(b"\r\n\r\n") {
            client.read_exact(&mut rest).await.expect("the headers");
            end.extend(rest);
        }
        sleep(Duration::from_secs(1000)).await;
    }

    let began = Instant::now();
    client.write_all(b"GET /livez HTTP/1.1\r\n").await.expect("sent");
    sleep(Duration::from_secs(40)).await;
    client.write_all(b"host: member\r\n").await.expect("sent");
    client.read_to_end(&mut Vec::new()).await.expect("closed");
    assert_eq!(began.elapsed().as_secs(), 60);
    assert_eq!(connections.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_ignores_pings_is_disconnected() {
    use tokio::io::AsyncWriteExt;
    let (mut client, _connections) = served(64 * MIB, |_| done());
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("written");
    let began = Instant::now();
    client.read_to_end(&mut Vec::new()).await.expect("closed");
    assert_eq!(began.elapsed(), SETTINGS.ping_interval + SETTINGS.ping_timeout);
}

#[tokio::test(start_paused = true)]
async fn a_call_may_have_a_list_as_its_authority() {
    use tokio::io::AsyncWriteExt;
    let (mut client, _connections) = served(64 * MIB, |_| done());
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("written");
    client.write_all(b"\0\0\x0c\x01\x05\0\0\0\x01\x83\x86\x84\x41\x07a:1,b:2").await.expect("written");
    let mut frames = Vec::new();
    client.read_to_end(&mut frames).await.expect("closed after a ping");
    let status_200 = b"\0\0\x01\x01\x05\0\0\0\x01\x88";
    assert!(frames.windows(status_200.len()).any(|frame| frame == status_200), "{frames:?}");
}

/// By default, HTTP/2 libraries treat many cancelled calls as an attack and close the connection.
#[tokio::test]
async fn thousands_of_cancelled_calls_do_not_close_the_connection() {
    let (client, connections) = served(64 * MIB, |request: Request<Body>| -> BoxFuture<'static, Answer> {
        match request.headers().contains_key("slow") {
            true => std::future::pending().boxed(),
            false => done().boxed(),
        }
    });
    let requests = connect(client, 65_535).await;
    for _ in 0..5000 {
        let mut slow = post();
        slow.headers_mut().insert("slow", http::HeaderValue::from_static("yes"));
        let (_, mut stream) =
            requests.clone().ready().await.expect("open").send_request(slow, false).expect("sent");
        stream.send_reset(h2::Reason::CANCEL);
    }
    assert_open(&requests).await;
    while connections.memory().held() > 0 {
        tokio::task::yield_now().await;
    }
}

/// Each message is a separate frame. Unread frames must neither close the connection nor use more
/// memory than is accounted for.
#[tokio::test]
async fn small_messages_wait_until_they_are_read() {
    const STREAMS: usize = 10;
    const MESSAGES: usize = 10_000;
    static READ: AtomicUsize = AtomicUsize::new(0);
    let start = CancellationToken::new();
    let started = start.clone();
    let (client, connections) = served(64 * MIB, move |request: Request<Body>| {
        let started = started.clone();
        async move {
            if !request.body().is_end_stream() {
                started.cancelled().await;
                READ.fetch_add(read(request.into_body()).await.expect("complete"), Ordering::Relaxed);
            }
            done().await
        }
    });
    let requests = connect(client, 65_535).await;
    let mut answers = Vec::new();
    let mut streams = Vec::new();
    for _ in 0..STREAMS {
        let (answer, stream) = open(&requests).await;
        answers.push(answer);
        streams.push(stream);
    }
    for _ in 0..MESSAGES {
        for stream in &mut streams {
            stream.send_data(message(2), false).expect("sent");
        }
        // Let the connection write these frames before queueing more.
        tokio::task::yield_now().await;
    }
    assert_open(&requests).await;
    assert!(connections.memory().held() < 2 * MIB, "{} bytes", connections.memory().held());
    start.cancel();
    for stream in &mut streams {
        stream.send_data(Bytes::new(), true).expect("sent");
    }
    for answer in answers {
        assert_eq!(answer.await.expect("an answer").status(), 200);
    }
    assert_eq!(READ.load(Ordering::Relaxed), STREAMS * MESSAGES * 7);
}

#[tokio::test(start_paused = true)]
async fn partial_messages_are_refused_over_the_limit_and_otherwise_time_out() {
    let (client, connections) = served(16 * MIB, |request: Request<Body>| async {
        let refused = read(request.into_body()).await.err().map(|status| status.message().to_owned());
        let mut response = Response::new(Body::empty());
        if let Some(why) = refused {
            response.headers_mut().insert("why", why.parse().expect("a header"));
        }
        Ok(response)
    });
    let requests = connect(client, 65_535).await;
    let mut halves = Vec::new();
    for _ in 0..12 {
        let (answer, mut stream) = open(&requests).await;
        stream.send_data(message(MIB).slice(..1000), false).expect("sent");
        halves.push((answer, stream));
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(connections.memory().held() / MIB, 7, "one connection gets at most half of the memory");
    let (mut refused, mut late) = (0, 0);
    let began = Instant::now();
    for (answer, _stream) in halves {
        let answer = answer.await.expect("an answer");
        match answer.headers()["why"].to_str().expect("text") {
            "overloaded: limits.test is at its limit of 16777216" => refused += 1,
            "deadline exceeded while waiting for the rest of a message" => late += 1,
            other => panic!("{other}"),
        }
    }
    assert_eq!((refused, late), (6, 6), "five calls are refused, one is aborted, and six time out");
    assert_eq!(began.elapsed().as_secs(), 59);
    assert_eq!(connections.memory().held(), 0);
}

/// Starts a call, and sends a message of `bytes`.
async fn send(requests: &SendRequest<Bytes>, bytes: usize) -> h2::client::ResponseFuture {
    let (answer, mut stream) = open(requests).await;
    stream.send_data(message(bytes), true).expect("sent");
    answer
}

#[tokio::test(start_paused = true)]
async fn requests_that_do_not_fit_are_refused_at_once_and_the_others_are_served() {
    const LARGE: usize = 200_000;
    let commit = CancellationToken::new();
    let committed = commit.clone();
    let (client, connections) = served(16 * MIB, move |request: Request<Body>| {
        let committed = committed.clone();
        async move {
            let memory = request.extensions().get::<Arc<CallMemory>>().expect("a budget");
            memory.note_deadline();
            match read(request.into_body()).await {
                Ok(LARGE..) => committed.cancelled().await,
                Ok(_) => {}
                Err(refusal) => return Ok(refusal.into_http()),
            }
            done().await
        }
    });
    let requests = connect(client, 65_535).await;
    let mut answers = Vec::new();
    for _ in 0..300 {
        answers.push(send(&requests, LARGE).await);
    }

    // A slow disk keeps the admitted calls open for longer than a client may stall.
    sleep(Duration::from_secs(10)).await;
    answers.retain_mut(|answer| {
        let Some(refusal) = answer.now_or_never() else { return true };
        assert_eq!(refusal.expect("an answer").headers()["grpc-status"], "8");
        false
    });
    assert!(answers.len() > 20, "{} requests were admitted", answers.len());
    assert!(connections.memory().held() <= 7 * MIB, "{} bytes", connections.memory().held());
    assert_eq!(send(&requests, 100).await.await.expect("an answer").status(), 200);

    commit.cancel();
    for answer in answers {
        assert_eq!(answer.await.expect("an answer").status(), 200);
    }
}

/// Leaves eight 1 MiB answers unread. They count against the budget until their calls are aborted.
#[tokio::test(start_paused = true)]
async fn calls_with_unread_responses_are_aborted_under_memory_pressure() {
    let (client, connections) = served(8 * MIB, |_| async {
        let data = stream::iter([Ok::<_, tonic::Status>(http_body::Frame::data(message(MIB)))]);
        Ok(Response::new(Body::new(Frames(data.boxed()))))
    });
    let requests = connect(client, 0).await;
    let mut unread = Vec::new();
    for count in 1..=8 {
        let (answer, _) =
            requests.clone().ready().await.expect("open").send_request(post(), true).expect("sent");
        unread.push(answer.await.expect("the headers").into_body());
        tokio::task::yield_now().await;
        assert!(connections.memory().held() >= count * MIB, "answer {count} is counted");
    }
    let ended = unread[0].data().await.expect("a stream error").expect_err("reset");
    assert_eq!(ended.reason(), Some(h2::Reason::INTERNAL_ERROR));
    assert!(connections.memory().held() <= 6 * MIB, "{} bytes", connections.memory().held());
}

/// Regression: answers that were only queued behind others on their connection counted as stalled.
#[tokio::test(start_paused = true)]
async fn a_client_that_keeps_reading_gets_every_answer_while_memory_is_short() {
    let (client, _) = served(16 * MIB, |request: Request<Body>| {
        // A refusal makes the connection give up the memory of its stalled calls.
        let memory = request.extensions().get::<Arc<CallMemory>>().expect("a budget");
        let _ = memory.check(4 * MIB);
        ready(Ok(Response::new(Body::new("x".repeat(MIB / 8)))))
    });
    let requests = connect(client, 65_535).await;
    let mut bodies = Vec::new();
    for _ in 0..48 {
        bodies.push(open(&requests).await.0.await.expect("the headers").into_body());
    }

    let link = tokio::sync::Mutex::new(());
    let read_slowly = async |mut body: h2::RecvStream| {
        while let Some(data) = body.data().await {
            let bytes = data.expect("no reset").len();
            let _link = link.lock().await;
            sleep(Duration::from_micros(10 * bytes as u64)).await;
            body.flow_control().release_capacity(bytes).expect("capacity");
        }
    };
    futures::future::join_all(bodies.into_iter().map(read_slowly)).await;
}

/// Responds with one large message, and then keeps the stream open like a watch.
fn one_large_event() -> Ready<Answer> {
    let data = stream::iter([Ok(http_body::Frame::data(message(MIB)))]).chain(stream::pending());
    let response = Response::builder().header("content-type", "application/grpc");
    ready(Ok(response.body(Body::new(Frames(data.boxed()))).expect("a response")))
}

#[tokio::test(start_paused = true)]
async fn responses_beyond_the_budget_are_dropped() {
    let (client, connections) = served(8 * MIB, |_| one_large_event());
    let requests = connect(client, 0).await;
    let mut unread = Vec::new();
    for _ in 0..50 {
        unread.push(open(&requests).await.0.await.expect("the headers").into_body());
    }
    assert_eq!(connections.memory().held() / MIB, 8);
    let trailers = unread[49].trailers().await.expect("no reset").expect("trailers");
    assert_eq!(trailers["grpc-status"], "14");
}

#[tokio::test(start_paused = true)]
async fn idle_streams_keep_their_buffers_until_another_call_is_refused() {
    let (client, connections) = served(16 * MIB, |request: Request<Body>| async {
        match read(request.into_body()).await {
            Ok(_) => one_large_event().await,
            Err(status) => Ok(status.into_http()),
        }
    });
    let requests = connect(client, 1 << 30).await;
    let call = async |bytes| {
        let (answer, mut stream) = open(&requests).await;
        stream.send_data(message(bytes), true).expect("sent");
        answer.await.expect("the headers")
    };
    let _idle = [call(MIB).await, call(MIB).await, call(MIB).await];
    sleep(Duration::from_secs(60)).await;
    assert_eq!(connections.memory().held() / MIB, 6);
    assert_eq!(call(3 * MIB).await.headers()["grpc-status"], "8");
    sleep(Duration::from_secs(3)).await;
    assert_eq!(connections.memory().held() / MIB, 4, "exactly one stream must be aborted");
}

/// Regression: the reason was `CANCEL`, after which etcd's client repeats a write.
#[tokio::test(start_paused = true)]
async fn a_call_whose_handler_panics_is_reset_as_an_internal_error() {
    let (client, _) = served(8 * MIB, |request: Request<Body>| async {
        read(request.into_body()).await.expect("a request");
        panic!("a bug after the write")
    });
    let (answer, mut stream) = open(&connect(client, 65_535).await).await;
    stream.send_data(message(1), true).expect("sent");
    assert_eq!(answer.await.expect_err("reset").reason(), Some(h2::Reason::INTERNAL_ERROR));
}

/// Regression: a write got `UNAVAILABLE` and status 503, which clients and proxies take as a reason to repeat it.
#[tokio::test(start_paused = true)]
async fn only_a_read_is_aborted_as_unavailable() {
    for (is_write, expected) in [(false, (503, "14")), (true, (500, "2"))] {
        let (client, _) = served(16 * MIB, move |request: Request<Body>| async move {
            let memory = request.extensions().get::<Arc<CallMemory>>().expect("a budget").clone();
            if let Err(status) = read(request.into_body()).await {
                return Ok(status.into_http());
            }
            if is_write {
                memory.note_write();
            }
            std::future::pending().await
        });
        let requests = connect(client, 65_535).await;
        let mut answers = Vec::new();
        for _ in 0..3 {
            let (answer, mut stream) = open(&requests).await;
            stream.send_data(message(3 * MIB), true).expect("sent");
            answers.push(answer);
            sleep(Duration::from_secs(60)).await;
        }
        assert_eq!(answers.pop().expect("a call").await.expect("refused").headers()["grpc-status"], "8");
        let aborted = futures::future::select_all(answers).await.0.expect("aborted");
        assert_eq!(aborted.status(), expected.0);
        assert_eq!(aborted.headers()["grpc-status"], expected.1);
    }
}

/// A body made of arbitrary frames.
struct Frames(stream::BoxStream<'static, Result<http_body::Frame<Bytes>, tonic::Status>>);

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, tonic::Status>>> {
        self.0.poll_next_unpin(cx)
    }
}

#[tokio::test(start_paused = true)]
async fn an_unread_http1_answer_is_counted_and_dropped_when_memory_is_short() {
    use tokio::{io::AsyncWriteExt, time::sleep};
    let large = |_| ready(Ok(Response::new(Body::new("x".repeat(4 * MIB)))));
    for (bytes_max, open) in [(64 * MIB, 1), (4 * MIB, 0)] {
        let (mut client, connections) = served(bytes_max, large);
        client.write_all(b"GET / HTTP/1.1\r\nhost: member\r\n\r\n").await.expect("sent");
        sleep(Duration::from_secs(10)).await;
        assert_eq!((connections.count(), connections.memory().held()), (open, open * 4 * MIB));
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_trickles_http1_headers_is_disconnected() {
    use tokio::io::AsyncWriteExt;
    let (mut client, connections) = served(64 * MIB, |_| done());
    client.write_all(b"GET /livez HTTP/1.1\r\nhost: ").await.expect("sent");
    for _ in 0..9 {
        client.write_all(b"x").await.expect("the connection stays open for a minute");
        sleep(Duration::from_secs(7)).await;
    }
    assert_eq!(connections.count(), 0);
}
