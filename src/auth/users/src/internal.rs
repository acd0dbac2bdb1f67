//! The users that operators define in the broker itself.

use std::future::ready;
use std::sync::{Arc, Weak};

use isthmus_broker::{CertificateIdentity, Entering, Limits, Peer, User as LoggedIn};
use isthmus_contract::Credentials;
use parking_lot::Mutex;

use crate::authenticator::allowed_from;
use crate::backend::{self, Attempt, Backend, Refusal, RefusalKind};
use crate::{Access, AuthError, Authenticator, GUEST, LoginClass, SharedDirectory, Stamp};

/// Which part of a client's certificate names the user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateName {
    /// The subject's common name.
    #[default]
    CommonName,
    /// The whole distinguished name, as RFC 4514 writes it.
    DistinguishedName,
    /// The first DNS name among the subject's alternative names.
    DnsName,
    /// The first e-mail address among them.
    Email,
    /// The first URI among them.
    Uri,
}

impl CertificateName {
    /// What log lines call it.
    fn description(self) -> &'static str {
        match self {
            CertificateName::CommonName => "common name",
            CertificateName::DistinguishedName => "distinguished name",
            CertificateName::DnsName => "DNS name",
            CertificateName::Email => "e-mail address",
            CertificateName::Uri => "URI",
        }
    }

    pub(crate) fn of(self, certificate: &CertificateIdentity) -> Option<&str> {
        match self {
            CertificateName::CommonName => certificate.common_name.as_deref(),
            CertificateName::DistinguishedName => Some(&certificate.subject),
            CertificateName::DnsName => certificate.dns_names.first().map(String::as_str),
            CertificateName::Email => certificate.emails.first().map(String::as_str),
            CertificateName::Uri => certificate.uris.first().map(String::as_str),
        }
    }
}

/// Authenticates the broker's own users, by password or by certificate.
pub struct Internal {
    authenticator: Arc<Authenticator>,
    directory: SharedDirectory,
    certificate_name: CertificateName,
    /// The user of the last login: when many clients connect at once, mostly they share one user.
    last: Arc<LastUser>,
}

#[derive(Default)]
struct LastUser(Mutex<Weak<DirectoryUser>>);

impl LastUser {
    fn share(
        &self,
        name: &str,
        stamp: Option<Stamp>,
        directory: &SharedDirectory,
    ) -> Arc<dyn LoggedIn> {
        let mut last = self.0.lock();
        if let Some(user) = last.upgrade().filter(|it| *it.name == *name && it.stamp == stamp) {
            return user;
        }
        let user = Arc::new(DirectoryUser { stamp, ..DirectoryUser::new(&name.into(), directory) });
        *last = Arc::downgrade(&user);
        user
    }
}

impl Internal {
    /// The users of `directory`.
    pub fn new(
        authenticator: Arc<Authenticator>,
        directory: SharedDirectory,
        certificate_name: CertificateName,
    ) -> Internal {
        Internal { authenticator, directory, certificate_name, last: Arc::default() }
    }

    /// The user `name`, for work that goes on after a login has ended. One who does not exist has no
    /// tags and no permissions.
    pub fn without_login(directory: &SharedDirectory, name: &str) -> Arc<dyn LoggedIn> {
        Arc::new(DirectoryUser::new(&name.into(), directory))
    }

    /// The name under which the user `name` of `certificate` is stored. RabbitMQ escapes the
    /// characters of a distinguished name that are not ASCII.
    fn stored_name<'c>(&self, name: &'c str, certificate: &'c CertificateIdentity) -> &'c str {
        let directory = self.directory.load();
        let is_subject = self.certificate_name == CertificateName::DistinguishedName;
        match certificate.subject_in_ascii.as_deref().filter(|_| is_subject) {
            Some(ascii) if directory.user(name).is_none() && directory.user(ascii).is_some() => {
                ascii
            }
            _ => name,
        }
    }

