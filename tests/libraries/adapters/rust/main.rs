//! Lets the libraries' suite drive the Rust client. `tests/libraries/README.md` describes the protocol.

/// Gives a call the timeout of its command, if that has one.
macro_rules! timed {
    ($call:expr, $request:expr) => {
        match $request.timeout() {
            Some(timeout) => $call.timeout(timeout),
            None => $call,
        }
    };
}

mod keys;
mod leases;
mod locks;
mod ranges;
mod watches;

use std::{cell::RefCell, collections::HashMap, io, rc::Rc, time::Duration};

use quorate::{CallOptions, Client, ClientBuilder, Error, LockGuard, Registration};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader, stdin},
    runtime::Handle,
    task::{LocalSet, spawn_local},
};
use tokio_util::sync::CancellationToken;

/// A command, with the arguments of all commands. Times are in seconds.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Request {
    id: u64,
    command: String,
    timeout: Option<f64>,
    cluster_id: Option<String>,
    key: String,
    size: Option<usize>,
    ttl: Option<f64>,
    lock: Option<u64>,
    level: Option<String>,
    route: Option<String>,
    revision: u64,
    gets: Vec<String>,
    puts: Vec<String>,
    lease: u64,
    request_id: Option<String>,
    end: Option<String>,
    limit: u64,
    descending: bool,
    keys_only: bool,
    shared: bool,
    permits: Option<u32>,
    previous: bool,
    delay: f64,
}

impl Request {
    fn timeout(&self) -> Option<Duration> {
        self.timeout.map(Duration::from_secs_f64)
    }

    fn ttl(&self) -> Option<Duration> {
        self.ttl.map(Duration::from_secs_f64)
    }

    /// Reports one item of a command that streams.
    fn emit(&self, item: impl Into<Value>) {
        println!("{}", json!({"id": self.id, "item": item.into()}));
    }
}

/// A client, and what it holds.
struct Session {
    client: Client,
    /// The locks, by the id of the command that has taken them.
    locks: RefCell<HashMap<u64, LockGuard<Client>>>,
    registrations: RefCell<Vec<Registration<Client>>>,
    /// A Rust program closes a client by dropping it, and all its calls. This token does that to the calls.
    closed: CancellationToken,
}

type Outcome = Result<Value, Error>;

/// Runs a command that needs a client. Fails with the name of a command or an argument that the library lacks.
async fn run<'a>(session: &Session, request: &'a Request) -> Result<Outcome, &'a str> {
    Ok(match request.command.as_str() {
        "status" => Ok(status(&session.client).await),
        "put" => keys::put(session, request).await,
        "get" => keys::get(session, request).await,
        "txn" if request.ttl.is_some() => return Err("ttl"),
        "txn" => keys::txn(session, request).await,
        "increment" => keys::increment(session, request).await,
        "list" => ranges::list(session, request).await,
        "stream" => ranges::stream(session, request).await,
        "count" => ranges::count(session, request).await,
        "delete" => ranges::delete(session, request).await,
        "lease" => leases::lease(session, request).await,
        "register" => leases::register(session, request).await,
        "lock" => locks::lock(session, request).await,
        "unlock" => locks::unlock(session, request).await,
        "held" => Ok(locks::is_held(session, request).into()),
        "work" => locks::work(session, request).await,
        "lead" => locks::lead(session, request).await,
        "observe" => locks::observe(session, request).await,
        "watch" => watches::watch(session, request).await,
        "mirror" => watches::mirror(session, request).await,
        "snapshots" => watches::snapshots(session, request).await,
        command => return Err(command),
    })
}

/// Returns the leader that each member reports, by the member's id.
async fn status(client: &Client) -> Value {
    let mut leaders = HashMap::new();
    for endpoint in client.endpoints() {
        if let Ok(status) = client.status(&endpoint, CallOptions::default()).await {
            leaders.insert(status.id.to_string(), status.leader_id);
        }
    }
    json!(leaders)
}

/// Builds a client from the environment and the options of `connect`.
fn build_client(request: &Request) -> Result<Client, Error> {
    let builder = ClientBuilder::from_env()?;
    match &request.cluster_id {
        Some(id) => builder.cluster_id(id.parse::<u64>().expect("a cluster id")).build(),
        None => builder.build(),
    }
}

fn respond(request: &Request, outcome: Outcome) {
    match outcome {
        Ok(result) => println!("{}", json!({"id": request.id, "result": result})),
        Err(error) => fail(request, error.reason(), &error.to_string(), error.maybe_committed()),
    }
}

fn fail(request: &Request, reason: &str, message: &str, maybe_applied: bool) {
    let error = json!({"reason": reason, "message": message, "maybe_applied": maybe_applied});
    println!("{}", json!({"id": request.id, "error": error}));
}

async fn run_and_respond(session: Rc<Session>, request: Request) {
    match session.closed.run_until_cancelled(run(&session, &request)).await {
        Some(Ok(outcome)) => respond(&request, outcome),
        Some(Err(feature)) => fail(&request, "unsupported", feature, false),
        None => fail(&request, "closed", "the call was dropped", true),
    }
}

async fn serve() -> io::Result<()> {
    let mut lines = BufReader::new(stdin()).lines();
    let mut session = None;

    while let Some(line) = lines.next_line().await? {
        let request: Request = serde_json::from_str(&line)?;
        match request.command.as_str() {
            "connect" => {
                let connected = build_client(&request).map(|client| {
                    let (locks, registrations, closed) = Default::default();
                    session = Some(Rc::new(Session { client, locks, registrations, closed }));
                    Value::Null
                });
                respond(&request, connected);
            }
            "close" => {
                session.take().expect("a client is open").closed.cancel();
                respond(&request, Ok(Value::Null));
            }
            // The adapter's own tasks are local, so the runtime does not count them.
            "tasks" => respond(&request, Ok(Handle::current().metrics().num_alive_tasks().into())),
            _ => {
                spawn_local(run_and_respond(session.clone().expect("a client is open"), request));
            }
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> io::Result<()> {
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false);
    log.with_writer(io::stderr).init();

    LocalSet::new().run_until(serve()).await
}
