//! Verifies servers by their CA, or by their own certificate if a CA file lists it.
//!
//! webpki refuses what `openssl req -x509` creates: a server certificate that is a CA, has version 1,
//! or has only a common name. OpenSSL accepts these. A listed certificate needs no chain, so only
//! its dates and its name are checked, and that the server has its key.

use std::net::IpAddr;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::SubjectPublicKeyInfo;

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) roots: RootCertStore,
    /// The certificates of the CA files.
    pub(super) listed: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Only certificates that the operator has supplied are parsed here.
    fn pinned(&self, presented: &CertificateDer<'_>) -> Option<X509Certificate<'_>> {
        let listed = self.listed.iter().find(|listed| listed[..] == presented[..])?;
        x509_parser::parse_x509_certificate(listed).ok().map(|(_, certificate)| certificate)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(pinned) = self.pinned(presented) {
            check_pinned(&pinned, name, now)?;
        } else {
            let (parsed, all) = (ParsedCertificate::try_from(presented)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                all,
            )?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(pinned) = self.pinned(presented) else {
            return verify_tls12_signature(message, presented, signed, &self.algorithms);
        };
        verify_tls12_signature_with_raw_key(message, pinned.public_key(), signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.pinned(presented) {
            Some(pinned) => {
                let key = pinned.public_key().raw.into();
                verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
            None => verify_tls13_signature(message, presented, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies a TLS 1.2 handshake signature for a certificate that webpki cannot parse. rustls has
/// such a function only for TLS 1.3.
///
/// # Errors
/// If `key` did not sign `message`.
pub fn verify_tls12_signature_with_raw_key(
    message: &[u8],
    key: &SubjectPublicKeyInfo<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = &key.subject_public_key.data;
    // In TLS 1.2 a scheme does not name the curve.
    let schemes = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut candidates = schemes.flat_map(|(_, algorithms)| *algorithms);
    match candidates.any(|each| each.verify_signature(key, message, signed.signature()).is_ok()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

fn check_pinned(
    pinned: &X509Certificate<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let (now_s, validity) = (i64::try_from(now.as_secs()).unwrap_or(i64::MAX), pinned.validity());
    if now_s < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now_s > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    let text = name.to_str();
    let is_named = match pinned.subject_alternative_name() {
        Ok(Some(names)) => names.value.general_names.iter().any(|each| match each {
            GeneralName::DNSName(pattern) => matches(pattern, &text),
            GeneralName::IPAddress(octets) => text.parse().is_ok_and(|address| match address {
                IpAddr::V4(v4) => v4.octets() == **octets,
                IpAddr::V6(v6) => v6.octets() == **octets,
            }),
            _ => false,
        }),
        Ok(None) => {
            let mut common = pinned.subject().iter_common_name().flat_map(|each| each.as_str());
            common.any(|pattern| matches(pattern, &text))
        }
        Err(_) => return Err(CertificateError::BadEncoding),
    };
    if is_named { Ok(()) } else { Err(CertificateError::NotValidForName) }
}

/// A wildcard stands for the first label.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.trim_end_matches('.');
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(name),
    }
}
