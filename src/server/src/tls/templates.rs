//! Finds the permission template of a client certificate that the handshake has accepted.
//!
//! Signatures decide, because any trusted CA can claim the name and key identifier of another.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use isthmus_broker::Template;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

use super::files::{TlsError, certificates, certificates_or_none};
use super::stores::client_cas;
use crate::config::{CertificateTemplates, Config};

/// The CAs that have a template, by their encoded subject.
#[derive(Default)]
pub(super) struct Templates(HashMap<Vec<u8>, Vec<Authority>>);

struct Authority {
    user: Arc<str>,
    public_key: Vec<u8>,
    /// Verifies chains that end at this CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

impl Templates {
    /// # Errors
    ///
    /// If a file cannot be read, a CA has two templates, or its template cannot be determined.
    pub(super) fn load(config: &Config) -> Result<Option<Templates>, TlsError> {
        if config.auth.certificate_templates.0.is_empty() {
            return Ok(None);
        }
        let mut all = Templates::default();
        for template in &config.auth.certificate_templates.0 {
            for path in &template.files {
                let error = |why: &str| TlsError::new(CertificateTemplates::KEY, path, why);
                let has_pins = config.tls.pinned_client_certificates.0.contains(path);
                let read = if has_pins { certificates_or_none } else { certificates };
                for der in read(CertificateTemplates::KEY, path)? {
                    let ca = parse(&der).ok_or_else(|| error("it has an invalid certificate"))?;
                    if all.find(&ca).is_some_and(|known| known.user != template.user) {
                        return Err(error("its CA already has another template"));
                    }
                    all.add(&der, &ca, Arc::clone(&template.user));
                }
            }
        }
        // A client need not send the intermediate CAs that are trusted directly.
        let mut trusted: Vec<(&PathBuf, CertificateDer<'static>)> = Vec::new();
        for path in &config.tls.client_ca.0 {
            trusted.extend(client_cas(&config.tls, path)?.into_iter().map(|der| (path, der)));
        }
        let subordinate = |all: &Templates| {
            trusted.iter().find_map(|(_, der)| {
                let ca = parse(der).filter(|ca| all.find(ca).is_none())?;
                Some((der, Arc::clone(&all.signer(&ca)?.user), ca))
            })
        };
        while let Some((der, user, ca)) = subordinate(&all) {
            all.add(der, &ca, user);
        }
        let (key, mut exempt) = (CertificateTemplates::EXEMPT_KEY, Vec::new());
        for path in &config.auth.cas_without_template.0 {
            for der in certificates(key, path)? {
                if parse(&der).is_some_and(|ca| all.find(&ca).is_some()) {
                    return Err(TlsError::new(key, path, "its CA has or inherits a template"));
                }
                exempt.push(der);
            }
        }
        all.check_others(&trusted, &exempt)?;
        Ok(Some(all))
    }

    /// A subordinate CA that went unrecognised would log its devices in as the users with their names.
    fn check_others(
        &self,
        trusted: &[(&PathBuf, CertificateDer<'_>)],
        exempt: &[CertificateDer<'_>],
    ) -> Result<(), TlsError> {
        let exempt: Vec<_> = exempt.iter().filter_map(|der| parse(der)).collect();
        let cas: Vec<_> =
            trusted.iter().filter_map(|(path, der)| Some((*path, parse(der)?))).collect();
        for (path, ca) in cas.iter().filter(|(_, ca)| !self.0.contains_key(ca.subject().as_raw())) {
            let (name, issuer) = (super::name::text(ca.subject()), ca.issuer().as_raw());
            if self.0.contains_key(issuer) {
                let why = format!(
                    "the issuer of '{name}' has a template, but its signature cannot be verified; \
                     list this CA in auth.certificate_templates too"
                );
                return Err(TlsError::new("tls.client_ca", path, why));
            }
            let is_decided = ca.subject().as_raw() == issuer
                || exempt.iter().any(|other| other.public_key().raw == ca.public_key().raw)
                || cas.iter().any(|(_, other)| {
                    other.subject().as_raw() == issuer
                        && ca.verify_signature(Some(other.public_key())).is_ok()
                });
            if !is_decided {
                let why = format!(
                    "the issuer of '{name}' cannot be verified, so it inherits no template; list \
                     this CA in auth.certificate_templates, or in auth.cas_without_template if \
                     its certificates log in as users"
                );
                return Err(TlsError::new("tls.client_ca", path, why));
            }
        }
        Ok(())
    }

    fn add(&mut self, der: &CertificateDer<'_>, ca: &X509Certificate<'_>, user: Arc<str>) {
        let mut roots = RootCertStore::empty();
        let chains = roots.add(der.clone()).ok().and_then(|()| {
            WebPkiClientVerifier::builder_with_provider(
                Arc::new(roots),
                isthmus_ciphers::provider(),
            )
            .build()
            .ok()
        });
        let authority = Authority { user, public_key: ca.public_key().raw.to_vec(), chains };
        self.0.entry(ca.subject().as_raw().to_vec()).or_default().push(authority);
    }

    fn find(&self, ca: &X509Certificate<'_>) -> Option<&Authority> {
        self.0.get(ca.subject().as_raw())?.iter().find(|it| it.public_key == ca.public_key().raw)
    }

    fn signer(&self, certificate: &X509Certificate<'_>) -> Option<&Authority> {
        self.0.get(certificate.issuer().as_raw())?.iter().find(|authority| {
            SubjectPublicKeyInfo::from_der(&authority.public_key)
                .is_ok_and(|(_, key)| certificate.verify_signature(Some(&key)).is_ok())
        })
    }

    /// The template of the client that has sent `chain`.
    pub(super) fn of(&self, chain: &[CertificateDer<'_>]) -> Template {
        let parsed: Option<Vec<_>> = chain.iter().map(|der| parse(der)).collect();
        let (Some(parsed), [leaf, intermediates @ ..]) = (parsed, chain) else {
            return Template::Unverified;
        };
        // A pinned certificate is listed itself.
        if let Some(authority) = self.find(&parsed[0]).or_else(|| self.signer(&parsed[0])) {
            return Template::User(Arc::clone(&authority.user));
        }
        let mut named: Vec<&Authority> = Vec::new();
        for authority in parsed.iter().filter_map(|it| self.0.get(it.issuer().as_raw())).flatten() {
            if !named.iter().any(|known| std::ptr::eq(*known, authority)) {
                named.push(authority);
            }
        }
        let verified = named.iter().filter(|authority| {
            authority.chains.as_ref().is_some_and(|chains| {
                chains.verify_client_cert(leaf, intermediates, UnixTime::now()).is_ok()
            })
        });
        let mut users = verified.map(|authority| &authority.user);
        match users.next() {
            Some(user) if users.all(|other| other == user) => Template::User(Arc::clone(user)),
            None if named.is_empty() => Template::None,
            // A client must not choose its template, or shed it, by the chain that it sends.
            _ => Template::Unverified,
        }
    }
}
