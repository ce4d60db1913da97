//! An attempt to connect, which runs in the background.

use std::sync::Arc;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use quorate_types::Error;
use tokio::{sync::oneshot, time::Instant};

use super::{Connection, not_connected};

pub(crate) type Outcome = Result<Arc<Connection>, Error>;

/// Receives a connection as soon as it is open, before it is checked.
pub(crate) type OnOpen = oneshot::Sender<Arc<Connection>>;

/// An attempt to connect, shared by concurrent calls. It runs in its own task, so it continues if they are cancelled.
#[derive(Clone, Debug)]
pub(crate) struct Dial {
    pub began: Instant,
    pub outcome: Shared<BoxFuture<'static, Outcome>>,
    opened: Shared<oneshot::Receiver<Arc<Connection>>>,
}

impl Dial {
    /// Spawns the future that `connect` returns.
    pub fn spawn(address: &str, connect: impl FnOnce(OnOpen) -> BoxFuture<'static, Outcome>) -> Dial {
        let cancelled = not_connected(address, "the runtime has shut down");
        let (on_open, opened) = oneshot::channel();
        let outcome = tokio::spawn(connect(on_open)).map(|ended| ended.unwrap_or(Err(cancelled)));
        Dial { began: Instant::now(), outcome: outcome.boxed().shared(), opened: opened.shared() }
    }

    /// Returns the connection as soon as it is open, before it is known who responds on it.
    pub async fn unchecked(self) -> Outcome {
        match self.opened.await {
            Ok(connection) => Ok(connection),
            Err(_) => self.outcome.await,
        }
    }

    /// Returns the outcome, or `None` while the attempt is running.
    pub fn finished(&self) -> Option<&Outcome> {
        if self.outcome.peek().is_none() {
            // The task may have ended while no call was waiting for it.
            self.outcome.clone().now_or_never();
        }
        self.outcome.peek()
    }
}
