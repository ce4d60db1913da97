//! Writes an object in parts.

use std::io;

use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt};

use super::Object;

/// An upload that replaces an object once it is complete.
pub struct Upload(Box<dyn MultipartUpload>);

impl Upload {
    pub async fn begin(object: &Object) -> io::Result<Upload> {
        Ok(Upload(object.uploads()?.put_multipart(&object.path).await?))
    }

    pub async fn put(&mut self, part: Bytes) -> io::Result<()> {
        Ok(self.0.put_part(part.into()).await?)
    }

    pub async fn complete(&mut self) -> io::Result<()> {
        self.0.complete().await?;
        Ok(())
    }

    /// Deletes the parts that have been uploaded.
    pub async fn abort(mut self) -> io::Result<()> {
        Ok(self.0.abort().await?)
    }
}
