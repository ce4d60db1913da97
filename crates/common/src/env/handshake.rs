//! Exchanges HTTP/2 settings on a new connection, before the HTTP/2 library gets it.
//!
//! A proxy accepts connections for a dead member, and the kernel does so for a frozen one. The library sends its first
//! request without waiting for the server, so the outcome of that request would be unknown.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::BoxIo;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame types (RFC 9113, section 6).
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

const NO_SETTINGS: [u8; 9] = [0, 0, 0, SETTINGS, 0, 0, 0, 0, 0];
const SETTINGS_ACK: [u8; 9] = [0, 0, 0, SETTINGS, 1, 0, 0, 0, 0];

/// Where the text begins in the payload of a GOAWAY frame.
const GOAWAY_TEXT_OFFSET: usize = 8;

/// A server that sends more than this before its acknowledgement speaks another protocol.
const RECEIVED_BYTES_MAX: usize = 16 << 10;

/// Sends empty settings, and waits until the server has acknowledged them. The library's own settings follow later.
pub(super) async fn complete(mut io: BoxIo) -> io::Result<BoxIo> {
    io.write_all(&[PREFACE, &NO_SETTINGS].concat()).await?;
    io.flush().await?;
    let received = frames_before_ack(&mut io).await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::other("the connection was accepted, but closed without an answer")
        }
        _ => error,
    })?;
    Ok(BoxIo::new(Greeted { io, received: received.into(), preface_left: PREFACE.len() }))
}

async fn frames_before_ack(io: &mut BoxIo) -> io::Result<Vec<u8>> {
    let (mut frames, mut head) = (Vec::new(), [0; 9]);
    loop {
        io.read_exact(&mut head).await?;
        if head == SETTINGS_ACK {
            return Ok(frames);
        }
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        if frames.len() + length > RECEIVED_BYTES_MAX {
            return Err(io::Error::other(
                "the server does not speak HTTP/2: is it another program, or does it need TLS?",
            ));
        }
        let mut payload = vec![0; length];
        io.read_exact(&mut payload).await?;
        if head[3] == GOAWAY {
            let why = payload.get(GOAWAY_TEXT_OFFSET..).unwrap_or_default().escape_ascii();
            return Err(io::Error::other(format!("the server refused the connection: {why}")));
        }
        frames.extend(head.into_iter().chain(payload));
    }
}

/// A connection that looks new to the library: it replays the server's frames, and discards the second preface.
struct Greeted {
    io: BoxIo,
    received: Bytes,
    preface_left: usize,
}

impl AsyncRead for Greeted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.received.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, buf);
        }
        let length = self.received.len().min(buf.remaining());
        buf.put_slice(&self.received.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Greeted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.preface_left == 0 {
            return Pin::new(&mut self.io).poll_write(cx, buf);
        }
        let discarded = self.preface_left.min(buf.len());
        self.preface_left -= discarded;
        Poll::Ready(Ok(discarded))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
