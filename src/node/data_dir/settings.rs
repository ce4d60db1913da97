//! Decides whether a member may start with its settings, given what its data directory holds.

use quorate_types::{Error, input::Address};
use tracing::warn;

use super::identity::has_identity;
use crate::config::{Config, blame_setting};

impl Config {
    /// Validates the configuration, and returns it with each address as `host:port`.
    ///
    /// Earlier releases ran with malformed addresses that they only passed on. A member that has data therefore
    /// starts with a warning about those, and only a new one is refused.
    pub(crate) fn admit(self) -> Result<Config, Error> {
        self.validate()?;
        match self.check_addresses(|_| true) {
            Ok(()) => {}
            Err(why) if has_identity(&self.data_dir) => {
                warn!(why, "an address in the configuration is wrong")
            }
            Err(why) => return Err(blame_setting(why)),
        }
        Ok(self.with_plain_addresses())
    }

    /// Warns if the other members would be told an address that leads each of them to itself.
    pub(super) fn warn_about_unspecified_address(&self) {
        let (peer, has_peers) = (self.advertised().peer, self.members.len() > 1 || !self.join.is_empty());
        if has_peers && Address::parse(&peer).is_ok_and(|address| address.is_unspecified()) {
            warn!(
                peer,
                "other machines cannot reach this address: advertise this machine's own, and put this one into listen_peer"
            );
        }
    }
}
