//! A web service that embeds a member. Each copy has three addresses of its own, for its users, for Quorate's clients and
//! for its peers. All copies get the same list of peers:
//!
//! ```sh
//! cargo build --example service
//! for n in 1 2 3; do
//!     target/debug/examples/service 127.0.0.1:808$n 127.0.0.1:740$n 127.0.0.1:750$n \
//!         127.0.0.1:7501,127.0.0.1:7502,127.0.0.1:7503 &
//! done
//! curl -X PUT 127.0.0.1:8081/keys/greeting -d hello
//! curl -X POST 127.0.0.1:8082/keys/visits    # Adds one.
//! curl 127.0.0.1:8082/keys/report
//! curl 127.0.0.1:8082/readyz
//! curl -X POST 127.0.0.1:8083/leave          # This copy leaves the cluster, and exits.
//! ```
//!
//! Each copy registers itself, and one of them writes a report every second. A copy that has lost its directory comes
//! back with the same command. docs/replicas.md says how to add copies.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use quorate::{Bytes, Config, KeyRange, Node, Verdict};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    sync::Notify,
    time::sleep,
};
use tracing_subscriber::{filter::Targets, prelude::*};

type AnyError = Box<dyn std::error::Error + Send + Sync>;
type Reply<T> = Result<T, (StatusCode, String)>;

const TTL: Duration = Duration::from_secs(3);

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let [_, web, client, own, peers] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: service WEB_ADDRESS CLIENT_ADDRESS PEER_ADDRESS PEER,PEER,PEER".into());
    };
    // openraft warns about every message to a member that is down. Quorate reports that once.
    tracing_subscriber::fmt().finish().with("info,openraft=error".parse::<Targets>()?).init();
    let config = Config::replica(format!("service-{own}"), own, peers.split(','));
    let node = Node::start(Config { advertise_client: client.clone(), ..config }).await?;
    // systemd, Docker and Kubernetes send SIGTERM. Ctrl-C sends SIGINT.
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let leave = Arc::new(Notify::new());
    let ended = tokio::select! {
        served = serve(&node, web, leave.clone()) => served,
        () = leave.notified() => return Ok(node.leave().await?),
        reason = node.failed() => Err(reason.into()),
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    // This waits until the registration is gone and the election is handed over.
    node.shutdown().await?;
    ended
}

async fn serve(node: &Node, web: &str, leave: Arc<Notify>) -> Result<(), AnyError> {
    let _server = node.serve().await?;
    node.ready().await?;
    let key = format!("services/{}", node.config().advertise_peer);
    // Writes can be slow while the other copies start.
    let _registration = node.register(key, web.to_owned()).ttl(TTL).timeout(Duration::from_mins(5)).await?;
    let routes = Router::new()
        .route("/keys/{*key}", get(read).put(write).post(increment))
        .route("/readyz", get(async |State(node): State<Node>| probe(node.readyz().await)))
        .route("/livez", get(async |State(node): State<Node>| probe(node.livez().await)))
        .route("/metrics", get(async |State(node): State<Node>| node.metrics().to_string()))
        .route("/leave", post(ask_to_leave).with_state(leave))
        .with_state(node.clone());
    tokio::select! {
        served = axum::serve(TcpListener::bind(web).await?, routes) => served?,
        reported = tokio::spawn(report(node.clone())) => reported??,
    }
    Ok(())
}

fn probe(verdict: Verdict) -> (StatusCode, String) {
    (if verdict.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, verdict.to_string())
}

async fn read(State(node): State<Node>, Path(key): Path<String>) -> Reply<Bytes> {
    let answer = node.get(key).await.map_err(failure)?;
    answer.value().cloned().ok_or((StatusCode::NOT_FOUND, "no such key".into()))
}

async fn write(State(node): State<Node>, Path(key): Path<String>, value: Bytes) -> Reply<()> {
    node.put(key, value).await.map(drop).map_err(failure)
}

async fn increment(State(node): State<Node>, Path(key): Path<String>) -> Reply<Bytes> {
    let number = |text: Bytes| String::from_utf8_lossy(&text).parse().unwrap_or(0_u64);
    let updated = node.update(key, |old| old.map_or(0, number).saturating_add(1).to_string()).await;
    Ok(updated.map_err(failure)?.result)
}

async fn ask_to_leave(State(leave): State<Arc<Notify>>) -> StatusCode {
    leave.notify_one();
    StatusCode::ACCEPTED
}

fn failure(error: quorate::Error) -> (StatusCode, String) {
    let status = match error {
        // This copy serves no more, but another one may.
        quorate::Error::ShuttingDown | quorate::Error::Stopped(_) => StatusCode::SERVICE_UNAVAILABLE,
        _ if error.retryable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, error.to_string())
}

async fn report(node: Node) -> Result<(), quorate::Error> {
    let election = node.elect("reporter").ttl(TTL).run(async move |tenure| {
        let node = tenure.store();
        loop {
            let copies = node.range(KeyRange::prefix("services/")).await?.result.count;
            node.put("report", format!("{copies} copies run, says member {}", node.id()))
                .guarded(&tenure)
                .await?;
            sleep(Duration::from_secs(1)).await;
        }
    });
    election.await
}
