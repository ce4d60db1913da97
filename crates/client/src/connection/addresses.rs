//! Address selection for host names that resolve to several addresses, such as a headless service or a
//! dual-stack host. An address can accept connections yet never respond, so the client remembers which
//! addresses failed and tries the others first.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    time::Duration,
};

use parking_lot::Mutex;

use crate::env::{BoxIo, Net, connect_within};

/// The maximum number of names to remember. For names beyond this limit, addresses are tried in the
/// resolver's order.
const NAMES_MAX: usize = 128;

/// The connection history of each name that resolves to several addresses.
#[derive(Default)]
pub(crate) struct Addresses(Mutex<BTreeMap<String, Name>>);

struct Name {
    connected: String,
    /// The addresses that failed, oldest failure first.
    failed: Vec<String>,
}

impl Addresses {
    /// Connects to one of the addresses of `name`. Addresses that failed before are tried last, oldest
    /// failure first. The lookup does not count towards `limit`.
    pub async fn dial(&self, net: &dyn Net, name: &str, limit: Duration) -> io::Result<BoxIo> {
        let mut addrs = net.resolve(name.to_owned()).await?;
        if let Some(known) = self.0.lock().get(name) {
            addrs.sort_by_key(|addr| {
                known.failed.iter().position(|failed| failed == addr).map_or(0, |at| at + 1)
            });
        }
        let (at, io) = connect_within(limit, net.dial_any(&addrs)).await?;
        if addrs.len() > 1 {
            self.connected(name, addrs, at);
        }
        Ok(io)
    }

    /// Records that the address at index `at` accepted the connection. The addresses before it failed or were
    /// slow.
    fn connected(&self, name: &str, mut addrs: Vec<String>, at: usize) {
        let mut names = self.0.lock();
        let count = names.len();
        let known = match names.entry(name.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if count >= NAMES_MAX => return,
            Entry::Vacant(new) => new.insert(Name { connected: String::new(), failed: Vec::new() }),
        };
        known.failed.retain(|failed| addrs[at + 1..].contains(failed));
        known.connected = addrs.swap_remove(at);
        addrs.truncate(at);
        known.failed.extend(addrs);
    }

    /// Whether `name` is known to resolve to several addresses. False until the first successful connection.
    pub fn has_several(&self, name: &str) -> bool {
        self.0.lock().contains_key(name)
    }

    /// Records that the address currently in use for `name` is unresponsive.
    pub fn record_failure(&self, name: &str) {
        if let Some(Name { connected, failed }) = self.0.lock().get_mut(name) {
            failed.retain(|failed| failed != connected);
            failed.push(connected.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{BoxFuture, pending, ready};

    use super::*;
    use crate::env::Listener;

    /// A network in which every name resolves to three addresses: `a` hangs, `b` refuses, and `c` accepts.
    struct Three;

    impl Net for Three {
        fn resolve(&self, _: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
            Box::pin(ready(Ok(["a", "b", "c"].map(str::to_owned).into())))
        }

        fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
            match &*addr {
                "a" => Box::pin(pending()),
                "b" => Box::pin(ready(Err(io::ErrorKind::ConnectionRefused.into()))),
                _ => Box::pin(ready(Ok(BoxIo::new(tokio::io::empty())))),
            }
        }

        fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
            Box::pin(pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_that_failed_are_tried_last() {
        let addresses = Addresses::default();
        let connected = |addresses: &Addresses| {
            let names = addresses.0.lock();
            (names["name"].connected.clone(), names["name"].failed.clone())
        };
        addresses.dial(&Three, "name", Duration::MAX).await.expect("c accepts");
        assert_eq!(connected(&addresses), ("c".to_owned(), vec!["a".to_owned(), "b".to_owned()]));
        let start = tokio::time::Instant::now();
        addresses.dial(&Three, "name", Duration::MAX).await.expect("c accepts");
        assert!(start.elapsed().is_zero(), "c is tried first");
        addresses.record_failure("name");
        assert_eq!(connected(&addresses).1, ["a", "b", "c"]);
        addresses.dial(&Three, "name", Duration::MAX).await.expect("c accepts");
        assert!(!start.elapsed().is_zero(), "c is tried last");
    }
}
