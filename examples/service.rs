//! A web service that embeds a member. Run three copies, with the ids 1 to 3:
//!
//! ```sh
//! cargo run --example service -- 1 127.0.0.1:8081 127.0.0.1:7511,127.0.0.1:7512,127.0.0.1:7513
//! curl -X PUT 127.0.0.1:8081/keys/greeting -d hello
//! curl 127.0.0.1:8082/keys/report
//! ```
//!
//! Each copy registers itself, and one of them writes a report every second.

use std::time::Duration;

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::get,
};
use quorate::{Bytes, Config, KeyRange, MemberAddr, Node};
use tokio::{net::TcpListener, signal::ctrl_c, time::sleep};

type AnyError = Box<dyn std::error::Error + Send + Sync>;
type Reply<T> = Result<T, (StatusCode, String)>;

const TTL: Duration = Duration::from_secs(3);

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let [_, id, address, peers] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: service ID ADDRESS PEER,PEER,PEER".into());
    };
    let peers = peers.split(',').map(|peer| MemberAddr { peer: peer.into(), client: String::new() });
    let (members, data_dir) = ((1..).zip(peers).collect(), format!("service-{id}").into());
    let node =
        Node::start(Config { id: id.parse()?, members, data_dir, ..Config::default() }).await?.scoped();
    node.ready().await?;

    let listener = TcpListener::bind(address).await?;
    let registration = node.register(format!("services/{id}"), address.clone()).ttl(TTL).await?;
    let routes = Router::new().route("/keys/{*key}", get(read).put(write)).with_state(node.clone());
    tokio::select! {
        served = axum::serve(listener, routes) => served?,
        reported = tokio::spawn(report_until_ctrl_c(node.clone())) => reported??,
        reason = node.failed() => return Err(reason.into()),
    }
    registration.end().await;
    Ok(node.shutdown().await?)
}

async fn read(State(node): State<Node>, Path(key): Path<String>) -> Reply<Bytes> {
    let answer = node.get(key).await.map_err(failure)?;
    answer.value().cloned().ok_or((StatusCode::NOT_FOUND, "no such key".into()))
}

async fn write(State(node): State<Node>, Path(key): Path<String>, value: Bytes) -> Reply<()> {
    node.put(key, value).await.map(drop).map_err(failure)
}

fn failure(error: quorate::Error) -> (StatusCode, String) {
    let status =
        if error.retryable() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::INTERNAL_SERVER_ERROR };
    (status, error.to_string())
}

async fn report_until_ctrl_c(node: Node) -> Result<(), AnyError> {
    let (stop, mut reports) = (async { drop(ctrl_c().await) }, 0);
    let election =
        node.elect("reporter").ttl(TTL).run_until(stop, async move |tenure| -> Result<(), AnyError> {
            let node = tenure.store();
            loop {
                let copies = node.range(KeyRange::prefix("services/")).await?.result.count;
                reports += 1;
                node.put("report", format!("{copies} copies run (report {reports} of copy {})", node.id()))
                    .guarded(&tenure)
                    .await?;
                sleep(Duration::from_secs(1)).await;
            }
        });
    election.await.map(drop)
}
