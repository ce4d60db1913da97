//! Accepts a self-signed certificate that is itself in the CA file, as Go and OpenSSL do.
//!
//! `openssl req -x509` marks such a certificate as a CA, and webpki refuses a CA's certificate as a server's or
//! a client's. Accepting it grants nothing new: its key could sign any certificate that would be accepted.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

/// A verifier that also accepts the very certificates in `trusted`.
#[derive(Debug)]
pub(super) struct OrTrusted<V: ?Sized> {
    pub verifier: Arc<V>,
    pub trusted: Vec<CertificateDer<'static>>,
}

impl<V: ?Sized> OrTrusted<V> {
    /// webpki checks the dates first, so a certificate with this error is valid now.
    fn excuses(&self, error: &Error, certificate: &CertificateDer) -> bool {
        let Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = error else {
            return false;
        };
        matches!(cause.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
            && self.trusted.iter().any(|trusted| trusted == certificate)
    }
}

/// Leaves the handshake's signatures, which prove that the other side has the key, to the inner verifier.
macro_rules! delegate_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verifier.verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verifier.verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.verifier.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for OrTrusted<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.verifier.verify_server_cert(own, intermediates, name, ocsp, now) {
            Err(error) if self.excuses(&error, own) => {
                verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    delegate_signatures!();
}

impl ClientCertVerifier for OrTrusted<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.verifier.verify_client_cert(own, intermediates, now) {
            Err(error) if self.excuses(&error, own) => Ok(ClientCertVerified::assertion()),
            result => result,
        }
    }

    delegate_signatures!();
}
