//! One address that the client knows, with its connection.

use std::sync::{Arc, Weak};

use quorate_common::env::LOOKUP_UNFINISHED;
use quorate_types::{Error, NodeId};
use tokio::time::Instant;

use super::state::{EndpointState, Observation};
use crate::{
    call::{breaker::Breaker, pace::Work},
    connection::{Connection, dial::Dial, not_connected},
};

/// Whether an address is among those that calls are routed to, and why.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Listing {
    Configured,
    /// An SRV record names the address. It counts as configured.
    SrvTarget,
    /// A member advertises the address, and has no configured endpoint that works.
    Advertised,
    /// The address is used only by calls that name it, such as `status`. It may have been advertised earlier.
    #[default]
    Unlisted,
}

#[derive(Debug, Default)]
pub(crate) struct Endpoint {
    pub address: String,
    pub(super) listing: Listing,
    /// The address as an SRV record has given it, with the dot that makes its host an absolute name.
    pub(super) absolute: Option<String>,
    /// Whether the newest attempt to connect is waiting for the lookup of the host name.
    pub is_resolving: bool,
    /// The member that last responded at this address, or that advertises it.
    pub member: Option<NodeId>,
    /// Whether the member that responds here advertises this address, and no other member does.
    pub(super) is_direct: bool,
    pub state: EndpointState,
    pub breaker: Arc<Breaker>,
    /// For each kind of work, the claim of the wait that is finding out whether the member is silent.
    pub suspected: [Weak<()>; Work::COUNT],
    /// The newest attempt to connect. If it has succeeded, it holds the connection.
    pub dial: Option<Dial>,
}

impl Endpoint {
    /// Returns the address for the target of an SRV record. It has no final dot, like the addresses that members advertise.
    pub fn address_of(target: &str) -> String {
        target.replace(".:", ":")
    }

    /// The `host:port` to look up.
    pub fn name(&self) -> &str {
        self.absolute.as_deref().unwrap_or(&self.address)
    }

    pub fn is_configured(&self) -> bool {
        matches!(self.listing, Listing::Configured | Listing::SrvTarget)
    }

    pub fn is_advertised(&self) -> bool {
        self.listing == Listing::Advertised
    }

    /// Whether the address leads to another cluster.
    pub fn is_stranger(&self) -> bool {
        matches!(self.state.cause(), Some(Error::WrongCluster(_)))
    }

    /// Whether a new connection may lead to another member.
    pub fn may_be_balancer(&self) -> bool {
        self.listing != Listing::Unlisted && !self.is_direct
    }

    pub fn connection(&self) -> Option<&Arc<Connection>> {
        self.dial.as_ref()?.finished()?.as_ref().ok()
    }

    /// Records an observation, and warns when a configured endpoint begins to lead to another cluster.
    pub fn record(&mut self, observation: Observation, now: Instant) {
        let was_stranger = self.is_stranger();
        self.state.record(observation, now);
        if self.is_stranger() && !was_stranger && self.is_configured() {
            let error = self.state.cause().map(tracing::field::display);
            tracing::warn!(error, "an endpoint leads to another cluster, and is not used");
        }
    }

    /// Gives up a connection. It closes once its calls have ended, and the next call resolves the name again.
    ///
    /// Many calls can fail on the same connection. Only the first one has an effect, so that the others do
    /// not drop the replacement.
    pub fn disconnect(&mut self, failed: &Arc<Connection>) {
        if self.connection().is_some_and(|current| Arc::ptr_eq(current, failed)) {
            self.dial = None;
            self.record(Observation::Disconnected, Instant::now());
        }
    }

    /// The error of a call that timed out while it waited for a connection. If possible, it says why the previous
    /// connection failed. It never says that a write may have been applied, because this call has sent nothing.
    pub fn timeout_error(&self) -> Error {
        match self.state.cause() {
            Some(cause @ (Error::Connection { maybe_committed: false, .. } | Error::WrongCluster(_))) => {
                cause.clone()
            }
            _ if self.state.last_failed() && !self.is_resolving => {
                not_connected(&self.address, "the connection was lost")
            }
            _ => self.unfinished_dial(),
        }
    }

    /// The error that says how far the running attempt to connect has come.
    pub fn unfinished_dial(&self) -> Error {
        let why = if self.is_resolving { LOOKUP_UNFINISHED } else { "no answer before the timeout" };
        not_connected(&self.address, why)
    }
}
