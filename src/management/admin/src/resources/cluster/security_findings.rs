//! Certificates, the key ring and the default user.

use std::time::Duration;

use isthmus_auth::RingState;
use isthmus_model::now_ms;

use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind, Severity};
use crate::api::findings::words::duration;
use crate::{Expiry, Snapshot};

const DAY_S: u64 = 24 * 3_600;

/// Certificates should be renewed this early.
const RENEW_WITHIN_S: u64 = 14 * DAY_S;

impl Api {
    /// Whether `name` is the only user.
    pub(crate) fn has_only_user(&self, name: &str) -> bool {
        let directory = self.directory.load();
        directory.user_count() == 1 && directory.user(name).is_some()
    }
}

pub(crate) fn check(api: &Api, snapshot: &Snapshot) -> Vec<Finding> {
    let now_s = now_ms() / 1000;
    let expiries = snapshot.expiries.iter().filter_map(|one| expiry(one, now_s));
    expiries.chain(key_ring(api)).chain(guest(api)).collect()
}

fn expiry(Expiry { kind, file, at_s }: &Expiry, now_s: u64) -> Option<Finding> {
    let left_s = u64::try_from(*at_s).unwrap_or(0).saturating_sub(now_s);
    let advice = "Replace the file. The broker reloads it automatically.";
    if *kind == "revocation_list" {
        let title = format!("The revocation list {file} has expired");
        let reason = "It is still enforced, but lacks certificates that were revoked since.";
        let finding = Finding::new(Kind::RevocationList, About::Node(None), title, reason, advice);
        return (left_s == 0).then_some(finding);
    }
    let (title, reason) = match left_s {
        0 => (format!("The certificate {file} has expired"), "TLS handshakes that need it fail."),
        1..RENEW_WITHIN_S => (
            format!("The certificate {file} expires in {}", duration(Duration::from_secs(left_s))),
            "TLS handshakes that need it will fail.",
        ),
        _ => return None,
    };
    let finding = Finding::new(Kind::Certificate, About::Node(None), title, reason, advice);
    Some(finding.graded(Severity::Urgent, left_s < 2 * DAY_S))
}

fn key_ring(api: &Api) -> Option<Finding> {
    (api.key_ring().state() == RingState::Locked).then(|| {
        Finding::new(
            Kind::KeyRingLocked,
            About::KeyRing,
            "Access keys do not work",
            "The key ring is encrypted with a secret that this node does not have.",
            "Set auth.secret_file to that secret. If it is lost, reset the key ring.",
        )
    })
}

fn guest(api: &Api) -> Option<Finding> {
    let (about, is_local) =
        (About::User("guest"), api.directory.load().user("guest")?.loopback_only);
    if !is_local {
        return Some(Finding::new(
            Kind::GuestFromElsewhere,
            about,
            "The user guest can log in remotely",
            "Its default password is public knowledge.",
            "Create your own users, and move all clients from guest to them.",
        ));
    }
    let is_reachable = api.status.listeners().iter().any(|one| !one.address.ip().is_loopback());
    (is_reachable && api.has_only_user("guest")).then(|| {
        Finding::new(
            Kind::OnlyGuest,
            about,
            "Remote clients cannot log in",
            "The only user is guest, which can log in from this machine only.",
            "Create a user for your applications.",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_reported_early_and_revocation_lists_once_expired() {
        let found = |kind, days: i64| {
            let at_s = (100 + days) * DAY_S as i64;
            let found = expiry(&Expiry { kind, file: "a.pem".into(), at_s }, 100 * DAY_S);
            found.map(|finding| finding.severity)
        };
        assert_eq!(found("certificate", 30), None);
        assert_eq!(found("certificate", 3), Some(Severity::Warning));
        assert_eq!(found("cluster_ca", -1), Some(Severity::Urgent));
        assert_eq!(found("revocation_list", 3), None);
        assert_eq!(found("revocation_list", -1), Some(Severity::Warning));
    }
}
