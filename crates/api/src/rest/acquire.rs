//! Acquires a lock: grants a lease for it, queues, and renews the lease while the request waits.
//!
//! A request without an `id` leaves the queue when it fails. With an `id`, the lease is derived from it, and the entry
//! lasts as long as the lease. A repeated request then finds the same entry on any member, whether it waits or holds.
//!
//! A `wait_ms` of 0 makes a single attempt, each step of which can take the member's `default_timeout`.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use quorate_common::pb::{
    convert,
    v1::{self, lock_acquire_response::Progress},
};
use quorate_node::{OnFailure, Renewal};
use quorate_store::state::GENERATED_IDS;
use quorate_types::{
    Compare, Error, Guard, Header, LeaseId, LockMode, Op, Put, Txn, json::Number, phrases::THE_LOCK,
};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::{
    grant::Grant,
    input::{self, Optional, invalid},
    locks,
    reply::{self, HttpError, Reply},
    rpc::Rpc,
};

const DEFAULT_TTL_MS: u64 = 10_000;

/// The shortest id of a request. Two clients with the same id would both hold the lock, so this length rules out
/// counters and process ids.
const ID_BYTES_MIN: usize = 16;

/// The highest lease id that a client can choose. The cluster generates those above it.
const CHOSEN_LEASE_MAX: u64 = GENERATED_IDS.start - 1;

/// How often the lease of a waiting request is renewed within its time to live.
const RENEWALS_PER_TTL: u32 = 3;

/// How much longer than a call's timeout `Lock.Acquire` may be silent before the member counts as cut off. It
/// normally repeats the position every second.
const SILENCE_MARGIN: Duration = Duration::from_secs(2);

/// The least time that the cluster gets to answer, so that a very short wait can take a free lock on distant members.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// The time after the wait in which a request can still finish its last call, or leave the queue.
const LEAVING_TIME: Duration = Duration::from_millis(750);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AcquireArgs {
    ttl_ms: Optional<Number>,
    wait_ms: Number,
    id: Optional<String>,
    shared: bool,
    permits: Optional<Number>,
    value: Optional<String>,
    value_base64: Optional<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WithdrawArgs {
    id: String,
}

pub async fn acquire(rpc: &Rpc, name: Bytes, args: AcquireArgs) -> Reply {
    let (arrived, wait) = (Instant::now(), Duration::from_millis(args.wait_ms.0));
    let mode = match (args.shared, args.permits.0) {
        (false, None) => LockMode::Exclusive,
        (true, None) => LockMode::Shared,
        (false, Some(Number(permits))) => {
            LockMode::Permits(permits.try_into().map_err(|_| invalid("permits is too large"))?)
        }
        (true, Some(_)) => return Err(invalid("give shared or permits, not both").into()),
    };
    let value = input::value(args.value, args.value_base64)?.unwrap_or_default();
    let chosen = args.id.0.map(|id| lease_of(&name, &id)).transpose()?;
    let ttl_ms = args.ttl_ms.0.map_or(DEFAULT_TTL_MS, |Number(ms)| ms);
    // Without a wait, the request is a single attempt, whose calls have their usual timeout.
    let limit = if wait.is_zero() { Duration::MAX } else { wait.max(WAIT_MIN).saturating_add(LEAVING_TIME) };
    let (lease, ttl) = within(limit, arrived, start_lease(rpc, chosen, ttl_ms)).await?;

    let attempt = Attempt { rpc, lease, ttl, arrived, wait, keeps_place: chosen.is_some() };
    let request = v1::LockAcquireRequest { name, session_id: lease, mode: Some(mode.into()), value };
    let reply = within(limit, arrived, attempt.run(request)).await;
    if reply.is_err() && !attempt.keeps_place {
        // If this fails, the lease expires.
        let _ = within(limit, arrived, rpc.revoke(lease, None)).await;
    }
    reply
}

/// Awaits a step of a request, but no longer than until `limit` after the request has `arrived`.
async fn within<T>(
    limit: Duration,
    arrived: Instant,
    step: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    timeout(limit.saturating_sub(arrived.elapsed()), step).await.map_err(|_| unanswered())?
}

fn unanswered() -> Error {
    Error::Deadline { waiting_for: THE_LOCK.into(), maybe_committed: true }
}

/// Gives up whatever the requests with an id have obtained: a place in the queue, or the lock.
pub async fn withdraw(rpc: &Rpc, name: Bytes, args: WithdrawArgs) -> Reply {
    let lease = lease_of(&name, &args.id)?;
    match locks::revoke(rpc, name, lease, None).await {
        Ok(_) => reply::ok(&json!({ "withdrawn": true })),
        Err(HttpError::Call(Error::LeaseNotFound(_))) => reply::ok(&json!({ "withdrawn": false })),
        Err(failure) => Err(failure),
    }
}

/// Derives a lease from a lock's name and a client's id. Members of all versions must agree on the result.
fn lease_of(name: &[u8], id: &str) -> Result<LeaseId, Error> {
    if id.len() < ID_BYTES_MIN {
        return Err(invalid(format!("id must have at least {ID_BYTES_MIN} bytes: use a new random UUID")));
    }
    let hash = digest(&SHA256, &[digest(&SHA256, name).as_ref(), id.as_bytes()].concat());
    let first = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    Ok(u64::from_be_bytes(*first) % CHOSEN_LEASE_MAX + 1)
}

/// Grants a lease, or renews the chosen one if it exists. Returns its id and its time to live.
async fn start_lease(
    rpc: &Rpc,
    chosen: Option<LeaseId>,
    ttl_ms: u64,
) -> Result<(LeaseId, Duration), HttpError> {
    let request = v1::LeaseGrantRequest { id: chosen.unwrap_or(0), ttl_ms, write_options: None };
    match rpc.lease().grant(request).await.map(tonic::Response::into_inner).map_err(HttpError::from) {
        Ok(granted) => Ok((granted.id, Duration::from_millis(granted.ttl_ms))),
        Err(HttpError::Call(Error::LeaseExists(id))) => {
            Ok((id, rpc.keep_alive(id, Renewal::Plain).await?.ttl))
        }
        Err(failure) => Err(failure),
    }
}

/// A request that has its lease.
struct Attempt<'a> {
    rpc: &'a Rpc,
    lease: LeaseId,
    ttl: Duration,
    arrived: Instant,
    wait: Duration,
    keeps_place: bool,
}

