//! When certificates and revocation lists expire: warnings in time, and what `/metrics` says.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use isthmus_admin::Expiry;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

/// How often the dates are looked at. Each file is mentioned once a day at most.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// For how many days before they expire certificates are mentioned. Revocation lists are renewed
/// all the time, so they are mentioned only once they have expired.
const DAYS_BEFORE: i64 = 14;

const SECONDS_A_DAY: i64 = 86_400;

/// What a file with a date is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// The server's certificate.
    Certificate,
    /// An authority of client certificates.
    ClientAuthority,
    /// A revocation list.
    RevocationList,
    /// This node's certificate for the other nodes.
    PeerCertificate,
    /// The authority of the nodes' certificates.
    PeerAuthority,
}

impl Kind {
    /// What `/metrics` calls it.
    fn label(self) -> &'static str {
        match self {
            Kind::Certificate => "certificate",
            Kind::ClientAuthority => "client_ca",
            Kind::RevocationList => "revocation_list",
            Kind::PeerCertificate => "cluster_certificate",
            Kind::PeerAuthority => "cluster_ca",
        }
    }
}

/// A file whose content expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dated {
    pub(crate) kind: Kind,
    pub(crate) path: PathBuf,
    /// In seconds since 1970.
    pub(crate) until: i64,
}

impl Dated {
    /// The certificate that expires first of those in a file.
    pub(crate) fn of(kind: Kind, path: &Path, chain: &[CertificateDer<'_>]) -> Option<Dated> {
        let until = |der: &CertificateDer<'_>| {
            let (_, certificate) = X509Certificate::from_der(der).ok()?;
            Some(certificate.validity().not_after.timestamp())
        };
        let until = chain.iter().filter_map(until).min()?;
        Some(Dated { kind, path: path.to_owned(), until })
    }

    /// For how many whole days it is still valid; negative once it has expired.
    fn days_left(&self, now: i64) -> i64 {
        (self.until - now).div_euclid(SECONDS_A_DAY)
    }

    fn is_due(&self, now: i64) -> bool {
        let before = if self.kind == Kind::RevocationList { 0 } else { DAYS_BEFORE };
        self.days_left(now) < before
    }

    fn warn(&self, now: i64) {
        let (path, days_left) = (self.path.display(), self.days_left(now));
        let kind = self.kind.label();
        match (self.kind, days_left < 0) {
            (Kind::RevocationList, _) => tracing::warn!(
                %path,
                "this revocation list has expired: certificates that were revoked since then are \
                 accepted, or all refused if tls.expired_crls is \"refuse\"; install the CA's \
                 current list"
            ),
            (_, true) => tracing::warn!(%path, kind, "this certificate has expired"),
            (_, false) => tracing::warn!(%path, kind, days_left, "this certificate expires soon"),
        }
    }

    /// What `/metrics` says of it: the name of the file, but not where it is.
    pub(crate) fn stat(&self) -> Expiry {
        let file = self.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Expiry { kind: self.kind.label().to_owned(), file, at_s: self.until }
    }
}

/// Logs which of `dated` have expired or soon will.
pub(crate) fn warn_of(dated: &[Dated]) {
    let now = now();
    dated.iter().filter(|dated| dated.is_due(now)).for_each(|dated| dated.warn(now));
}

/// Does the same once a day for each file, as long as it is polled.
pub(crate) async fn keep_warning(dated: impl Fn() -> Vec<Dated>) -> ! {
    let mut said: HashMap<(Kind, PathBuf), i64> = HashMap::new();
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    loop {
        ticks.tick().await;
        let now = now();
        for dated in dated().into_iter().filter(|dated| dated.is_due(now)) {
            let days_left = dated.days_left(now);
            if said.insert((dated.kind, dated.path.clone()), days_left) != Some(days_left) {
                dated.warn(now);
            }
        }
    }
}

pub(super) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_mentioned_before_they_expire_and_lists_after() {
        let dated = |kind, days: i64| Dated {
            kind,
            path: PathBuf::from("/etc/isthmus/a.pem"),
            until: days * SECONDS_A_DAY,
        };
        for (kind, days, is_due) in [
            (Kind::Certificate, 14, false),
            (Kind::Certificate, 13, true),
            (Kind::Certificate, -1, true),
            (Kind::RevocationList, 0, false),
            (Kind::RevocationList, -1, true),
        ] {
            assert_eq!(dated(kind, days).is_due(0), is_due, "{kind:?} {days}");
        }
        let stat = dated(Kind::Certificate, 1).stat();
        assert_eq!((&*stat.kind, &*stat.file, stat.at_s), ("certificate", "a.pem", 86_400));
    }
}
