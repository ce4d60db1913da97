//! Reads the name that a certificate gives to its holder.

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// The object identifier of the common name, 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// The tags of UTF8String, PrintableString, TeletexString and IA5String.
const TEXT_TAGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];

/// Returns the user that a client certificate names: its common name or, if it has none, its first DNS name or
/// URI. Of several common names the last one counts, as in etcd. The certificate is not verified.
pub fn user_name(certificate: &CertificateDer) -> Option<String> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let sets = elements(certificate.subject());
    let attributes = sets.flat_map(|(_, set)| elements(set));
    let common_names = attributes.filter_map(|(_, attribute)| {
        let mut parts = elements(attribute);
        (parts.next()?.1 == COMMON_NAME).then(|| parts.next())?
    });
    let name = match common_names.last() {
        Some((tag, name)) => str::from_utf8(name).ok().filter(|_| TEXT_TAGS.contains(&tag)),
        None => certificate.valid_dns_names().chain(certificate.valid_uri_names()).next(),
    };
    name.filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Iterates over consecutive DER elements, as tag and contents. Stops at one that is malformed.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, length, rest) = match der {
            [tag, length @ ..=0x7f, rest @ ..] | [tag, 0x81, length, rest @ ..] => {
                (*tag, usize::from(*length), rest)
            }
            [tag, 0x82, high, low, rest @ ..] => (*tag, usize::from(u16::from_be_bytes([*high, *low])), rest),
            _ => return None,
        };
        let contents;
        (contents, der) = rest.split_at_checked(length)?;
        Some((tag, contents))
    })
}