type Updates = Streaming<v1::LockAcquireResponse>;

impl Attempt<'_> {
    async fn run(&self, request: v1::LockAcquireRequest) -> Reply {
        let value = request.value.clone();
        let mut request = tonic::Request::new(request);
        request.extensions_mut().insert(OnFailure::Leaves);

        let mut updates = self.rpc.lock().acquire(request).await?.into_inner();
        let queued = match self.next(&mut updates).await? {
            (header, Progress::Granted(held)) => return locks::granted(header, self.grant(held), self.ttl),
            (_, Progress::Queued(queued)) => queued,
        };
        if self.keeps_place {
            self.keep_place(queued.owner_key, value).await?;
        }
        let held = self.wait_for_grant(&mut updates, queued.position).await?;
        locks::renew_after(self.rpc, self.grant(held), self.arrived.elapsed()).await
    }

    /// Writes the entry as the client. That drops the claims of calls on it, so it stays when they end.
    async fn keep_place(&self, key: Bytes, value: Bytes) -> Result<(), HttpError> {
        let compares = vec![Compare::exists(key.clone())];
        let then_ops = vec![Op::Put(Put { key, value, lease: self.lease, prev_kv: false })];
        match self.rpc.txn(Txn { compares, then_ops, else_ops: Vec::new() }, None).await {
            // A full index or disk accepts only a request that returns to its entry, which an earlier one has written.
            Ok(_) | Err(Error::TooLarge { .. } | Error::NoSpace { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn wait_for_grant(&self, updates: &mut Updates, mut ahead: u64) -> Result<v1::Held, HttpError> {
        let mut renewals =
            pin!(timeout(self.wait.saturating_sub(self.arrived.elapsed()), self.keep_renewing()));
        loop {
            let (_, progress) = tokio::select! {
                biased;
                update = self.next(updates) => update?,
                ended = &mut renewals => return Err(ended.unwrap_or(HttpError::Busy { ahead })),
            };
            match progress {
                Progress::Granted(held) => return Ok(held),
                Progress::Queued(queued) => ahead = queued.position,
            }
        }
    }

    /// Renews the lease until the caller is refused. Other failures pass, or the queue reports the end of the lease.
    async fn keep_renewing(&self) -> HttpError {
        let interval = self.ttl / RENEWALS_PER_TTL;
        sleep(interval).await;
        loop {
            let pause = sleep(interval);
            match timeout(interval, self.rpc.keep_alive(self.lease, Renewal::Plain)).await {
                Ok(Err(HttpError::Call(error))) if error.refusal().is_some() => return error.into(),
                _ => pause.await,
            }
        }
    }

    async fn next(&self, updates: &mut Updates) -> Result<(Header, Progress), HttpError> {
        let update = timeout(self.rpc.timeout + SILENCE_MARGIN, updates.message())
            .await
            .map_err(|_| unanswered())??;
        let v1::LockAcquireResponse { header, progress } = update.unwrap_or_default();
        if let Some(Progress::Granted(_)) = progress {
            // The metrics count a stream as cancelled unless it is read to its end.
            updates.trailers().await?;
        }
        Ok((convert::answer::header(header)?, convert::required("progress", progress)?))
    }

    fn grant(&self, held: v1::Held) -> Grant {
        Grant {
            guard: Guard { owner_key: held.owner_key, fencing_token: held.fencing_token },
            lease: self.lease,
        }
    }
}
