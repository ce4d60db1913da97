//! Paces a periodic task whose work follows from applied entries. While none are applied, it runs only at each
//! [`IDLE_TICK`], together with all other such tasks.

use std::{sync::Arc, time::Duration};

use quorate_store::state::View;
use tokio::{sync::watch, time::timeout_at};

use crate::base::{Base, IDLE_TICK};

#[derive(Clone)]
pub struct Ticker {
    base: Arc<Base>,
    applied: watch::Receiver<View>,
}

impl Ticker {
    pub fn new(base: Arc<Base>, applied: watch::Receiver<View>) -> Ticker {
        Ticker { base, applied }
    }

    /// Waits for the first tick of `interval` after an entry was applied, or for the idle tick.
    pub async fn next(&mut self, interval: Duration) {
        self.next_or_sooner(interval, false).await;
    }

    /// Like [`Ticker::next`], but a task that `has_work` gets every tick.
    pub async fn next_or_sooner(&mut self, interval: Duration, has_work: bool) {
        if has_work || timeout_at(self.base.next_tick(IDLE_TICK), self.applied.changed()).await.is_ok() {
            self.base.tick(interval).await;
        }
        self.applied.mark_unchanged();
    }
}
