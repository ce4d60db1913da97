//! Backups in an object store.

pub mod cloud;
mod download;
mod ignored;
mod upload;

use std::{io, sync::Arc};

use object_store::{
    ObjectStore, ObjectStoreExt, PutMode,
    list::{PaginatedListOptions, PaginatedListStore},
    path::{DELIMITER, Path},
};

use self::ignored::Ignored;
pub use self::{download::Download, upload::Upload};

/// An object store that can list the names with a given beginning.
pub trait ListingStore: ObjectStore + PaginatedListStore {}

impl<S: ObjectStore + PaginatedListStore> ListingStore for S {}

/// An object, or the common prefix of several, which acts as their directory.
#[derive(Clone, Debug)]
pub struct Object {
    store: Arc<dyn ListingStore>,
    /// A second client for the store, with longer timeouts for large requests.
    uploads: Arc<dyn ListingStore>,
    path: Path,
    ignored: Ignored,
}

impl Object {
    /// Returns the object `name` in this directory.
    pub fn child(&self, name: &str) -> Object {
        Object { path: self.path.clone().join(name), ..self.clone() }
    }

    /// Adds an ignored variable to an error that it may have caused.
    pub fn explain(&self, error: io::Error) -> io::Error {
        self.ignored.explain(error)
    }

    /// Returns the client for all requests but uploads, unless it would use the wrong credentials.
    fn store(&self) -> io::Result<&dyn ListingStore> {
        self.ignored.check().map(|()| &*self.store)
    }

    /// Like [`Object::store`], for uploads.
    fn uploads(&self) -> io::Result<&dyn ListingStore> {
        self.ignored.check().map(|()| &*self.uploads)
    }

    /// Returns the names in this directory that begin with `prefix`. The store selects them, because a list
    /// fails as a whole if it contains a name that `object_store` cannot parse.
    pub async fn names(&self, prefix: &str) -> io::Result<Vec<String>> {
        let prefix = self.child(prefix).path;
        let (mut names, mut page_token) = (Vec::new(), None);
        loop {
            let delimiter = Some(DELIMITER.into());
            let options = PaginatedListOptions { delimiter, page_token, ..Default::default() };
            let page = self.store()?.list_paginated(Some(prefix.as_ref()), options).await?;
            let objects = page.result.objects.iter();
            names.extend(objects.filter_map(|object| object.location.filename().map(str::to_owned)));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(names);
            }
        }
    }

    /// Creates a small object. Returns false if it already exists.
    pub async fn create(&self, content: String) -> io::Result<bool> {
        match self.store()?.put_opts(&self.path, content.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn delete(&self) -> io::Result<()> {
        Ok(self.store()?.delete(&self.path).await?)
    }
}

#[cfg(all(test, feature = "cloud"))]
mod s3_tests;
#[cfg(test)]
mod tests;
