//! Reads the dates and the usages of a certificate, without verifying it.

use std::time::{SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use x509_cert::{
    certificate::{CertificateInner, Raw, TbsCertificateInner},
    der::{
        Decode,
        oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH},
    },
    ext::pkix::ExtendedKeyUsage,
    time::Time,
};

/// The signed fields of a certificate.
type Fields = TbsCertificateInner<Raw>;

/// Returns `None` if the certificate is malformed.
pub(super) fn fields(certificate: &CertificateDer) -> Option<Fields> {
    Some(CertificateInner::<Raw>::from_der(certificate).ok()?.tbs_certificate().clone())
}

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
        let own = fields(own)?;
        // A root certificate is never checked, even if the file contains it.
        let others = others.iter().filter_map(fields);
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

    fn of(certificate: &Fields) -> Option<Validity> {
        let time = |time: Time| UNIX_EPOCH + time.to_unix_duration();
        let period = certificate.validity();
        let (not_before, not_after) = (time(period.not_before), time(period.not_after));
        (not_before <= not_after).then_some(Validity { not_before, not_after })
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
        let wanted = match self {
            Usage::Server => ID_KP_SERVER_AUTH,
            Usage::Client => ID_KP_CLIENT_AUTH,
        };
        let listed =
            fields(certificate).and_then(|fields| fields.get_extension::<ExtendedKeyUsage>().ok()?);
        listed.is_some_and(|(_critical, usages)| usages.0.contains(&wanted))
    }
}
