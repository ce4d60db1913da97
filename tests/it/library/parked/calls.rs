//! One call of each kind.

use std::{any::Any, time::Duration};

use futures::{FutureExt, StreamExt, future::LocalBoxFuture};
use quorate::{Error, Grant, KeyRange, Level, Op, Store};

use crate::node_and_client::member::{LONG, options};

/// The prefix that listings read.
pub const LISTED: &str = "listed/";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Get,
    LeaseRead,
    LogRead,
    Page,
    Listing,
    Put,
    LargePut,
    ExpiringPut,
    Txn,
    RangeDelete,
    Update,
    Lease,
    Lock,
    Watch,
    Mirror,
}

/// Resolves to what the call has opened, so that a test can keep it without reading it.
pub type Call<'a> = LocalBoxFuture<'a, Result<Box<dyn Any>, Error>>;

impl Kind {
    pub const ALL: [Kind; 15] = {
        use Kind::*;
        [
            Get,
            LeaseRead,
            LogRead,
            Page,
            Listing,
            Put,
            LargePut,
            ExpiringPut,
            Txn,
            RangeDelete,
            Update,
            Lease,
            Lock,
            Watch,
            Mirror,
        ]
    };

    pub fn writes_its_key(self) -> bool {
        matches!(self, Kind::Put | Kind::LargePut | Kind::ExpiringPut | Kind::Txn | Kind::Update)
    }

    pub fn call(self, store: &impl Store, key: String) -> Call<'_> {
        let listed = store.range(KeyRange::prefix(LISTED));
        match self {
            Kind::Get => erased(store.get(key)),
            Kind::LeaseRead => erased(store.get(key).at(Level::LeaseOrIndex)),
            Kind::LogRead => erased(store.get(key).at(Level::Log)),
            Kind::Page => erased(listed.keys_only()),
            Kind::Listing => erased(listed.stream()),
            Kind::Put => erased(store.put(key, "")),
            Kind::LargePut => erased(store.put(key, vec![0; 30_000])),
            Kind::ExpiringPut => erased(store.put(key, "").ttl(LONG)),
            Kind::Txn => erased(store.txn().then(Op::put(key, ""))),
            Kind::RangeDelete => erased(store.delete(KeyRange::prefix(key + "/"))),
            Kind::Update => erased(store.update(key, |_| "")),
            Kind::Lease => erased(async {
                let lease =
                    store.grant(Grant { id: 0, ttl: LONG, session: false }, options()).await?.result.id;
                store.keep_alive(lease, options()).await?;
                store.time_to_live(lease, None, options()).await?;
                store.revoke(lease, options()).await
            }),
            Kind::Lock => erased(store.lock(key).ttl(LONG).wait(Duration::from_secs(20))),
            Kind::Watch => erased(async move {
                let mut updates = store.watch(KeyRange::prefix(LISTED)).from_revision(1).await?;
                updates.next().await.transpose()?;
                Ok(updates)
            }),
            Kind::Mirror => erased(store.mirror(key)),
        }
    }
}

fn erased<'a, T: 'static>(call: impl IntoFuture<Output = Result<T, Error>, IntoFuture: 'a>) -> Call<'a> {
    call.into_future().map(|answer| Ok(Box::new(answer?) as Box<dyn Any>)).boxed_local()
}
