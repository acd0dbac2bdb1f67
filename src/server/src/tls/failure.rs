//! Why TLS handshakes fail, in words for the log.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    InvalidMessage, SignatureScheme,
};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::name;
use super::revocation::Revocations;

/// A handshake that failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The client has disconnected, as port scans and health checks do.
    Disconnected,
    /// The client was refused, or refuses the server.
    Refused {
        /// Why.
        reason: String,
        /// What an operator can do about it.
        remedy: Option<&'static str>,
    },
}

tokio::task_local! {
    /// The client certificate that the current handshake has refused, for the log. rustls keeps
    /// only verified ones, and its verifier does not know the connection.
    static REFUSED: RefCell<Option<Refused>>;
}

/// A client certificate that was refused.
struct Refused {
    /// Its subject and serial number.
    name: String,
    /// Whether it is of a version of X.509 before the third. rustls does not name that reason.
    is_old: bool,
}

/// Runs a handshake, and explains its failure.
///
/// # Errors
///
/// See [`Failure`].
pub(super) async fn explained<T>(
    handshake: impl Future<Output = io::Result<T>>,
) -> Result<T, Failure> {
    REFUSED
        .scope(RefCell::default(), async {
            let result = handshake.await;
            result.map_err(|error| explain(&error, REFUSED.with(RefCell::take)))
        })
        .await
}

fn explain(error: &io::Error, certificate: Option<Refused>) -> Failure {
    let refused = |reason: &str, remedy| Failure::Refused { reason: reason.to_owned(), remedy };
    let tls = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
    match tls {
        None if error.kind() == io::ErrorKind::TimedOut => {
            refused("the handshake took longer than tls.handshake_timeout", None)
        }
        None => Failure::Disconnected,
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => refused(
            "plain text at a TLS listener",
            Some("turn on TLS in the client, or connect to the plain-text listener"),
        ),
        Some(Error::NoCertificatesPresented) => refused(
            "no client certificate",
            Some(
                "give the client a certificate, or set tls.client_auth or listeners.client_auth to \"wanted\"",
            ),
        ),
        Some(Error::InvalidCertificate(error)) => {
            let (what, remedy) = match &certificate {
                Some(Refused { is_old: true, .. }) => (
                    "client certificate of X.509 version 1, which TLS does not accept".to_owned(),
                    Some(
                        "reissue it with `openssl x509 -req -extfile FILE` and an extension in \
                         FILE, or with `isthmus certs client`",
                    ),
                ),
                _ => explain_certificate(error),
            };
            let name = certificate.map_or_else(|| "unreadable".to_owned(), |refused| refused.name);
            refused(&format!("{what}: {name}"), remedy)
        }
        Some(Error::AlertReceived(alert)) => {
            let remedy = match alert {
                AlertDescription::UnknownCA
                | AlertDescription::BadCertificate
                | AlertDescription::CertificateUnknown
                | AlertDescription::CertificateExpired => {
                    Some("the client does not trust the server's certificate: see tls.certificate")
                }
                _ => None,
            };
            refused(&format!("the client sent the alert {alert:?}"), remedy)
        }
        Some(error) => refused(&error.to_string(), None),
    }
}

/// A client whose certificate was revoked during its handshake.
pub(super) fn revoked(subject: &str) -> Failure {
    let (what, remedy) = explain_certificate(&CertificateError::Revoked);
    Failure::Refused { reason: format!("{what}: {subject}"), remedy }
}

/// What is wrong with a client's certificate, and what helps.
fn explain_certificate(error: &CertificateError) -> (String, Option<&'static str>) {
    let (what, remedy) = match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            ("client certificate expired", Some("renew the client's certificate"))
        }
        CertificateError::Revoked => {
            ("client certificate revoked", Some("give the client a new certificate"))
        }
        CertificateError::ExpiredRevocationList => (
            "the revocation list for the client certificate has expired",
            Some("install the CA's current list (tls.crls), or set tls.expired_crls to \"accept\""),
        ),
        // A bad signature: another authority has the same name, as one that was created anew has.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            "client certificate issued by an unknown CA",
            Some("add the CA to tls.client_ca, or give the client another certificate"),
        ),
        other => return (format!("client certificate refused ({other})"), None),
    };
    (what.to_owned(), remedy)
}

/// Verifies client certificates, and notes those that it refuses.
#[derive(Clone, Debug)]
pub(super) struct Verifier {
    /// Verifies everything but revocation.
    pub(super) chains: Arc<dyn ClientCertVerifier>,
    pub(super) revocations: Arc<Revocations>,
    /// Whether clients without a certificate are refused.
    pub(super) is_mandatory: bool,
}

impl ClientCertVerifier for Verifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chains.verify_client_cert(end_entity, intermediates, now);
        let verified = verified.and_then(|verified| {
            self.revocations.check(end_entity, intermediates, now)?;
            Ok(verified)
        });
        if verified.is_err() {
            // Outside of a handshake of a listener nobody asks for it.
            let _ = REFUSED.try_with(|refused| refused.replace(describe(end_entity)));
        }
        verified
    }

    fn offer_client_auth(&self) -> bool {
        self.chains.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

fn describe(certificate: &[u8]) -> Option<Refused> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let subject = name::text(certificate.subject());
    let serial = certificate.raw_serial_as_string();
    Some(Refused {
        name: format!("{subject}, serial number {serial}"),
        is_old: certificate.version() != X509Version::V3,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disconnected_clients_are_not_refused() {
        let ended = io::Error::from(io::ErrorKind::UnexpectedEof);
        assert_eq!(explain(&ended, None), Failure::Disconnected);
        let slow = io::Error::from(io::ErrorKind::TimedOut);
        assert!(matches!(explain(&slow, None), Failure::Refused { .. }));
    }
}
