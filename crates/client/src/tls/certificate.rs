//! Reads the dates and the usages of a certificate, without verifying it.
//!
//! webpki has no accessors for these fields, but reports them while it checks a certificate. So the functions
//! here run that check without any CA, and look at what it reports.

use std::{
    cell::Cell,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage};

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Validity {
    /// The first moment of the period.
    pub not_before: SystemTime,
    /// The last moment of the period.
    pub not_after: SystemTime,
}

impl Validity {
    /// Returns the period in which a certificate and the intermediate CAs that it depends on are all valid.
    /// Returns `None` if the certificate is malformed, or expires before it begins.
    pub(super) fn of_chain(chain: &[CertificateDer]) -> Option<Validity> {
        let (own, others) = chain.split_first()?;
        let own = EndEntityCert::try_from(own).ok()?;
        // A root certificate is never checked, even if the file contains it.
        let others = others.iter().filter_map(|other| EndEntityCert::try_from(other).ok());
        let intermediates: Vec<_> = others.filter(|other| other.subject() != other.issuer()).collect();
        let (mut validity, mut issuer) = (Validity::of(&own)?, own.issuer());
        for _ in &intermediates {
            let candidates = intermediates.iter().filter(|other| other.subject() == issuer);
            let Some(next) = candidates.max_by_key(|other| Validity::of(other).map(|its| its.not_after))
            else {
                break;
            };
            (validity, issuer) = (validity.and(Validity::of(next)?), next.issuer());
        }
        Some(validity)
    }

    fn of(certificate: &EndEntityCert) -> Option<Validity> {
        let at = |seconds| check(certificate, seconds, KeyUsage::server_auth());
        let Some(Error::CertExpired { not_after, .. }) = at(u64::MAX) else { return None };
        let not_before = match at(0) {
            Some(Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
            _ => 0,
        };
        let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        Some(Validity { not_before: time(not_before), not_after: time(not_after.as_secs()) })
    }

    fn and(self, other: Validity) -> Validity {
        let not_before = self.not_before.max(other.not_before);
        Validity { not_before, not_after: self.not_after.min(other.not_after) }
    }

    /// Fails with the reason and the remedy unless the period contains `now`.
    pub(super) fn check(&self, now: SystemTime) -> Result<(), String> {
        let shown = humantime::format_rfc3339_seconds;
        if now > self.not_after {
            Err(format!("the certificate expired at {}: renew it", shown(self.not_after)))
        } else if now < self.not_before {
            let begins = shown(self.not_before);
            Err(format!("the certificate is not valid until {begins}: wait, or correct this machine's clock"))
        } else {
            Ok(())
        }
    }
}

/// An extended key usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Usage {
    /// `serverAuth`, which sets a member's certificate apart from a client's.
    Server,
    /// `clientAuth`.
    Client,
}

impl Usage {
    /// Whether a certificate lists this very usage. A TLS handshake is less strict: it allows any usage if
    /// the certificate lists none.
    pub fn is_listed_in(self, certificate: &CertificateDer) -> bool {
        let Ok(certificate) = EndEntityCert::try_from(certificate) else { return false };
        let Some(Error::CertExpired { not_after, .. }) =
            check(&certificate, u64::MAX, KeyUsage::server_auth())
        else {
            return false;
        };
        let search = Search { usage: self, is_found: Cell::new(false) };
        // The usages are checked only at a time when the certificate is valid.
        check(&certificate, not_after.as_secs(), &search);
        search.is_found.get()
    }
}

/// Looks for a usage in the list that webpki passes to it.
struct Search {
    usage: Usage,
    is_found: Cell<bool>,
}

impl ExtendedKeyUsageValidator for Search {
    fn validate(&self, mut listed: KeyPurposeIdIter) -> Result<(), Error> {
        let wanted = match self.usage {
            Usage::Server => KeyUsage::SERVER_AUTH_REPR,
            Usage::Client => KeyUsage::CLIENT_AUTH_REPR,
        };
        self.is_found.set(listed.any(|id| id.is_ok_and(|id| id.to_decoded_oid() == wanted)));
        Ok(())
    }
}

/// Returns webpki's first objection to a certificate at a Unix time.
fn check(certificate: &EndEntityCert, seconds: u64, usage: impl ExtendedKeyUsageValidator) -> Option<Error> {
    let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    certificate.verify_for_usage(&[], &[], &[], time, usage, None, None).err()
}
