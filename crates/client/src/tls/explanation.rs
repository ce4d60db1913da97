//! Says what went wrong in a TLS handshake, in words that name the remedy.

use std::io;

use rustls::{AlertDescription, CertificateError};

/// Rewrites common TLS errors as actionable messages. Returns other errors unchanged.
pub fn explain(error: io::Error) -> io::Error {
    let tls = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let why = match tls {
        Some(rustls::Error::InvalidMessage(_)) => "the other side does not speak TLS",
        Some(rustls::Error::NoCertificatesPresented) => "the other side presented no certificate",
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "the other side's certificate was signed by another CA",
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "the other side requires a certificate (--tls-cert, --tls-key)"
        }
        Some(rustls::Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError)) => {
            "the other side does not trust the CA that signed this side's certificate"
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            "the other side's certificate has expired"
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })) => {
            "the other side's certificate is not valid yet: check the clocks"
        }
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            "the other side says that this side's certificate has expired, or is not valid yet"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), why)
}
