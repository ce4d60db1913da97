//! Says what went wrong in a TLS handshake, in words that name the remedy.
//!
//! The side that refuses a certificate knows the cause. The other side gets only an alert, which has few
//! values.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error, OtherError};

pub(super) const VERSION_1: &str = "is of X.509 version 1, which Quorate does not support: issue one of \
                                    version 3, by signing it with an extension (`openssl x509 -req -extfile`)";

const NOTHING_IN_COMMON: &str = "the two sides have no TLS version or algorithm in common: Quorate needs TLS \
                                 1.2 or 1.3, and keys of P-256, P-384, Ed25519 or RSA, not P-521";

/// Rewrites TLS errors as actionable messages. Returns other errors unchanged.
pub fn explain(error: io::Error) -> io::Error {
    let why = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(_)) => {
            "the other side does not speak TLS: turn TLS on or off on both sides".into()
        }
        Some(Error::NoCertificatesPresented) => {
            "the other side presented no certificate. If it has one, that \
                                                 is from another CA, or its key uses the curve P-521"
                .into()
        }
        Some(Error::InvalidCertificate(error)) => format!("the other side's certificate {}", fault(error)),
        Some(Error::AlertReceived(alert)) => refusal(*alert).into(),
        Some(Error::PeerIncompatible(_)) => NOTHING_IN_COMMON.into(),
        Some(Error::NoApplicationProtocol) => "the other side offers neither HTTP/2 nor HTTP/1.1".into(),
        Some(other) => {
            format!("the other side broke the TLS protocol: check the address and any proxy ({other})")
        }
        None if error.kind() == ErrorKind::UnexpectedEof => {
            "the other side closed the connection in the TLS handshake: check that it uses TLS, and its log"
                .into()
        }
        None => return error,
    };
    io::Error::new::<String>(error.kind(), why)
}

/// Completes the sentence "The other side's certificate …".
fn fault(error: &CertificateError) -> String {
    use CertificateError::*;
    match error {
        NotValidForNameContext { expected, presented } => wrong_name(&expected.to_str(), presented),
        UnknownIssuer | BadSignature => "was signed by another CA: trust that CA here, or put the intermediate \
                                         CAs into the certificate's file"
            .into(),
        Expired | ExpiredContext { .. } => "has expired: renew it".into(),
        NotValidYet | NotValidYetContext { .. } => "is not valid yet: check the clocks".into(),
        InvalidPurpose | InvalidPurposeContext { .. } => "is for another purpose: its extended key usage must \
                                                          list serverAuth for a server, and clientAuth for a client"
            .into(),
        UnsupportedSignatureAlgorithmContext { .. } | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "was signed with an unsupported algorithm, such as SHA-1 or the curve P-521: sign it with SHA-256, \
             by a CA whose key is of P-256, P-384, Ed25519 or RSA"
                .into()
        }
        Other(OtherError(cause)) => match cause.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => VERSION_1.into(),
            Some(webpki::Error::CaUsedAsEndEntity) => "is self-signed, or a CA certificate: add that very \
                                                       certificate to the CA file here, or have the CA issue one"
                .into(),
            Some(webpki::Error::EndEntityUsedAsCa) => "was signed by a certificate that is not a CA's: issue \
                                                       that one with basicConstraints=CA:TRUE"
                .into(),
            _ => format!("breaks a rule of X.509 ({cause}): issue a new one"),
        },
        _ => "is malformed: issue a new one".into(),
    }
}

/// `presented` has entries such as `DnsName("db1")` and `IpAddress(10.0.0.1)`.
fn wrong_name(expected: &str, presented: &[String]) -> String {
    let names = presented.iter().map(|name| name.split_once('(').map_or(&**name, |(_, inner)| inner));
    let names: Vec<_> = names.map(|name| name.trim_matches(['"', ')'])).collect();
    match names[..] {
        [] => format!(
            "is not valid for {expected}: it has no subjectAltName, and the common name does not count. Issue \
             one that has"
        ),
        _ if names.contains(&expected) => format!(
            "lists {expected} as a host name, which does not count for an address: issue one with \
             subjectAltName=IP:{expected}"
        ),
        _ => format!(
            "is not valid for {expected}, only for {}: connect by such a name, or issue a certificate for this one",
            names.join(", ")
        ),
    }
}

fn refusal(alert: AlertDescription) -> &'static str {
    use AlertDescription::*;
    match alert {
        CertificateRequired => "the other side requires a certificate (--tls-cert, --tls-key)",
        UnknownCA | DecryptError => {
            "the other side does not trust the CA that signed this side's certificate: add that CA to its CA file"
        }
        CertificateExpired => {
            "the other side says that this side's certificate has expired, or is not valid yet"
        }
        UnsupportedCertificate => {
            "the other side says that this side's certificate is for another purpose: its extended key usage \
             must list serverAuth for a server, and clientAuth for a client"
        }
        BadCertificate => {
            "the other side refuses this side's certificate: check that there is one, that it trusts the CA, and \
             that a server's is valid for the name that was dialled"
        }
        CertificateUnknown => {
            "the other side refuses this side's certificate, and can tell why. The usual causes are X.509 \
             version 1, and a self-signed certificate that is not in its CA file"
        }
        HandshakeFailure | ProtocolVersion | InsufficientSecurity => NOTHING_IN_COMMON,
        _ => "the other side ended the TLS handshake: its log may say why",
    }
}
