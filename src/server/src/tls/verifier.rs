//! Verifies client certificates.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_outbound::verify_tls12_signature_with_raw_key;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::failure::{self, Failure};
use super::handshake::Handshake;
use super::legacy::{self, Issuers};
use super::revocation::Revocations;

#[derive(Clone, Debug)]
pub(super) struct Verifier {
    /// webpki, which checks everything but revocation. `None` without CAs.
    pub(super) chains: Option<Arc<dyn ClientCertVerifier>>,
    /// `None` unless legacy certificates are accepted.
    pub(super) legacy: Option<Arc<Issuers>>,
    pub(super) pinned: Arc<HashSet<Vec<u8>>>,
    pub(super) revocations: Arc<Revocations>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// Whether clients without a certificate are refused.
    pub(super) is_mandatory: bool,
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

impl Verifier {
    /// Parses a certificate that is verified without webpki.
    fn pinned_or_legacy<'c>(&self, der: &'c [u8]) -> Option<X509Certificate<'c>> {
        if self.pinned.contains(der) {
            return parse(der);
        }
        self.legacy.as_ref()?;
        parse(der).filter(|certificate| legacy::kind(certificate).is_some())
    }

    /// Returns until when the result holds, in seconds since 1970.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<i64, Error> {
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        // Otherwise a device with CA:TRUE could issue itself a certificate with any name.
        let chain = if self.legacy.is_some() { &[] } else { intermediates };
        if let Some(certificate) = self.pinned_or_legacy(leaf) {
            if !self.pinned.contains(&leaf[..]) {
                self.legacy.as_ref().ok_or(CertificateError::UnknownIssuer)?.check(&certificate)?;
            }
            legacy::check_contents(&certificate, seconds)?;
        } else {
            let chains = self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            chains.verify_client_cert(leaf, chain, now)?;
        }
        self.revocations.check(leaf, intermediates, now)?;
        let expiries = std::iter::once(leaf)
            .chain(chain)
            .map(|der| parse(der).map_or(seconds, |each| each.validity().not_after.timestamp()));
        Ok(expiries.chain(self.revocations.next_expiry(seconds)).min().unwrap_or(seconds))
    }
}

/// Records the cause here, because rustls keeps only the certificates that it accepts.
fn record(der: &[u8], explain: impl FnOnce(&X509Certificate<'_>) -> Failure) {
    Handshake::with(|handshake| handshake.failure = parse(der).as_ref().map(explain));
}

impl ClientCertVerifier for Verifier {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let until = self.verify(leaf, intermediates, now).inspect_err(|error| {
            let allows_legacy = self.legacy.is_some() || self.pinned.contains(&leaf[..]);
            record(leaf, |leaf| failure::of_certificate(leaf, error, allows_legacy));
        })?;
        Handshake::with(|handshake| handshake.expire_by(until));
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match &self.chains {
            // Some clients withhold a certificate whose issuer is missing from a non-empty list.
            Some(chains) if self.pinned.is_empty() => chains.root_hint_subjects(),
            _ => &[],
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = match self.pinned_or_legacy(leaf) {
            Some(certificate) => {
                let key = certificate.public_key();
                verify_tls12_signature_with_raw_key(message, key, signed, &self.algorithms)
            }
            None => verify_tls12_signature(message, leaf, signed, &self.algorithms),
        };
        verified.inspect_err(|_| record(leaf, failure::of_private_key))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = match self.pinned_or_legacy(leaf) {
            Some(certificate) => {
                let key = certificate.public_key().raw.into();
                verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
            None => verify_tls13_signature(message, leaf, signed, &self.algorithms),
        };
        verified.inspect_err(|_| record(leaf, failure::of_private_key))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
