//! Reads the name that a certificate gives to its holder.

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use x509_cert::der::{Tag, Tagged, oid::db::rfc4519::COMMON_NAME};

use super::certificate::fields;

/// The kinds of string whose bytes are read as UTF-8.
const TEXT_TAGS: [Tag; 4] = [Tag::Utf8String, Tag::PrintableString, Tag::TeletexString, Tag::Ia5String];

/// Returns the user that a client certificate names: its common name or, if it has none, its first DNS name or
/// URI. Of several common names the last one counts, as in etcd. The certificate is not verified.
pub fn user_name(certificate: &CertificateDer) -> Option<String> {
    let (fields, certificate) = (fields(certificate)?, EndEntityCert::try_from(certificate).ok()?);
    let common_names = fields.subject().iter().filter(|attribute| attribute.oid == COMMON_NAME);
    let name = match common_names.last().map(|attribute| &attribute.value) {
        Some(name) => str::from_utf8(name.value()).ok().filter(|_| TEXT_TAGS.contains(&name.tag())),
        None => certificate.valid_dns_names().chain(certificate.valid_uri_names()).next(),
    };
    name.filter(|name| !name.is_empty()).map(str::to_owned)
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
