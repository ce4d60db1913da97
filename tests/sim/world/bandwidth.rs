//! Links of limited bandwidth. turmoil delivers bytes at any rate, so the receiver delays them. Bytes that
//! have not been transmitted yet wait in turmoil's buffers, as they would in the sender's socket, and delay
//! everything after them on the same connection.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};
use turmoil::net::TcpStream;

/// The lowest bandwidth that the default settings support, in bytes per second.
pub const BANDWIDTH_MIN: u64 = 1_000_000;

/// Connections take turns on a link in chunks of at most this size.
const CHUNK_BYTES: usize = 16 << 10;

/// Bytes are delivered this much earlier than they are due. Otherwise a link would stand idle whenever a timer
/// is rounded up.
const HEAD_START: Duration = Duration::from_millis(2);

/// The links that lead to one host. All connections from the same sender share the bandwidth.
pub struct Bandwidth {
    bytes_per_second: u64,
    /// For each sender, when its link has transmitted all the chunks that it has accepted.
    busy_until: Mutex<BTreeMap<IpAddr, Instant>>,
}

impl Bandwidth {
    pub fn new(bytes_per_second: u64) -> Arc<Bandwidth> {
        Arc::new(Bandwidth { bytes_per_second, busy_until: Mutex::default() })
    }

    /// Queues a chunk on the link from `sender`. Returns when it arrives.
    fn transmit(&self, sender: IpAddr, bytes: usize) -> Instant {
        let (mut links, now) =
            (self.busy_until.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let busy_until = links.entry(sender).or_insert(now);
        *busy_until =
            now.max(*busy_until) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        *busy_until
    }
}

/// A connection whose incoming bytes are limited by a [`Bandwidth`].
pub struct Paced {
    stream: TcpStream,
    bandwidth: Arc<Bandwidth>,
    /// The chunk in transit, or its unread rest.
    chunk: Bytes,
    /// Pending while the chunk is in transit.
    arrival: Option<Pin<Box<Sleep>>>,
}

impl Paced {
    pub fn new(stream: TcpStream, bandwidth: Arc<Bandwidth>) -> Paced {
        Paced { stream, bandwidth, chunk: Bytes::new(), arrival: None }
    }

    /// Starts the transit of the next chunk. At the end of the stream, the chunk is empty.
    fn poll_next_chunk(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [0; CHUNK_BYTES];
        let mut read = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
        self.chunk = Bytes::copy_from_slice(read.filled());
        let due = self.bandwidth.transmit(self.stream.peer_addr()?.ip(), self.chunk.len());
        self.arrival = (due > Instant::now() + HEAD_START).then(|| Box::pin(sleep_until(due - HEAD_START)));
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Paced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.chunk.is_empty() {
            ready!(self.poll_next_chunk(cx))?;
        }
        if let Some(arrival) = &mut self.arrival {
            ready!(arrival.as_mut().poll(cx));
        }
        let length = self.chunk.len().min(buf.remaining());
        buf.put_slice(&self.chunk.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Paced {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
