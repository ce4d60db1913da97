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

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    use super::*;

    fn name_in(common_name: Option<&str>, alternatives: Vec<SanType>) -> Option<String> {
        let mut params = CertificateParams::default();
        (params.distinguished_name, params.subject_alt_names) = (DistinguishedName::new(), alternatives);
        params.distinguished_name.push(DnType::OrganizationName, "o".repeat(300));
        if let Some(name) = common_name {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        params.distinguished_name.push(DnType::OrganizationalUnitName, "root");
        user_name(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der())
    }

    #[test]
    fn the_common_name_comes_before_the_alternative_names() {
        let dns = || SanType::DnsName("app.example".try_into().unwrap());
        let uri = || SanType::URI("spiffe://example/app".try_into().unwrap());
        for name in ["ann".to_owned(), "é".repeat(100)] {
            assert_eq!(name_in(Some(&name), vec![dns()]), Some(name));
        }
        assert_eq!(name_in(None, vec![uri(), dns()]).as_deref(), Some("app.example"));
        assert_eq!(name_in(None, vec![uri()]).as_deref(), Some("spiffe://example/app"));
        assert_eq!(name_in(None, Vec::new()), None);
        assert_eq!(user_name(&CertificateDer::from(&b"\x30\x82\xff"[..])), None);
    }
}
