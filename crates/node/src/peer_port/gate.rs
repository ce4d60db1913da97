//! Opens and closes the peer port of a running member, as its users and its membership change.

use std::{
    net::SocketAddr,
    sync::{Arc, Once},
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_common::env::{Incoming, Listener};
use quorate_raft::{state_machine::Applier, types::Raft};
use quorate_store::state::StateReader;
use quorate_telemetry::{info, warn};
use quorate_types::{Error, ROOT};
use tokio::{sync::Notify, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    OpenPort,
    protection::{self, Facts, Verdict},
};
use crate::{applied::ApplyProgress, base::Base, listeners};

/// The pause after a failure to listen.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long the port stays open after the last peer was removed. That peer learns of its removal by calling.
/// Nobody can join in this time.
const FAREWELL: Duration = Duration::from_secs(5);

/// Knows whether the peer port is open, and whether it may be.
pub struct Gate {
    base: Arc<Base>,
    raft: Raft<Applier>,
    state: StateReader,
    applied: Arc<ApplyProgress>,
    /// The address of the port, also while it is closed.
    address: SocketAddr,
    /// Closes the port. `None` while it is closed.
    closer: Mutex<Option<CancellationToken>>,
    auth_changed: Notify,
}

impl Gate {
    pub fn new(
        base: Arc<Base>,
        raft: Raft<Applier>,
        state: StateReader,
        applied: Arc<ApplyProgress>,
        port: OpenPort,
    ) -> Gate {
        let OpenPort { address, closer } = port;
        Gate { base, raft, state, applied, address, closer: Mutex::new(closer), auth_changed: Notify::new() }
    }

    /// The address to which the port is bound, or `None` while it is closed.
    pub fn bound_address(&self) -> Option<SocketAddr> {
        self.closer.lock().is_some().then_some(self.address)
    }

    /// Whether the log lists only this member, and its settings name no other.
    pub fn is_sole(&self) -> bool {
        let config = &self.base.config;
        let stored = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let mut ids = stored.membership().nodes().map(|(id, _)| *id).peekable();

        if ids.peek().is_none() {
            return protection::starts_alone(config);
        }
        ids.all(|id| id == config.id) && !protection::lists_peers(config)
    }

    pub fn verdict(&self) -> Verdict {
        let is_sole = self.is_sole();

        // After a crash, the entry that enables authentication may be among those that are not applied yet.
        let may_enable = is_sole && !self.applied.is_recovered() && self.state.auth().user(ROOT).is_some();
        self.judge(self.state.is_auth_enabled() || may_enable, is_sole)
    }

    /// Fails if a new member at `peer_addr` would make this member stop, or if their traffic would bypass the clients'
    /// credentials beyond loopback.
    pub fn check_growth(&self, peer_addr: &str) -> Result<(), Error> {
        let (config, requires_login) = (&self.base.config, self.state.is_auth_enabled());

        if self.judge(requires_login, false) == Verdict::Exposed {
            return Err(protection::refusal(config.id, self.address));
        }
        if requires_login || protection::requires_certificate(config) {
            let open = listeners::open_peer_port(config, [peer_addr.to_owned()]);
            return open.map_or(Ok(()), |address| Err(protection::refusal(config.id, address)));
        }
        Ok(())
    }

    /// Fails while the port is about to close. A new member would otherwise keep it open.
    pub fn check_join(&self) -> Result<(), Error> {
        if self.verdict() == Verdict::Closed && self.bound_address().is_some() {
            return Err(Error::NotReady("it is closing its peer port".to_owned()));
        }
        Ok(())
    }

    fn judge(&self, requires_login: bool, is_sole: bool) -> Verdict {
        protection::judge(&self.base.config, Facts { requires_login, is_sole, address: self.address })
    }

    /// Says why a member whose verdict is [`Verdict::Exposed`] must not run.
    pub fn explain(&self) -> String {
        protection::explain(format_args!("member {}", self.base.config.id), self.address)
    }

    /// Closes the port with all its connections, and returns whether it was open.
    pub fn close(&self) -> bool {
        let closer = self.closer.lock().take();
        closer.inspect(CancellationToken::cancel).is_some()
    }

    pub fn note_auth_change(&self) {
        self.auth_changed.notify_one();
    }

    /// Follows the verdict until the member stops. `serve` serves the port, and returns the token that closes it again.
    /// A private member's port stays closed until that member has a peer.
    pub async fn follow(&self, mut is_private: bool, serve: impl Fn(Incoming) -> CancellationToken) {
        let (mut memberships, mut progress) = (self.raft.server_metrics(), self.applied.changes());
        let mut had_peers = false;

        loop {
            let is_recovered = self.applied.is_recovered();
            let has_peers = !self.is_sole();
            is_private &= !has_peers;

            match self.verdict() {
                Verdict::Open if is_private || self.bound_address().is_some() => {}
                Verdict::Open => {
                    let listener = self.listen_when_free().await;

                    // The wait for the port may have been long.
                    if self.verdict() == Verdict::Open {
                        info!(address = %listener.addr, "opened the peer port");
                        *self.closer.lock() = Some(serve(listener.incoming));
                    }
                    continue;
                }
                Verdict::Closed if had_peers => {
                    had_peers = false;
                    sleep(FAREWELL).await;
                    continue;
                }
                Verdict::Closed => {
                    if self.close() {
                        info!("closed the peer port, because it would bypass the clients' credentials");
                    }
                }
                Verdict::Exposed => {
                    self.close();
                    return self.base.lifecycle.fail(&self.explain());
                }
            }
            had_peers = has_peers;

            let is_running = tokio::select! {
                biased;
                () = self.auth_changed.notified() => true,
                changed = memberships.changed() => changed.is_ok(),
                changed = progress.changed(), if !is_recovered => changed.is_ok(),
            };
            if !is_running {
                return;
            }
        }
    }

    async fn listen_when_free(&self) -> Listener {
        let (address, warning) = (self.address.to_string(), Once::new());
        loop {
            match self.base.env.net().listen(address.clone()).await {
                Ok(listener) => return listener,
                Err(error) => warning.call_once(|| {
                    warn!(address, %error, "the other members cannot reach this one: free the port, or set advertise_peer");
                }),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
