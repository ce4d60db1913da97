//! Decides whether a member may start with its settings, given what its data directory holds.

use quorate_config::{Config, blame_setting};
use quorate_telemetry::warn;
use quorate_types::{Error, input::Address};

use super::identity::has_identity;

/// Validates the configuration, and returns it with each address as `host:port`.
///
/// Earlier releases ran with malformed addresses that they only passed on. A member that has data therefore
/// starts with a warning about those, and only a new one is refused.
pub fn admit(config: Config) -> Result<Config, Error> {
    config.validate()?;
    match config.check_addresses(|_| true) {
        Ok(()) => {}
        Err(why) if has_identity(&config.data_dir) => {
            warn!(why, "an address in the configuration is wrong")
        }
        Err(why) => return Err(blame_setting(why)),
    }
    Ok(config.with_plain_addresses())
}

/// Warns if the other members would be told an address that leads each of them to itself.
pub(super) fn warn_about_unspecified_address(config: &Config) {
    let (peer, has_peers) = (config.advertised().peer, config.members.len() > 1 || !config.join.is_empty());
    if has_peers && Address::parse(&peer).is_ok_and(|address| address.is_unspecified()) {
        warn!(
            peer,
            "other machines cannot reach this address: advertise this machine's own, and put this one into listen_peer"
        );
    }
}