    /// The user that the client certificate names.
    fn by_certificate(&self, peer: &Peer) -> Result<Arc<dyn LoggedIn>, Refusal> {
        let certificate = peer.tls.as_ref().and_then(|tls| tls.certificate.as_ref());
        let Some(name) = certificate.and_then(|c| self.certificate_name.of(c)) else {
            let Some(certificate) = certificate else {
                return Err(Refusal::unknown("the client has no certificate"));
            };
            return Err(Refusal::unknown(format!(
                "the client certificate '{}' has no {} to take the user name from (auth.certificate_user)",
                certificate.subject.escape_debug(),
                self.certificate_name.description()
            )));
        };
        let name = certificate.map_or(name, |certificate| self.stored_name(name, certificate));
        let shown = name.escape_debug();
        match self.authenticator.trust(name, peer.address.ip()) {
            Ok(_) => Ok(self.last.share(name, None, &self.directory)),
            Err(AuthError::Refused) => Err(Refusal::unknown(format!(
                "there is no user '{shown}' for the client certificate"
            ))),
            Err(error) => {
                let Refusal { why, kind } = refusal(error);
                Err(Refusal { why: format!("user '{shown}': {why}"), kind })
            }
        }
    }
}

const REMOTE_GUEST: &str =
    "; create another user, or set ISTHMUS__AUTH__REMOTE_GUEST=true to allow this login";

fn refusal(error: AuthError) -> Refusal {
    let kind = match error {
        AuthError::Refused => RefusalKind::Unknown,
        AuthError::LoopbackOnly => RefusalKind::Forbidden,
        AuthError::Unavailable => RefusalKind::Unavailable,
    };
    Refusal { why: error.to_string(), kind }
}

impl Backend for Internal {
    fn name(&self) -> &'static str {
        "internal"
    }

    fn log_in_anonymously(&self, peer: &Peer) -> Option<Result<Arc<dyn LoggedIn>, Refusal>> {
        Some(crate::anonymous::log_in(&self.directory, peer))
    }

    fn log_in(&self, credentials: &Credentials, peer: &Peer, class: LoginClass) -> Attempt {
        let Credentials::Password { user: name, password } = credentials else {
            return Box::pin(ready(self.by_certificate(peer)));
        };
        let authenticator = Arc::clone(&self.authenticator);
        let (name, password) = (name.clone(), password.clone());
        let (peer, last) = (peer.address.ip(), Arc::clone(&self.last));
        let directory = Arc::clone(&self.directory);
        Box::pin(async move {
            let verified = authenticator.log_in(&name, password.0.as_bytes(), peer, class).await;
            verified.map(|user| last.share(&name, Some(user.stamp), &directory)).map_err(|error| {
                let mut refusal = refusal(error);
                if error == AuthError::LoopbackOnly && name == GUEST {
                    refusal.why += REMOTE_GUEST;
                }
                refusal
            })
        })
    }
}

/// An internal user. Only the name is kept; tags and permissions are looked up when needed, because
/// they may change at any time.
pub(crate) struct DirectoryUser {
    name: Arc<str>,
    /// Set if it has logged in with its password.
    stamp: Option<Stamp>,
    directory: SharedDirectory,
}

impl DirectoryUser {
    pub(crate) fn new(name: &Arc<str>, directory: &SharedDirectory) -> DirectoryUser {
        DirectoryUser { name: Arc::clone(name), stamp: None, directory: Arc::clone(directory) }
    }
}

impl LoggedIn for DirectoryUser {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn tags(&self) -> Vec<String> {
        self.directory.load().owner(&self.name).map(|user| user.tags.clone()).unwrap_or_default()
    }

    fn is_internal(&self) -> bool {
        true
    }

    fn is_withdrawn(&self, peer: &Peer) -> bool {
        let directory = self.directory.load();
        // A deletion closes the user's connections itself.
        directory.user(&self.name).is_some_and(|user| {
            let loopback_only = directory.is_loopback_only(&self.name, user);
            self.stamp.is_some_and(|stamp| stamp != user.stamp)
                || allowed_from(loopback_only, peer.address.ip()).is_err()
        })
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        let (directory, name) = (Arc::clone(&self.directory), Arc::clone(&self.name));
        let access = Access::new(directory, name, Arc::clone(vhost));
        Box::pin(ready(access.map(|access| Box::new(access) as Box<dyn isthmus_broker::Access>)))
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.directory, &self.name, vhost)
    }
}
