//! What the member derives from its settings.

use std::{path::PathBuf, time::Duration};

use quorate_backup::Location;
use quorate_common::tls::TlsFiles;

use crate::{Config, HISTORY_KEPT, HISTORY_KEPT_MIN};

#[doc(hidden)]
impl Config {
    /// Returns the TLS files for the client port, or `None` if TLS is disabled.
    pub fn client_tls(&self) -> Option<TlsFiles> {
        let [ca, cert, key] = [&self.tls_client_ca, &self.tls_cert, &self.tls_key].map(PathBuf::clone);
        TlsFiles { ca, cert, key }.if_any()
    }

    /// Returns the TLS files for the peer port, or `None` if TLS is disabled.
    pub fn peer_tls(&self) -> Option<TlsFiles> {
        let [ca, cert, key] =
            [&self.peer_tls_ca, &self.peer_tls_cert, &self.peer_tls_key].map(PathBuf::clone);
        TlsFiles { ca, cert, key }.if_any()
    }

    /// Returns how much history is kept when room runs out, or `None` if none of it is discarded early.
    pub fn history_kept_under_pressure(&self) -> Option<Duration> {
        let kept = self.history_kept_min.or((self.history_kept == HISTORY_KEPT).then_some(HISTORY_KEPT_MIN));
        kept.filter(|kept| *kept < self.history_kept || self.history_kept.is_zero())
    }

    /// Whether `history_kept` and `history_kept_min` both have their defaults.
    pub fn has_default_history(&self) -> bool {
        self.history_kept == HISTORY_KEPT && self.history_kept_under_pressure() == Some(HISTORY_KEPT_MIN)
    }

    /// Returns where periodic backups are stored, or `None` if they are disabled.
    pub fn backup_location(&self) -> Option<Location> {
        // `validate` reports an invalid location.
        Some(&self.backup_to).filter(|to| !to.is_empty()).and_then(|to| Location::parse(to).ok())
    }
}
