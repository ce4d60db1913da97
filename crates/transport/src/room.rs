//! Accounts for the memory of a port's connections, and for what long-lived calls take beyond their fixed charge.
//!
//! Together these must fit into the port's *room*, which its owner can resize at any time. A small room lowers the limit on
//! connections. Calls that wait get only a part of what the connections leave, so that another client can still connect.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Returns the charge for one connection: its task, and the buffers of the HTTP and TLS libraries.
pub const fn connection_bytes(has_tls: bool) -> usize {
    if has_tls { 56 << 10 } else { 44 << 10 }
}

/// The part of a limit that watch streams and waiters may take.
#[derive(Clone, Copy, Debug)]
pub enum Allowance {
    /// Three quarters, for calls that make the queue of a lock longer.
    NewWaiters,
    /// Seven eighths. The difference is a reserve for waiters whose member has failed.
    All,
}

impl Allowance {
    pub fn of(self, limit: usize) -> usize {
        match self {
            Allowance::NewWaiters => limit - limit / 4,
            Allowance::All => limit - limit / 8,
        }
    }
}

/// The memory for the connections of one port. It has no limit until it is resized.
#[derive(Debug)]
pub struct Room {
    bytes_max: AtomicUsize,
    connection_bytes: AtomicUsize,
    /// The bytes that calls take beyond their charges to the budget for calls.
    pub(super) call_bytes: AtomicUsize,
    /// The number of HTTP/1.1 connections whose request waits. Such a connection cannot be used for anything else.
    pub(super) occupied: AtomicUsize,
}

impl Default for Room {
    fn default() -> Room {
        Room {
            bytes_max: AtomicUsize::new(usize::MAX),
            connection_bytes: AtomicUsize::new(connection_bytes(false)),
            call_bytes: AtomicUsize::new(0),
            occupied: AtomicUsize::new(0),
        }
    }
}

impl Room {
    /// Sets the size of the room, and the charge for each connection. Open connections and calls continue.
    pub fn resize(&self, bytes_max: usize, connection_bytes: usize) {
        self.bytes_max.store(bytes_max, Relaxed);
        self.connection_bytes.store(connection_bytes, Relaxed);
    }

    /// Returns the bytes that the open calls are charged, together with this many `connections`.
    pub fn held(&self, connections: usize) -> usize {
        self.call_bytes.load(Relaxed) + connections * self.connection_bytes.load(Relaxed)
    }

    /// Returns the number of connections that fit beside the open calls. Calls that were admitted to a larger room do not
    /// lock out all connections.
    pub(super) fn connections_max(&self) -> usize {
        let bytes_max = self.bytes_max.load(Relaxed);
        let of_calls = self.call_bytes.load(Relaxed).min(Allowance::All.of(bytes_max));
        (bytes_max - of_calls) / self.connection_bytes.load(Relaxed)
    }

    /// Whether another watch stream or waiter fits beside this many `connections`.
    pub(super) fn fits_call(&self, connections: usize, allowance: Allowance) -> bool {
        let bytes_max = self.bytes_max.load(Relaxed);
        let occupied = self.occupied.load(Relaxed);
        let of_others = connections.saturating_sub(occupied) * self.connection_bytes.load(Relaxed);

        // Idle connections can fill the room, and they give way only to other connections.
        let left = bytes_max.saturating_sub(of_others).max(bytes_max / 8);
        self.held(occupied) < allowance.of(left)
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        debug_assert_eq!(*self.call_bytes.get_mut(), 0, "calls take room on a closed port");
        debug_assert_eq!(*self.occupied.get_mut(), 0, "a closed port counts occupied connections");
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, sync::Arc};

    use quorate_types::Error;

    use crate::{CallMemory, Connections, Limits, LongLived, connections::Admitted};

    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;

    fn port(connections_max: usize, bytes_max: usize) -> Arc<Connections> {
        Connections::new(&Limits { connections_max, bytes_name: "limits.test", bytes_max })
    }

    fn connect(port: &Arc<Connections>) -> Result<Admitted, Error> {
        let admitted = port.admit(None).expect("at least a guest");
        admitted.connection.claim_slot().map(|()| admitted)
    }

