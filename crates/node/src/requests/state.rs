//! The first step of every request, which fails if the member cannot serve any.
//!
//! A member that stands aside until an operator ends a conflict refuses each call. One that has failed, was removed or has
//! shut down also ends the calls that are waiting, with the cause. `tests/it/library/states` tries every call in every state.

use quorate_common::pb::metadata::check_options;
use quorate_types::{CallOptions, Error};

use crate::{
    Node,
    call::{Call, cooperate},
};

impl Node {
    /// Begins a request. This must be the request's first step, before any check that can fail: see
    /// [`cooperate`].
    pub(crate) async fn enter(&self, options: CallOptions) -> Result<Call, Error> {
        cooperate().await;
        check_options(&options)?;
        self.check_state()?;
        Ok(self.begin(options))
    }

    /// Fails if the member is in a state that no call waits for.
    pub(crate) fn check_state(&self) -> Result<(), Error> {
        self.inner.base.lifecycle.end().check()?;
        self.inner.identity_monitor.check_serves()
    }
}
