//! The background task of a session. It keeps the session alive while it is in use, and frees its memory in the cluster
//! once it is idle.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_types::{CallOptions, Error, ErrorClass, Txn};
use tokio::time::sleep;
use tracing::debug;

use super::{Session, SessionOwner, TTL};

/// The session is closed after this many consecutive keep-alives without a write. This frees memory in the
/// cluster, which stores each session's latest responses.
const IDLE_KEEP_ALIVES_MAX: u32 = 3;

/// How long a large response waits for the next write to acknowledge it. Other clients' writes may be waiting for its room.
const ACKNOWLEDGE_AFTER: Duration = Duration::from_millis(250);

/// Returns the task of a new session. It does not keep `owner` alive.
pub(super) fn run<O: SessionOwner>(owner: &O, session: Arc<Session>) -> BoxFuture<'static, ()> {
    let acknowledging = acknowledge_when_idle(owner.upgrader(), session.clone());
    let keeping = keep_alive(owner.upgrader(), session);

    Box::pin(async {
        tokio::select! {
            biased;
            () = keeping => {}
            () = acknowledging => {}
        }
    })
}

/// Keeps a session alive until it expires, is closed or goes idle, or until its owner is gone.
async fn keep_alive<O: SessionOwner>(owner: impl Fn() -> Option<O>, session: Arc<Session>) {
    let mut idle = 0;
    let options = CallOptions { timeout: Some(TTL / 6), ..CallOptions::default() };

    while session.is_usable() {
        sleep(TTL / 3).await;
        let Some(owner) = owner() else { return };

        let used = std::mem::take(&mut session.state.lock().used);
        idle = if used { 0 } else { idle + 1 };
        if idle >= IDLE_KEEP_ALIVES_MAX && session.end_if_unused() {
            let closed = owner.end_session(session.id, options).await;
            debug!(?closed, session = session.id, "closed an idle session");
            return;
        }

        match owner.keep_alive(session.id, options.clone()).await {
            Err(Error::LeaseNotFound(_)) => session.end(),
            Err(error) => debug!(%error, session = session.id, "cannot keep the session alive"),
            Ok(_) => {}
        }
    }
}

/// Frees large responses that no write follows. Only a write can acknowledge a response, so this sends an empty one.
/// Closing the session would free them too, but a cluster at its limit might refuse the next session.
async fn acknowledge_when_idle<O: SessionOwner>(owner: impl Fn() -> Option<O>, session: Arc<Session>) {
    loop {
        session.stored_large.notified().await;

        while session.holds_large_response() {
            let before = session.acknowledged_below();
            sleep(ACKNOWLEDGE_AFTER).await;
            if session.acknowledged_below() != before {
                continue;
            }

            let Some(owner) = owner() else { return };
            match acknowledge(&owner, &session).await {
                Ok(()) => {}
                Err(error) if error.is_outage(true) || error.retryable() => {}
                // The responses are freed when the idle session is closed.
                Err(error) => {
                    debug!(%error, session = session.id, "cannot acknowledge the session's responses");
                    break;
                }
            }
        }
    }
}

/// Acknowledges all responses, unless a write is in progress.
async fn acknowledge(owner: &impl SessionOwner, session: &Arc<Session>) -> Result<(), Error> {
    // The cluster always has room for a small response to the oldest write, so this one never needs another number.
    let Some(number) = session.next_number(1).filter(|number| number.ack_below == number.seq) else {
        return Ok(());
    };

    let options =
        CallOptions { session: Some(number.for_attempt()), timeout: Some(TTL / 6), ..CallOptions::default() };
    owner.txn_with(Txn::default(), options).await?;
    number.record_response(0);
    Ok(())
}
