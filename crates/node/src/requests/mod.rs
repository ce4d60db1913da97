//! The requests that a [`Node`] serves. Each combines the member's parts, and no part knows about this module.
//!
//! | requests | module |
//! |---|---|
//! | get, put, delete and compact | `kv` and `range` |
//! | the steps that all writes share | `write`, and `exactly_once` for those of the embedding program |
//! | the steps that all reads share, which the embedding program repeats | `outage` |
//! | transactions, and answers of any size | `txn`, `pairs` and `scan` |
//! | watches | `watches` |
//! | leases and sessions | `leases` and `lease_ids` |
//! | a client's wait for a lock | `locks` |
//! | membership changes | `members` and `log_format` |
//! | defragmentation and hashes | `maintenance` |
//! | what only etcd's API has | `etcd` |

mod etcd;
mod exactly_once;
mod kv;
mod lease_ids;
pub mod leases;
mod locks;
mod log_format;
pub mod maintenance;
mod members;
mod outage;
pub mod pairs;
mod range;
mod scan;
pub mod txn;
pub mod watches;
mod write;

use futures::future::BoxFuture;
use quorate_common::{pb::metadata::check_options, task::in_task};
use quorate_types::{CallOptions, Error};

use crate::{
    Node,
    call::{Call, cooperate},
};

impl Node {
    /// Makes a call of the embedding program, which goes on while the program does not poll it.
    pub fn in_task<F>(&self, call: impl FnOnce(Node) -> F) -> BoxFuture<'static, F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        in_task(Box::pin(call(self.clone())))
    }

    /// Begins a request. This must be the request's first step, before any check that can fail: see
    /// [`cooperate`].
    pub(crate) async fn enter(&self, options: CallOptions) -> Result<Call, Error> {
        cooperate().await;
        check_options(&options)?;
        self.inner.guard.check_serves()?;
        Ok(self.begin(options))
    }
}
