//! The connections of one client: one per address, replaced after a failure.

use std::{collections::BTreeMap, sync::Arc};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, ready},
};
use parking_lot::Mutex;
use quorate_types::Error;
use tokio::time::Instant;

use super::{Connection, addresses::Addresses, not_connected};

/// The maximum number of addresses to remember. A further one replaces the one that was dialled longest ago.
const ADDRESSES_MAX: usize = 256;

type Outcome = Result<Arc<Connection>, Error>;

/// An attempt to connect. Concurrent calls share it, and it continues when they are gone.
#[derive(Clone)]
pub(crate) struct Dial {
    pub began: Instant,
    pub outcome: Shared<BoxFuture<'static, Outcome>>,
    /// Why the previous attempt or its connection failed.
    pub earlier_error: Option<Error>,
}

impl Dial {
    fn finished(&self) -> Option<&Outcome> {
        if self.outcome.peek().is_none() {
            // The task may have ended while no call was waiting for it.
            self.outcome.clone().now_or_never();
        }
        self.outcome.peek()
    }
}

#[derive(Default)]
pub(crate) struct Pool {
    dials: Mutex<BTreeMap<String, Dial>>,
    pub addresses: Addresses,
}

impl Pool {
    /// Returns the connection to `address`, if there is one.
    pub fn connected(&self, address: &str) -> Option<Arc<Connection>> {
        self.dials.lock().get(address)?.finished()?.as_ref().ok().cloned()
    }

    /// Returns the newest attempt for `address`. If that has failed, starts `connect` in the background.
    pub fn dial(&self, address: &str, connect: impl FnOnce() -> BoxFuture<'static, Outcome>) -> Dial {
        let mut dials = self.dials.lock();
        let earlier_error = match dials.get(address).map(|dial| (dial, dial.finished())) {
            Some((_, Some(Err(error)))) => Some(error.clone()),
            Some((dial, _)) => return dial.clone(),
            None => None,
        };
        if dials.len() >= ADDRESSES_MAX {
            let oldest = dials.values().map(|dial| dial.began).min();
            dials.retain(|_, dial| Some(dial.began) != oldest);
        }
        let cancelled = not_connected(address, "the runtime has shut down");
        let outcome = tokio::spawn(connect()).map(|ended| ended.unwrap_or(Err(cancelled))).boxed().shared();
        let dial = Dial { began: Instant::now(), outcome, earlier_error };
        dials.insert(address.to_owned(), dial.clone());
        dial
    }

    /// Gives up a connection. It closes once its calls have ended, and the next call resolves the name again. If the
    /// name has several addresses, that call tries a different one first.
    ///
    /// Many calls can fail on the same connection. Only the first one has an effect, so that the others do
    /// not drop the replacement.
    pub fn remove(&self, failed: &Arc<Connection>) {
        if let Some(dial) = self.dials.lock().get_mut(&failed.address)
            && matches!(dial.finished(), Some(Ok(pooled)) if Arc::ptr_eq(pooled, failed))
        {
            dial.outcome =
                ready(Err(not_connected(&failed.address, "the connection was lost"))).boxed().shared();
            self.addresses.record_failure(&failed.address);
        }
    }
}
