//! Pairs a certificate with its private key, and says why a pair cannot be used.

use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};
use webpki::{EndEntityCert, anchor_from_trusted_cert, spki_for_anchor};

use super::{explanation::VERSION_1, files::contains, provider};

/// The object identifier of the curve P-521.
const P521: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x23";

/// Pairs `key` with its certificate in `chain`, and puts that certificate first, as TLS requires.
///
/// rustls's own check refuses certificates of version 1, which a client may present to etcd.
pub(super) fn pair(
    mut chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, String> {
    let kind =
        if contains(key.secret_der(), P521) { "uses the curve P-521" } else { "is damaged, or of a kind" };
    let key = provider().key_provider.load_private_key(key).map_err(|_| {
        format!(
            "the private key {kind} that Quorate does not support: issue a certificate for a key of P-256, \
             P-384, Ed25519, or RSA with 2048 to 4096 bits"
        )
    })?;
    let public_key = |certificate| anchor_from_trusted_cert(certificate).ok().map(|it| spki_for_anchor(&it));
    let public_keys: Vec<_> = chain.iter().map(public_key).collect();
    match public_keys.iter().position(|public| public.is_some() && *public == key.public_key()) {
        Some(at) => chain[..=at].rotate_right(1),
        None if public_keys.contains(&None) => return Err("the certificate is damaged: copy it again".into()),
        None => {
            return Err("the private key does not match the certificate: use the key for which the \
                        certificate was issued"
                .into());
        }
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Fails if no Quorate client or member could read `certificate`.
pub(super) fn check_readable(certificate: &CertificateDer) -> Result<(), String> {
    match EndEntityCert::try_from(certificate) {
        Ok(_) => Ok(()),
        Err(webpki::Error::UnsupportedCertVersion) => Err(format!("the certificate {VERSION_1}")),
        Err(webpki::Error::UnsupportedCriticalExtension) => {
            Err("the certificate has an unknown critical extension: issue one without it".into())
        }
        Err(_) => Err("the certificate is damaged: issue a new one".into()),
    }
}
