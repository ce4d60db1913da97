//! A store whose kind is chosen at run time.

use std::{fmt, sync::Arc};

use crate::{
    Store,
    backend::{Backend, Handle},
};

/// A [`Client`](crate::Client) or an embedded `Node`, with the same request methods. Cheap to clone.
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::AnyStore;
///
/// // This type is the same whether the program embeds a member or not.
/// struct Jobs {
///     store: AnyStore,
/// }
///
/// let jobs = Jobs { store: AnyStore::new(&client) };
/// jobs.store.put("jobs/42", "done").await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct AnyStore(Arc<dyn Backend>);

impl AnyStore {
    /// Returns a handle that shares everything with `store`, as a clone does. Keep a `Node` too, to shut it down.
    pub fn new(store: &impl Store) -> AnyStore {
        AnyStore(store.shared_backend())
    }
}

crate::request_methods!(AnyStore);

impl Handle for AnyStore {
    fn backend(&self) -> &dyn Backend {
        &*self.0
    }

    fn shared_backend(&self) -> Arc<dyn Backend> {
        self.0.clone()
    }
}

impl fmt::Debug for AnyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyStore").finish_non_exhaustive()
    }
}
