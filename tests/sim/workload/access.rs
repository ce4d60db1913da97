//! Enables authentication while the other clients are at work, then grants and revokes a role in turn.

use std::sync::Arc;

use quorate_lab::torture::access::{self, GUEST, Revocations};
use quorate_types::{KeyRange, ROOT};
use tokio::time::{sleep, timeout};

use super::Clients;
use crate::world::{ms, now};

pub async fn work(clients: Arc<Clients>) {
    let checking = timeout(clients.plan.length.saturating_sub(now()), check(&clients));
    if let Ok(violation) = checking.await {
        clients.world.trace.violation(format!("permissions: {violation}"));
    }
}

/// Runs until it finds a violation.
async fn check(clients: &Clients) -> String {
    let root = clients.client_as(ROOT, true);
    while let Err(error) = access::enable(&root, &[KeyRange::all()]).await {
        if error.refusal().is_some() {
            return format!("authentication cannot be enabled: {error}");
        }
        sleep(ms(100)).await;
    }
    clients.world.trace.event("root", "has enabled authentication");
    let mut revocations = Revocations::new(root, clients.client_as(GUEST, false));
    loop {
        match revocations.round().await {
            Ok(true) => clients.world.cover("revocation checked"),
            Ok(false) => {}
            Err(violation) => return violation,
        }
    }
}
