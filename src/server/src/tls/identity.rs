//! The identity in a client's certificate.

use isthmus_broker::{CertificateIdentity, Template, TlsPeer};
use rustls::ServerConnection;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Extension};

use super::name;

/// What the handshake says about the client.
pub(super) fn of_connection(connection: &ServerConnection, server_name: Option<&str>) -> TlsPeer {
    let word = |text: Option<String>| text.unwrap_or_default();
    let version = connection.protocol_version();
    let cipher = connection.negotiated_cipher_suite();
    // The handshake has verified it; it fails otherwise.
    let leaf = connection.peer_certificates().and_then(|chain| chain.first());
    TlsPeer {
        version: word(version.and_then(|v| v.as_str()).map(str::to_owned)),
        cipher: word(cipher.and_then(|c| c.suite().as_str()).map(str::to_owned)),
        server_name: server_name.map(Box::from),
        certificate: leaf.and_then(|leaf| of_certificate(leaf)),
    }
}

/// The identity in the certificate `der`; `None` if it cannot be read.
fn of_certificate(der: &[u8]) -> Option<CertificateIdentity> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let subject = certificate.subject();
    let (text, validity) = (name::text(subject), certificate.validity());
    let mut identity = CertificateIdentity {
        subject_in_ascii: Some(name::ascii(subject)).filter(|other| *other != text),
        subject: text,
        common_name: subject
            .iter_common_name()
            .next()
            .and_then(|name| name.as_str().ok())
            .map(str::to_owned),
        issuer: name::text(certificate.issuer()),
        issuer_key: issuer_key(certificate.extensions()),
        serial: hex::encode(serial(certificate.raw_serial())),
        validity: Some((validity.not_before.timestamp(), validity.not_after.timestamp())),
        ..CertificateIdentity::default()
    };
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    for name in alternatives.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::DNSName(name) => identity.dns_names.push((*name).to_owned()),
            GeneralName::RFC822Name(name) => identity.emails.push((*name).to_owned()),
            GeneralName::URI(name) => identity.uris.push((*name).to_owned()),
            _ => {}
        }
    }
    Some(identity)
}

/// The identity of a client whose certificate a proxy has verified.
pub(crate) fn proxy_identity(common_name: &str, template: Template) -> CertificateIdentity {
    CertificateIdentity {
        subject: name::of_common_name(common_name),
        common_name: Some(common_name.to_owned()),
        template,
        ..CertificateIdentity::default()
    }
}

pub(super) fn fingerprint(der: &[u8]) -> [u8; 32] {
    Sha256::digest(der).into()
}

/// A serial number without leading zeros, which some authorities write and others do not.
pub(super) fn serial(raw: &[u8]) -> &[u8] {
    let zeros = raw.iter().take_while(|byte| **byte == 0).count();
    &raw[zeros..]
}

/// The identifier of the issuer's key in the extensions of a certificate or a revocation list.
pub(super) fn issuer_key(extensions: &[X509Extension<'_>]) -> String {
    let id = extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
        _ => None,
    });
    id.map(|id| hex::encode(id.0)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType, SerialNumber};

    use super::*;

    #[test]
    fn identity_has_subject_and_alternative_names() {
        let mut params = CertificateParams::new(vec!["device.test".to_owned()]).expect("names");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Works");
        params.distinguished_name.push(DnType::CommonName, "device-7");
        params.serial_number = Some(SerialNumber::from(0x8001));
        let text = |text: &str| text.try_into().expect("ASCII");
        params.subject_alt_names.push(SanType::Rfc822Name(text("d@works.test")));
        params.subject_alt_names.push(SanType::URI(text("urn:device:7")));
        let key = KeyPair::generate().expect("a key");
        let made = params.self_signed(&key).expect("a certificate");
        let identity = of_certificate(made.der()).expect("readable");
        assert_eq!(identity.subject, "CN=device-7,O=Works");
        assert_eq!(identity.subject_in_ascii, None);
        assert_eq!(identity.common_name.as_deref(), Some("device-7"));
        assert_eq!(identity.dns_names, ["device.test"]);
        assert_eq!(identity.emails, ["d@works.test"]);
        assert_eq!(identity.uris, ["urn:device:7"]);
        assert_eq!(identity.issuer, identity.subject);
        assert_eq!(identity.serial, "8001");
        assert_eq!(of_certificate(b"no certificate"), None);
    }
}
