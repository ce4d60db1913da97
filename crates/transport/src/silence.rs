//! Decides when to give up on a client that sends nothing.
//!
//! A client that misses a ping is dead or paused, and a member cannot tell which. Some libraries never resume a
//! watch, so the connection stays open for as long as it harms no other client.

use std::{
    future::pending,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use h2::{Ping, PingPong};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Settings, connections::Connection, long_lived::LongLived};

/// The longest normal delay of a timer. A longer one shows that this process was paused.
const LATENESS_MAX: Duration = Duration::from_millis(500);

/// Lets a client that has missed a ping keep its connection.
#[derive(Clone)]
pub struct Pauses {
    /// How long a ping can stay unanswered.
    pub time_max: Duration,
    /// Returns whether the service is running out of watches.
    pub needs_watches: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Pauses {
    fn allow(&self, connection: &Connection, silent_for: Duration) -> bool {
        let has = |kind| connection.calls.of(kind).load(Relaxed) > 0;
        let memory = connection.share.memory();

        let blocks_lock = has(LongLived::Waiter);
        let blocks_calls = connection.is_busy() && memory.is_short();
        let blocks_watches =
            has(LongLived::Watch) && (memory.is_short_of_watches() || (self.needs_watches)());
        silent_for < self.time_max && !blocks_lock && !blocks_calls && !blocks_watches
    }
}

/// Resolves when the connection of a silent client must be closed.
pub async fn silence(pings: Option<PingPong>, connection: &Connection, settings: &Settings) {
    let Some(mut pings) = pings else { return pending().await };
    loop {
        let received = connection.received();
        sleep(settings.ping_interval).await;
        if connection.received() == received && !is_alive(&mut pings, connection, settings).await {
            return;
        }
    }
}

/// Pings the client. The timeout is extended for as long as other data keeps arriving, or a pause is allowed.
async fn is_alive(pings: &mut PingPong, connection: &Connection, settings: &Settings) -> bool {
    let mut response = pin!(pings.ping(Ping::opaque()));
    let mut silent_for = Duration::ZERO;
    loop {
        let received = connection.received();
        let due = Instant::now() + settings.ping_timeout;
        if let Ok(response) = timeout_at(due, &mut response).await {
            return response.is_ok();
        }
        if connection.received() != received {
            silent_for = Duration::ZERO;
            continue;
        }

        // The response may be waiting to be read, or the client may have been paused too.
        if due.elapsed() > LATENESS_MAX {
            continue;
        }

        silent_for += settings.ping_timeout;
        connection.record_silence();
        if !settings.pauses.as_ref().is_some_and(|pauses| pauses.allow(connection, silent_for)) {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http::Request;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio_util::sync::CancellationToken;
    use tonic::body::Body;

    use super::*;
    use crate::{CallMemory, Connections, Limits, serve, tests::SETTINGS};

    const BUDGET: usize = 16 << 20;

    /// Connects to a port with one slot, starts a call, and then ignores pings.
    async fn paused(kind: LongLived, needs_watches: bool) -> (DuplexStream, Arc<Connections>) {
        let service = tower::service_fn(move |request: Request<Body>| {
            request.extensions().get::<Arc<CallMemory>>().expect("a budget").claim(kind).expect("room");
            pending()
        });
        let pauses =
            Pauses { time_max: Duration::from_secs(600), needs_watches: Arc::new(move || needs_watches) };
        let settings = Settings { pauses: Some(pauses), ..SETTINGS };
        let port = Connections::new(&Limits { connections_max: 1, bytes_name: "test", bytes_max: BUDGET });
        let (mut client, server) = duplex(64 << 10);
        let incoming = stream::iter([Ok(server)]).chain(stream::pending());
        tokio::spawn(serve(port.clone(), settings, service, incoming, CancellationToken::new()));

        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("a preface");
        client.write_all(b"\0\0\x03\x01\x05\0\0\0\x01\x83\x86\x84").await.expect("a call");
        sleep(Duration::from_secs(1)).await;
        (client, port)
    }

    async fn seconds_until_closed(mut client: DuplexStream) -> u64 {
        let began = Instant::now();
        client.read_to_end(&mut Vec::new()).await.expect("closed");
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_client_stays_unless_it_waits_for_a_lock_or_its_watches_are_needed() {
        for (kind, needs_watches, seconds) in [
            (LongLived::Watch, false, 609),
            (LongLived::Watch, true, 14),
            (LongLived::Requests, true, 609),
            (LongLived::Waiter, false, 14),
        ] {
            let (client, _) = paused(kind, needs_watches).await;
            assert_eq!(seconds_until_closed(client).await, seconds, "{kind:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_member_during_a_ping_is_not_the_silence_of_a_waiter() {
        let (client, _) = paused(LongLived::Waiter, false).await;
        sleep(SETTINGS.ping_interval).await;

        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(seconds_until_closed(client).await, SETTINGS.ping_timeout.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_client_gives_up_its_memory() {
        let (client, port) = paused(LongLived::Watch, false).await;
        let other = port.admit(None).expect("a guest");
        sleep(Duration::from_secs(60)).await;

        let call = CallMemory::new(other.connection.clone());
        call.hold(BUDGET);
        assert_eq!(seconds_until_closed(client).await, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_gives_up_its_slot_only_while_it_is_silent() {
        let (mut client, port) = paused(LongLived::Watch, false).await;
        let gets_slot = || port.admit(None).expect("admitted").connection.claim_slot().is_ok();
        sleep(Duration::from_secs(60)).await;
        client.write_all(b"\0\0\0\x04\0\0\0\0\0").await.expect("a sign of life");
        sleep(Duration::from_secs(1)).await;
        assert!(!gets_slot());

        sleep(Duration::from_secs(60)).await;
        assert!(gets_slot());
        assert_eq!(seconds_until_closed(client).await, 1);
    }
}