    /// Starts a waiter that takes 16 KiB of the room.
    fn wait(client: &Admitted) -> Result<Arc<CallMemory>, Error> {
        let call = CallMemory::new(client.connection.clone());
        call.claim(LongLived::Waiter)?;
        call.take_room(16 * KIB);
        Ok(call)
    }

    /// Returns the numbers of waiters outside and inside the reserve.
    fn count<'a>(waiters: impl Iterator<Item = &'a Arc<CallMemory>>) -> (usize, usize) {
        let (new, returning): (Vec<_>, Vec<_>) = waiters.partition(|call| call.check_new_waiter().is_ok());
        (new.len(), returning.len())
    }

    fn limit_of<T>(result: Result<T, Error>) -> String {
        match result.err() {
            Some(Error::Overloaded { what, .. }) => what,
            other => panic!("not a limit: {other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_leave_memory_for_renewals_and_watches() {
        let port = port(1000, 16 * MIB);
        let clients: Vec<_> = (0..500).map(|_| connect(&port).unwrap()).collect();

        let waiters: Vec<_> = clients.iter().cycle().map_while(|client| wait(client).ok()).collect();
        assert_eq!(count(waiters.iter()), (768, 128));
        assert_eq!(limit_of(wait(&clients[0])), "the memory for waiters");

        let open = |client: &Admitted, kind| {
            let call = CallMemory::new(client.connection.clone());
            call.check_new_call().and_then(|()| call.claim(kind)).map(|()| call).ok()
        };
        let watches: Vec<_> = clients.iter().map_while(|client| open(client, LongLived::Watch)).collect();
        assert_eq!(watches.len(), 448);
        assert!(clients.iter().all(|client| open(client, LongLived::Requests).is_some()));
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_leave_room_for_connections() {
        let port = port(1000, 1 << 30);
        port.memory().room().resize(129 * 32 * KIB, 32 * KIB);
        let hog = connect(&port).unwrap();

        let waiters: Vec<_> = iter::from_fn(|| wait(&hog).ok()).collect();
        assert_eq!(count(waiters.iter()), (192, 32));

        let others: Vec<_> = iter::from_fn(|| connect(&port).ok()).collect();
        assert_eq!((others.len(), port.max()), (16, 17));

        drop(waiters);
        assert_eq!(port.max(), 129);
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_over_http1_leave_slots_for_connections() {
        let port = port(64, 1 << 30);
        let connect_and_wait = || {
            let client = connect(&port)?;
            client.connection.note_http1();
            Ok((wait(&client)?, client))
        };

        let waiters: Vec<_> = iter::from_fn(|| connect_and_wait().ok()).collect();
        assert_eq!(count(waiters.iter().map(|(call, _)| call)), (48, 8));
        assert_eq!(limit_of(connect_and_wait()), "limits.connections_max");

        wait(&connect(&port).unwrap()).expect("a waiter over HTTP/2 does not occupy its connection");
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_fill_the_room_can_still_wait() {
        let port = port(1000, 1 << 30);
        port.memory().room().resize(128 * 32 * KIB, 32 * KIB);

        let clients: Vec<_> = iter::from_fn(|| connect(&port).ok()).collect();
        let waiters: Vec<_> = iter::from_fn(|| wait(&clients[0]).ok()).collect();
        assert_eq!((clients.len(), count(waiters.iter())), (128, (24, 4)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_smaller_room_closes_nothing_until_the_excess_is_shed() {
        let port = port(1000, 1 << 30);
        let mut clients: Vec<_> = (0..100).map(|_| connect(&port).unwrap()).collect();
        let holders: Vec<_> = clients.drain(..10).collect();
        holders.iter().for_each(|holder| holder.connection.record_renewal());
        assert_eq!(port.shed(), 0);

        port.memory().room().resize(20 * 32 * KIB, 32 * KIB);
        assert_eq!(limit_of(connect(&port)), "limits.connections_max");
        assert_eq!(port.excess(), 80);

        while port.shed() > 0 {}
        let is_open = |client: &&Admitted| !client.connection.is_closing();
        assert_eq!([&holders, &clients].map(|all| all.iter().filter(is_open).count()), [10, 10]);
    }
}
