//! Measures large requests through the etcd API, so that it runs against etcd and Quorate alike:
//! `large ENDPOINT KEYS STEP…`. `scripts/bench/large.sh` uses this program.
//!
//! The steps are `load`, `list`, `delete` and `refuse`. For each but `load`, it prints the milliseconds that the
//! request took, the longest time that a small write took meanwhile, and the number of terms that began.

use std::{
    env,
    error::Error,
    time::{Duration, Instant},
};

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use quorate_etcd_proto::etcdserverpb::{self as pb, request_op::Request};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Code, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

const VALUE_BYTES: usize = 100;
const PUTS_PER_TXN: u64 = 100;
/// The number of concurrent transactions while loading.
const WRITERS: usize = 16;

/// The small writes go on for this long after a request, because it may have left work behind.
const AFTERMATH: Duration = Duration::from_secs(1);

/// How long to wait for a store that has stopped answering.
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [endpoint, keys, steps @ ..] = arguments.as_slice() else {
        return Err("usage: large ENDPOINT KEYS STEP…".into());
    };
    let (keys, endpoint) = (keys.parse()?, Channel::from_shared(format!("http://{endpoint}"))?);
    let (large, small) = (endpoint.connect().await?, endpoint.connect().await?);
    for step in steps {
        match step.as_str() {
            "load" => load(&large, keys).await?,
            "list" => measure(&small, list(&large, keys)).await?,
            "delete" => measure(&small, delete(&large, keys)).await?,
            "refuse" => measure(&small, refuse(&large)).await?,
            other => return Err(format!("{other} is not a step: use load, list, delete or refuse").into()),
        }
    }
    Ok(())
}

async fn call<A: Message + Default + 'static>(
    channel: &Channel,
    method: &str,
    request: impl Message + 'static,
) -> Result<A, Status> {
    let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let path = format!("/etcdserverpb.KV/{method}").parse().map_err(|_| Status::unimplemented(method))?;
    Ok(grpc.unary(tonic::Request::new(request), path, ProstCodec::default()).await?.into_inner())
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put(key: String) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'v'; VALUE_BYTES].into(), ..Default::default() }
}

async fn load(channel: &Channel, keys: u64) -> Result<(), Status> {
    let write = |first: u64| async move {
        let puts = (first..keys.min(first + PUTS_PER_TXN)).map(|number| put(format!("large/{number:08}")));
        let success = puts.map(Request::RequestPut).map(op).collect();
        call::<pb::TxnResponse>(channel, "Txn", pb::TxnRequest { success, ..Default::default() })
            .await
            .map(drop)
    };
    stream::iter((0..keys).step_by(PUTS_PER_TXN as usize))
        .map(write)
        .buffer_unordered(WRITERS)
        .try_collect()
        .await
}

async fn list(channel: &Channel, keys: u64) -> Result<(), Status> {
    let request = pb::RangeRequest { key: "large/".into(), range_end: "large0".into(), ..Default::default() };
    expect("listed", call::<pb::RangeResponse>(channel, "Range", request).await?.kvs.len() as u64, keys)
}

/// Deletes the keys. A store may answer with a timeout, and still go on: then this waits until they are gone.
async fn delete(channel: &Channel, keys: u64) -> Result<(), Status> {
    let request = pb::DeleteRangeRequest { key: "large/".into(), range_end: "large0".into(), prev_kv: false };
    match call::<pb::DeleteRangeResponse>(channel, "DeleteRange", request).await {
        Ok(answer) => expect("deleted", answer.deleted as u64, keys),
        Err(status) if status.code() == Code::Unavailable => {
            eprintln!("the delete was answered with \"{}\": waiting for its effect", status.message());
            timeout(PATIENCE, emptied(channel)).await.map_err(|_| status)
        }
        Err(status) => Err(status),
    }
}

async fn emptied(channel: &Channel) {
    let one = pb::RangeRequest { key: "large/00000000".into(), ..Default::default() };
    while !call::<pb::RangeResponse>(channel, "Range", one.clone()).await.is_ok_and(|found| found.count == 0)
    {
        sleep(Duration::from_millis(20)).await;
    }
}

/// Sends a write that compares all keys 128 times, which Quorate must refuse if there are more than 31,250.
async fn refuse(channel: &Channel) -> Result<(), Status> {
    let (key, range_end) = ("large/".into(), "large0".into());
    let exists = pb::Compare {
        key,
        range_end,
        result: pb::compare::CompareResult::Greater.into(),
        ..Default::default()
    };
    let success = vec![op(Request::RequestPut(put("refused".to_owned())))];
    let request = pb::TxnRequest { compare: vec![exists; 128], success, failure: Vec::new() };
    match call::<pb::TxnResponse>(channel, "Txn", request).await {
        Ok(_) => Err(Status::unknown("the request was served: load more keys")),
        Err(status) if status.code() == Code::ResourceExhausted => {
            eprintln!("refused: {}", status.message());
            Ok(())
        }
        Err(status) => Err(status),
    }
}

fn expect(done: &str, actual: u64, keys: u64) -> Result<(), Status> {
    if actual == keys { Ok(()) } else { Err(Status::unknown(format!("{actual} of {keys} keys were {done}"))) }
}

async fn measure(
    channel: &Channel,
    request: impl Future<Output = Result<(), Status>>,
) -> Result<(), Box<dyn Error>> {
    let first_term = write_small(channel).await?;
    let (stop, stopped) = watch::channel(false);
    let writes = tokio::spawn(longest_write(channel.clone(), stopped));
    let began = Instant::now();
    request.await?;
    let took = began.elapsed();
    sleep(AFTERMATH).await;
    stop.send_replace(true);
    let longest = timeout(PATIENCE, writes).await??;
    println!("{} {} {}", took.as_millis(), longest.as_millis(), write_small(channel).await? - first_term);
    Ok(())
}

/// Writes one key again and again. Returns the longest time until a write succeeded.
async fn longest_write(channel: Channel, stopped: watch::Receiver<bool>) -> Duration {
    let (mut longest, mut began) = (Duration::ZERO, Instant::now());
    loop {
        let is_written = write_small(&channel).await.is_ok();
        longest = longest.max(began.elapsed());
        sleep(Duration::from_millis(2)).await;
        if is_written {
            if *stopped.borrow() {
                return longest;
            }
            began = Instant::now();
        }
    }
}

/// Returns the term in which the write was answered.
async fn write_small(channel: &Channel) -> Result<u64, Status> {
    let answer: pb::PutResponse = call(channel, "Put", put("small".to_owned())).await?;
    Ok(answer.header.unwrap_or_default().raft_term)
}
