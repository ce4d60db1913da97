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
use quorate::{Bytes, Config, KeyRange, Node};
use tokio::{net::TcpListener, signal::ctrl_c, sync::Notify, time::sleep};
use tracing_subscriber::{filter::Targets, prelude::*};

type AnyError = Box<dyn std::error::Error + Send + Sync>;
type Reply<T> = Result<T, (StatusCode, String)>;

const TTL: Duration = Duration::from_secs(3);

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let [_, web, client, own, peers] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: service WEB_ADDRESS CLIENT_ADDRESS PEER_ADDRESS PEER,PEER,PEER".into());
    };
    // A copy that waits for others logs for whom.
    tracing_subscriber::fmt().finish().with("quorate=info".parse::<Targets>()?).init();
    let config = Config::replica(format!("service-{own}"), own, peers.split(','));
    let node = Node::start(Config { advertise_client: client.clone(), ..config }).await?.scoped();
    let _server = node.serve().await?;
    node.ready().await?;

    let _registration = node.register(format!("services/{own}"), web.clone()).ttl(TTL).await?;
    let leave = Arc::new(Notify::new());
    let routes = Router::new()
        .route("/keys/{*key}", get(read).put(write).post(increment).with_state(node.clone()))
        .route("/leave", post(ask_to_leave).with_state(leave.clone()));
    // Leaving and shutting down both end the registration, and hand the election over.
    tokio::select! {
        served = axum::serve(TcpListener::bind(web).await?, routes) => served?,
        reported = tokio::spawn(report(node.clone())) => reported??,
        reason = node.failed() => return Err(reason.into()),
        () = leave.notified() => return Ok(node.leave().await?),
        signal = ctrl_c() => signal?,
    }
    Ok(node.shutdown().await?)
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
    let status =
        if error.retryable() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::INTERNAL_SERVER_ERROR };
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
