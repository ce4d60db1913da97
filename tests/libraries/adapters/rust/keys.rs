//! The commands that read and write single keys.

use std::time::Duration;

use quorate::{Bytes, KeyRange, KeyValue, Level, Op, OpResult, Put};
use serde_json::{Value, json};

use crate::{Outcome, Request, Session};

pub async fn put(session: &Session, request: &Request) -> Outcome {
    let value = vec![b'x'; request.size.unwrap_or(1)];
    let mut put = timed!(session.client.put(request.key.clone(), value), request).lease(request.lease);
    if let Some(lock) = request.lock {
        put = put.guarded(&session.locks.borrow()[&lock]);
    }
    if let Some(id) = &request.request_id {
        put = put.request_id(id.clone());
    }

    let answer = match request.ttl() {
        Some(ttl) => put.ttl(ttl).await?,
        None => put.await?,
    };
    Ok(answer.header.revision.into())
}

pub async fn get(session: &Session, request: &Request) -> Outcome {
    let mut get = timed!(session.client.get(request.key.clone()), request).revision(request.revision);
    if let Some(level) = &request.level {
        get = get.at(match level.as_str() {
            "bounded" => Level::Bounded { max_age: Duration::from_secs(60) },
            "session" => Level::Session { min_revision: 1 },
            name => name.parse()?,
        });
    }
    if let Some(route) = &request.route {
        get = get.route(route.parse().expect("the route is valid"));
    }

    let answer = get.await?;
    let evidence = &answer.evidence;
    Ok(json!({
        "size": answer.kv.as_ref().map(size),
        "member": evidence.served_by,
        "evidence": {
            "level": evidence.level_served.name(),
            "mechanism": evidence.mechanism.name(),
            "role": evidence.role.name(),
        },
    }))
}

pub async fn txn(session: &Session, request: &Request) -> Outcome {
    let gets = request.gets.iter().map(|key| Op::get(KeyRange::key(key.clone())));
    let puts = request.puts.iter().map(|key| {
        Op::Put(Put { key: key.clone().into(), value: "x".into(), lease: request.lease, prev_kv: false })
    });
    let txn = gets.chain(puts).fold(session.client.txn(), |txn, op| txn.then(op));

    let answer = timed!(txn, request).await?;
    let sizes = answer.result.results.iter().filter_map(|result| match result {
        OpResult::Range(range) => Some(Value::from(range.kvs.first().map(size))),
        _ => None,
    });
    Ok(sizes.collect())
}

pub async fn increment(session: &Session, request: &Request) -> Outcome {
    let add_one = |old: Option<Bytes>| {
        let number = old.and_then(|old| str::from_utf8(&old).ok()?.parse::<u64>().ok());
        (number.expect("the key has a number") + 1).to_string()
    };

    let answer = timed!(session.client.update(request.key.clone(), add_one), request).await?;
    Ok(String::from_utf8_lossy(&answer.result).into_owned().into())
}

fn size(pair: &KeyValue) -> usize {
    pair.value.len()
}
