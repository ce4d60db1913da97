//! Builds the documented requests for locks and elections from a [`LockOptions`], which many tests keep in a table.

use futures::future::BoxFuture;
use quorate::{Error, Leadership, LockGuard, Store, recipes::LockOptions, requests::AcquireRequest};

pub trait WithOptions: Store {
    fn lock_with(&self, options: LockOptions) -> BoxFuture<'_, Result<LockGuard<Self>, Error>> {
        configured(self.lock(options.name.clone()).mode(options.mode), options).into_future()
    }

    fn campaign(&self, options: LockOptions) -> BoxFuture<'_, Result<Leadership<Self>, Error>> {
        configured(self.elect(options.name.clone()), options).into_future()
    }
}

impl<S: Store> WithOptions for S {}

fn configured<S, G>(request: AcquireRequest<'_, S, G>, options: LockOptions) -> AcquireRequest<'_, S, G> {
    let request = request.ttl(options.ttl).value(options.value);
    match options.wait {
        Some(wait) => request.wait(wait),
        None => request,
    }
}
