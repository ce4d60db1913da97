//! Opens the connections to one member. After a failure, it begins with another address.
//!
//! Name servers lag when a member moves. The last choice is therefore the IP address from which that member calls. It is
//! never tried at the same time as the others, because it may belong to a nearby NAT gateway, which would always answer first.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};

use super::{BoxIo, CONNECT_TIMEOUT, Net, connect_within, handshake};
use crate::log_limit::LogLimit;

/// How long after a call its source is worth trying.
const SOURCE_AGE_MAX: Duration = Duration::from_secs(10);

/// Connects to one `host:port`.
pub struct Dialer {
    net: Arc<dyn Net>,
    uri: Uri,
    target: String,
    known: Mutex<Known>,
    log: LogLimit,
}

#[derive(Clone, Copy, Default)]
struct Known {
    /// Selects the address with which the next attempt begins.
    turn: usize,
    /// The other end of the latest connection.
    reached: Option<IpAddr>,
    /// Where and when the member's latest call came from.
    source: Option<(IpAddr, Instant)>,
}

impl Dialer {
    /// # Errors
    /// Fails if `addr` does not have the form `host:port`.
    pub fn new(net: Arc<dyn Net>, addr: &str) -> Result<Arc<Dialer>, String> {
        let uri: Uri =
            format!("http://{addr}").parse().map_err(|e| format!("{addr:?} is not an address: {e}"))?;
        let target = uri.authority().ok_or_else(|| format!("{addr:?} is not an address"))?.to_string();
        Ok(Arc::new(Dialer { net, uri, target, known: Mutex::default(), log: LogLimit::default() }))
    }

    /// Creates a channel that connects on first use, and reconnects if the connection breaks.
    pub fn channel(self: Arc<Self>) -> Channel {
        let endpoint = self.net.with_keepalive(Endpoint::from(self.uri.clone()).keep_alive_while_idle(true));
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let dialer = self.clone();
            async move { dialer.connect().await.map(TokioIo::new).inspect_err(|_| dialer.try_another()) }
        }))
    }

    /// Makes the next attempt begin with another address.
    pub fn try_another(&self) {
        self.known.lock().turn += 1;
    }

    /// Records a call from the member. Returns whether it seems to have moved, which leaves its connection dead.
    pub fn note_call(&self, source: IpAddr) -> bool {
        // A loopback source is a proxy on this host, and a configured IP address is meant as it is.
        if source.is_loopback() || socket(&self.target).is_some() {
            return false;
        }
        let mut known = self.known.lock();
        let earlier = known.source.replace((source, Instant::now()));
        // If earlier calls came from elsewhere too, the member is behind NAT, where each connection may get another source.
        known.reached.is_some_and(|reached| reached != source && earlier.is_none_or(|(ip, _)| ip == reached))
    }

    async fn connect(&self) -> io::Result<BoxIo> {
        let named = connect_within(CONNECT_TIMEOUT, self.net.resolve(self.target.clone())).await?;
        let addrs = self.choose(&named);
        let (at, io) = connect_within(CONNECT_TIMEOUT, self.net.dial_any(&addrs)).await?;
        let io = connect_within(CONNECT_TIMEOUT, handshake::complete(io)).await?;
        let reached = socket(&addrs[at]).map(|it| it.ip());
        self.known.lock().reached = reached;
        if !named.contains(&addrs[at]) && self.log.allows() {
            tracing::warn!(
                name = self.target,
                address = reached.map(tracing::field::display),
                "a member does not answer under its name, so the address from which it calls is tried"
            );
        }
        Ok(io)
    }

    /// Returns the addresses for this attempt, given those of the name.
    fn choose(&self, named: &[String]) -> Vec<String> {
        let Known { turn, source, .. } = *self.known.lock();
        let recent = source.filter(|(_, at)| at.elapsed() < SOURCE_AGE_MAX);
        let source = recent.and_then(|(ip, _)| with_ip(named.first()?, ip)).filter(|it| !named.contains(it));
        let first = turn % (named.len() + usize::from(source.is_some())).max(1);
        match source {
            Some(source) if first == named.len() => vec![source],
            _ => [&named[first..], &named[..first]].concat(),
        }
    }
}

/// Parses a resolved address. With TLS, a space and the name to verify follow it.
fn socket(resolved: &str) -> Option<SocketAddr> {
    resolved.split(' ').next()?.parse().ok()
}

fn with_ip(resolved: &str, ip: IpAddr) -> Option<String> {
    let old = socket(resolved)?;
    Some(resolved.replacen(&old.to_string(), &SocketAddr::new(ip, old.port()).to_string(), 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Tcp;

    const NAMED: &str = "10.0.0.1:7501 db:7501";

    fn called(target: &str, source: &str) -> Arc<Dialer> {
        let dialer = Dialer::new(Arc::new(Tcp), target).unwrap();
        dialer.note_call(source.parse().unwrap());
        dialer
    }

    fn two_attempts(dialer: &Dialer) -> [Vec<String>; 2] {
        [(); 2].map(|()| (dialer.choose(&[NAMED.into()]), dialer.try_another()).0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_recent_source_takes_turns_with_the_name_and_must_prove_that_name() {
        let dialer = called("db:7501", "fd00::2");
        for _ in 0..2 {
            assert_eq!(two_attempts(&dialer), [[NAMED], ["[fd00::2]:7501 db:7501"]]);
        }
        tokio::time::advance(SOURCE_AGE_MAX).await;
        assert_eq!(two_attempts(&dialer), [[NAMED], [NAMED]]);
    }

    #[tokio::test]
    async fn no_source_is_tried_for_a_local_proxy_or_a_configured_ip_address() {
        for dialer in [called("db:7501", "127.0.0.6"), called("10.0.0.1:7501", "10.0.0.2")] {
            assert_eq!(two_attempts(&dialer), [[NAMED], [NAMED]]);
        }
    }

    #[tokio::test]
    async fn a_member_behind_nat_seems_to_move_only_once() {
        let dialer = called("db:7501", "10.0.0.1");
        dialer.known.lock().reached = "10.0.0.1".parse().ok();
        assert_eq!(
            [1, 9, 9, 8].map(|last| dialer.note_call([10, 0, 0, last].into())),
            [false, true, false, false]
        );
    }
}
