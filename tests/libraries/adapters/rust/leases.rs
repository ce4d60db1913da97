//! The commands for leases and registrations.

use serde_json::Value;

use crate::{Outcome, Request, Session};

pub async fn lease(session: &Session, request: &Request) -> Outcome {
    let lease = timed!(session.client.lease(request.ttl().expect("a lease has a TTL")), request).await?;
    lease.hold().await?;

    request.emit(lease.id());
    lease.lost().cancelled().await;
    Ok(Value::Null)
}

pub async fn register(session: &Session, request: &Request) -> Outcome {
    let ttl = request.ttl().expect("a registration has a TTL");
    let registration = timed!(session.client.register(request.key.clone(), "x").ttl(ttl), request).await?;

    session.registrations.borrow_mut().push(registration);
    Ok(Value::Null)
}
