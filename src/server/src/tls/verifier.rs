//! Verifies client certificates.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_outbound::verify_tls12_signature_with_raw_key;
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::authorities::Authorities;
use super::failure::{self, Failure};
use super::handshake::Handshake;
use super::legacy::{self, Issuers};
use super::name;
use super::revocation::Revocations;

/// The CAs at which a client's chain may end.
#[derive(Debug)]
pub(super) struct Anchors {
    /// webpki, which checks everything but revocation. `None` without CAs.
    pub(super) chains: Option<Arc<dyn ClientCertVerifier>>,
    /// `None` unless legacy certificates are accepted.
    pub(super) legacy: Option<Issuers>,
}

impl Anchors {
    /// Those that are not revoked, and valid at `time`.
    pub(super) fn trusted_at(&self, authorities: &Authorities, time: i64) -> Anchors {
        let trusted = Vec::from_iter(authorities.trusted_at(time));
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().copied().cloned());
        let provider = isthmus_ciphers::provider();
        // It fails only without roots.
        let chains = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Anchors { chains: chains.ok(), legacy: self.legacy.as_ref().map(|it| it.among(&trusted)) }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Verifier {
    pub(super) authorities: Arc<Authorities>,
    /// All of `tls.client_ca`. They admit nobody, but explain a refusal.
    pub(super) configured: Arc<Anchors>,
    pub(super) unrevoked: Arc<Anchors>,
    /// Those of `unrevoked` that were valid when this many had expired.
    pub(super) unexpired: Arc<Mutex<(usize, Arc<Anchors>)>>,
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
        self.configured.legacy.as_ref()?;
        parse(der).filter(|certificate| legacy::kind(certificate).is_some())
    }

    /// The CAs that are valid at `time`; `None` if none has expired.
    fn without_expired(&self, time: i64) -> Option<Arc<Anchors>> {
        let expired = Some(self.authorities.expired_at(time)).filter(|count| *count > 0)?;
        let mut cached = self.unexpired.lock();
        if cached.0 != expired {
            *cached = (expired, Arc::new(self.configured.trusted_at(&self.authorities, time)));
        }
        Some(Arc::clone(&cached.1))
    }

    /// Checks everything but revocation.
    fn check_path(
        &self,
        anchors: &Anchors,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let Some(certificate) = self.pinned_or_legacy(leaf) else {
            let chains = anchors.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            return chains.verify_client_cert(leaf, chain, now).map(drop);
        };
        if !self.pinned.contains(&leaf[..]) {
            anchors.legacy.as_ref().ok_or(CertificateError::UnknownIssuer)?.check(&certificate)?;
        }
        Ok(legacy::check_contents(&certificate, seconds(now))?)
    }

    /// With legacy certificates none, or a device with CA:TRUE could issue itself any name.
    pub(super) fn usable<'a, 'c>(
        &self,
        sent: &'a [CertificateDer<'c>],
    ) -> &'a [CertificateDer<'c>] {
        if self.configured.legacy.is_some() { &[] } else { sent }
    }

    /// Returns until when the result holds, in seconds since 1970. Records the cause of a refusal.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<i64, Error> {
        let refuse = |error: Error| {
            let allows_legacy = self.configured.legacy.is_some() || self.pinned.contains(&leaf[..]);
            record(leaf, |leaf| failure::of_certificate(leaf, &error, allows_legacy));
            error
        };
        let unrevoked = self.revocations.check(leaf, sent, now).map_err(|it| refuse(it.into()))?;
        let (chain, time) = (self.usable(&unrevoked), seconds(now));
        let unexpired = self.without_expired(time);
        let anchors = unexpired.as_ref().unwrap_or(&self.unrevoked);
        if let Err(error) = self.check_path(anchors, leaf, chain, now) {
            if unexpired.is_some() && self.check_path(&self.unrevoked, leaf, chain, now).is_ok() {
                record(leaf, failure::of_expired_ca);
                return Err(CertificateError::Expired.into());
            }
            if (unrevoked.len() < sent.len() || self.authorities.has_revoked())
                && self.check_path(&self.configured, leaf, self.usable(sent), now).is_ok()
            {
                record(leaf, failure::of_revoked_ca);
                return Err(CertificateError::Revoked.into());
            }
            let error = refuse(error);
            self.record_expiry(leaf, chain, time);
            return Err(error);
        }
        let expiry = |der: &[u8]| parse(der).map_or(time, |it| it.validity().not_after.timestamp());
        let expiries =
            chain.iter().map(|der| expiry(der)).chain(self.revocations.next_expiry(time));
        Ok(expiries.fold(expiry(leaf), i64::min))
    }

    /// Records a refused chain that was valid until it expired. Anybody could make other expired ones.
    fn record_expiry(&self, leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>], time: i64) {
        let (ca, own) = (self.authorities.expiring_sent(leaf, chain), parse(leaf));
        let first = ca.as_ref().map(|it| (it.validity().not_after, name::text(it.subject())));
        let own = || own.map(|it| (it.validity().not_after, name::text(it.subject())));
        let Some((until, subject)) = first.or_else(own) else { return };
        let until = until.timestamp();
        let then = UnixTime::since_unix_epoch(Duration::from_secs(until.unsigned_abs()));
        if until < time && self.check_path(&self.unrevoked, leaf, chain, then).is_ok() {
            if ca.is_some() {
                record(leaf, failure::of_expired_ca);
            }
            Handshake::with(|handshake| handshake.expired = Some(subject));
        }
    }

    /// Verifies the client of a resumed session again if a CA has expired.
    ///
    /// # Errors
    /// If the client has no valid path any more.
    pub(super) fn check_resumed(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let now = UnixTime::now();
        match chain {
            [leaf, sent @ ..] if self.authorities.expired_at(seconds(now)) > 0 => {
                self.verify(leaf, sent, now).map(drop)
            }
            _ => Ok(()),
        }
    }
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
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
        let until = self.verify(leaf, intermediates, now)?;
        Handshake::with(|handshake| handshake.expire_by(until));
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match &self.configured.chains {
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
