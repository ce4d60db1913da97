//! A client or an embedded member whose type is hidden. Code that is written against it is compiled once, here, and not
//! again in each program for each kind of store (ARCHITECTURE.md, "Compiling each path once").

use std::{any::Any, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use quorate_types::{
    CallOptions, Consistency, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId, LeaseInfo, Put, Range,
    RangeAnswer, Revoked, Txn, TxnResult, Watch, WriteAnswer,
};

use crate::{
    api::{Api, Internals, WatchStream},
    env::Env,
};

pub(crate) type AnyStore = Arc<dyn DynStore>;

pub(crate) fn erase(api: &impl Api) -> AnyStore {
    Arc::new(Erased(api.clone()))
}

type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// The methods of [`Api`] that recipes, mirrors and updates use, in a form that a trait object can have.
pub(crate) trait DynStore: Send + Sync {
    fn range_with(&self, range: Range, at: Consistency, options: CallOptions) -> Reply<'_, RangeAnswer>;
    fn put_with(&self, put: Put, options: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>>;
    fn txn_with(&self, txn: Txn, options: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>>;

    fn grant(&self, grant: Grant, options: CallOptions) -> Reply<'_, WriteAnswer<Granted>>;
    fn revoke(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, WriteAnswer<Revoked>>;
    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, KeptAlive>;
    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> Reply<'_, LeaseInfo>;

    fn watch_with(&self, watch: Watch) -> Reply<'_, WatchStream>;

    fn env(&self) -> &Env;
    fn lock_permits_max(&self) -> u32;
    fn fails_over(&self) -> bool;
    fn internals(&self) -> Internals<'_>;
    fn unbound(&self) -> Option<AnyStore>;

    /// Returns the store that was passed to [`erase`].
    fn original(&self) -> &dyn Any;
}

struct Erased<A>(A);

impl<A: Api> DynStore for Erased<A> {
    fn range_with(&self, range: Range, at: Consistency, options: CallOptions) -> Reply<'_, RangeAnswer> {
        self.0.range_with(range, at, options).boxed()
    }

    fn put_with(&self, put: Put, options: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>> {
        self.0.put_with(put, options).boxed()
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>> {
        self.0.txn_with(txn, options).boxed()
    }

    fn grant(&self, grant: Grant, options: CallOptions) -> Reply<'_, WriteAnswer<Granted>> {
        self.0.grant(grant, options).boxed()
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, WriteAnswer<Revoked>> {
        self.0.revoke(lease, options).boxed()
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, KeptAlive> {
        self.0.keep_alive(lease, options).boxed()
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> Reply<'_, LeaseInfo> {
        self.0.time_to_live(lease, after, options).boxed()
    }

    fn watch_with(&self, watch: Watch) -> Reply<'_, WatchStream> {
        self.0.watch_with(watch).boxed()
    }

    fn env(&self) -> &Env {
        self.0.env()
    }

    fn lock_permits_max(&self) -> u32 {
        self.0.lock_permits_max()
    }

    fn fails_over(&self) -> bool {
        self.0.fails_over()
    }

    fn internals(&self) -> Internals<'_> {
        self.0.internals()
    }

    fn unbound(&self) -> Option<AnyStore> {
        self.0.unbound().as_ref().map(erase)
    }

    fn original(&self) -> &dyn Any {
        &self.0
    }
}
