//! Removes the `:authority` header from the requests of an HTTP/2 connection.
//!
//! gRPC clients put whatever they were given as a target into this header: `a:1,b:2,c:3`, `#initially=[…]`, the
//! path of a socket, or nothing. etcd ignores it. The `h2` library resets such a call before a service sees it,
//! but accepts a request without the header, and a member has no use for it.
//!
//! `frames` finds the header blocks in the received bytes, and `fields` edits them. The result is never longer than
//! the input, so it is written over it. Only a header block that is split between two reads is buffered.

mod fields;
mod frames;
#[cfg(test)]
mod tests;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::frames::Frames;

/// A connection whose requests are read without their `:authority`.
pub struct WithoutAuthority<IO> {
    io: IO,
    frames: Frames,
    /// Received bytes that the reader has not got yet. The first `edited` are ready for it. The rest is the
    /// beginning of a frame header or of a header block.
    held: Vec<u8>,
    edited: usize,
}

impl<IO> WithoutAuthority<IO> {
    /// Wraps a connection from which nothing has been read, not even the preface.
    pub fn new(io: IO) -> WithoutAuthority<IO> {
        WithoutAuthority { io, frames: Frames::new(), held: Vec::new(), edited: 0 }
    }

    /// Edits newly received bytes in place, and returns how many of them the reader may have.
    fn edit(&mut self, received: &mut [u8]) -> io::Result<usize> {
        if self.held.is_empty() {
            let progress = self.frames.edit(received)?;
            self.held.extend_from_slice(&received[progress.read..]);
            return Ok(progress.written);
        }

        // Earlier bytes are incomplete, so the new ones must follow them through the buffer.
        self.held.extend_from_slice(received);
        let progress = self.frames.edit(&mut self.held)?;
        self.held.drain(progress.written..progress.read);
        self.edited = progress.written;
        Ok(0)
    }

    fn hand_over(&mut self, buf: &mut ReadBuf<'_>) {
        let count = self.edited.min(buf.remaining());
        buf.put_slice(&self.held[..count]);
        self.held.drain(..count);
        self.edited -= count;
        if self.held.is_empty() {
            // An idle connection keeps no buffer.
            self.held = Vec::new();
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for WithoutAuthority<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        while self.edited == 0 {
            ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
            let is_end = buf.filled().len() == start;

            // Even after an error, the reader must not get bytes that were not edited.
            let edited = self.edit(&mut buf.filled_mut()[start..]);
            buf.set_filled(start + edited.as_ref().map_or(0, |count| *count));
            if edited? > 0 || is_end {
                return Poll::Ready(Ok(()));
            }
        }

        self.hand_over(buf);
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for WithoutAuthority<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Returns the error that closes a connection whose client has violated the protocol.
fn malformed(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
