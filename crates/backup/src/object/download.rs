//! Reads an object of any size, over a link of any speed.
//!
//! `object_store` limits the time of a request, including its body. So each request asks for one range, and
//! is received in full before the slower reader gets it. If a response breaks off, the next request continues
//! where it ended.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt};

use super::Object;

/// The size of a range. One range is held in memory.
pub(super) const RANGE_BYTES: u64 = 8 << 20;

/// A position in one version of an object.
#[derive(Clone)]
pub struct Download {
    object: Object,
    version: ObjectMeta,
    position: u64,
}

impl Download {
    /// Prepares to read the current version of `object`.
    pub async fn of(object: Object) -> io::Result<Download> {
        let version = object.store()?.head(&object.path).await.map_err(read_error)?;
        Ok(Download { object, version, position: 0 })
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the object has changed, or if a request brings no bytes although `object_store` has
    /// retried it.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.position >= self.version.size {
            return Ok(None);
        }
        let mut part = BytesMut::new();
        let received = self.receive_range(&mut part).await;
        if part.is_empty() {
            return Err(received.err().unwrap_or_else(|| io::Error::other("the store sent an empty range")));
        }
        self.position += part.len() as u64;
        Ok(Some(part.freeze()))
    }

    async fn receive_range(&self, part: &mut BytesMut) -> io::Result<()> {
        let range = self.position..self.version.size.min(self.position + RANGE_BYTES);
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let response = self.object.store()?.get_opts(&self.object.path, options).await.map_err(read_error)?;
        if !is_same_version(&response.meta, &self.version) {
            return Err(io::Error::other("it was replaced while it was being read: run the command again"));
        }
        let mut body = response.into_stream();
        while let Some(bytes) = body.try_next().await.map_err(read_error)? {
            part.extend_from_slice(&bytes);
        }
        Ok(())
    }
}

/// Gives an outage of the store a kind, so that it is not mistaken for a damaged backup.
fn read_error(error: object_store::Error) -> io::Error {
    match error {
        object_store::Error::Generic { .. } => io::Error::new(io::ErrorKind::NotConnected, error),
        error => error.into(),
    }
}

fn is_same_version(a: &ObjectMeta, b: &ObjectMeta) -> bool {
    a.size == b.size && a.e_tag == b.e_tag && (a.e_tag.is_some() || a.last_modified == b.last_modified)
}
