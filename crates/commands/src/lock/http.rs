//! The endpoint of `elect --http`, which tells a load balancer whether this process leads.
//!
//! It has no TLS or authentication. With `--health`, it answers 503 until the first check has passed.
//!
//! No flag says that this process is the leader, because a flag would still be set when a paused process
//! resumes. Each answer compares the deadline of the lease with the clock.

use std::{collections::VecDeque, future::ready, sync::Arc, time::Duration};

use hyper::{
    Method, Request, Response, StatusCode,
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_client::{Client, recipes::Tenure};
use serde_json::json;
use tokio::{
    net::{TcpListener, TcpStream},
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{Failure, args::HoldArgs};

/// The most open connections, so that clients cannot use up the file descriptors that the lock needs. At the
/// limit, the oldest connection is closed: a client that sends its request promptly is always answered.
const CONNECTIONS_MAX: usize = 128;
/// How long a client may take to send its request and read the answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest request head. Larger ones are answered with 431.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The pause after a failure to accept a connection, which would otherwise repeat at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The tenure that the endpoint reports, if any.
type Announced = Arc<Mutex<Option<Tenure<Client>>>>;

/// A running endpoint. Dropping it closes the port.
pub(super) struct LeaderEndpoint {
    announced: Announced,
    _server: AbortOnDropHandle<!>,
}

impl LeaderEndpoint {
    /// Listens on `address`, and starts answering with 503.
    pub async fn bind(address: &str, args: &HoldArgs) -> Result<LeaderEndpoint, Failure> {
        let refused = |why| {
            Failure::of_io(
                &why,
                format!("cannot listen on {address}: {why}; give --http a free HOST:PORT of this machine"),
            )
        };
        let listener = TcpListener::bind(address).await.map_err(refused)?;
        args.remark(format_args!("answering on http://{}", listener.local_addr().map_err(refused)?));
        let announced = Announced::default();
        let server = AbortOnDropHandle::new(tokio::spawn(accept(listener, announced.clone())));
        Ok(LeaderEndpoint { announced, _server: server })
    }

    /// Answers with 200 until the tenure ends or the returned value is dropped.
    pub fn announce(&self, tenure: Tenure<Client>) -> Announcement<'_> {
        *self.announced.lock() = Some(tenure);
        Announcement(self)
    }
}

/// Makes the endpoint answer with 503 again when it is dropped.
pub(super) struct Announcement<'a>(&'a LeaderEndpoint);

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        *self.0.announced.lock() = None;
    }
}

async fn accept(listener: TcpListener, announced: Announced) -> ! {
    let mut connections = VecDeque::<AbortOnDropHandle<()>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            connections.pop_front();
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() == CONNECTIONS_MAX {
            connections.pop_front();
        }
        connections.push_back(AbortOnDropHandle::new(tokio::spawn(serve(stream, announced.clone()))));
        // Lets the new connection be served before a burst of later ones displaces it.
        yield_now().await;
    }
}

/// Answers one request. With more on a connection, an answer could grow stale behind unread ones.
async fn serve(stream: TcpStream, announced: Announced) {
    let service = service_fn(|request| ready(answer(&request, &announced)));
    let mut http = http1::Builder::new();
    http.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
    // A failure concerns only this client.
    let _ = timeout(REQUEST_TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await;
}

fn answer<B>(request: &Request<B>, announced: &Announced) -> hyper::http::Result<Response<String>> {
    let response = Response::builder().header(CACHE_CONTROL, "no-store").header(ALLOW, "GET, HEAD, OPTIONS");
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        return response.status(StatusCode::METHOD_NOT_ALLOWED).body(String::new());
    }
    let (status, body) = match announced.lock().as_ref().filter(|tenure| tenure.is_held()) {
        Some(tenure) => (StatusCode::OK, json!({ "leader": true, "fencing_token": tenure.token() })),
        None => (StatusCode::SERVICE_UNAVAILABLE, json!({ "leader": false })),
    };
    response.status(status).header(CONTENT_TYPE, "application/json").body(format!("{body}\n"))
}
