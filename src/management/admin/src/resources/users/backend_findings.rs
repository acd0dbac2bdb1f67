//! Authentication backends that keep failing.

use std::sync::Arc;
use std::time::Duration;

use isthmus_auth::{Impact, Logins, Outage};

use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind, Severity};
use crate::api::findings::words::quoted;

/// Long enough for a failed refresh to be retried.
const KEY_REFRESH_GRACE: Duration = Duration::from_secs(30);

const ADVICE: &str =
    "Check the backend's server, the network path to it, and its settings under [auth].";

impl Api {
    /// Reports the outages of these backends as findings.
    pub fn set_auth_backends(&self, backends: Arc<Logins>) {
        self.auth_backends.set(backends).ok();
    }
}

/// For another node that cannot refresh its signing keys.
pub(crate) fn of_standby(error: &str) -> Finding {
    let finding = Finding::new(
        Kind::AuthBackend,
        About::Node(None),
        "OAuth 2.0 signing keys cannot be refreshed",
        "If this node becomes the leader, it will reject tokens whose keys it lacks.",
        ADVICE,
    );
    let detail = Some(format!("Last error: {}", quoted(error)));
    Finding { severity: Severity::Warning, detail, ..finding.after(KEY_REFRESH_GRACE) }
}

/// One finding for all backends of the leader.
pub(crate) fn check(api: &Api) -> Option<Finding> {
    let outages = api.auth_backends.get()?.outages();
    if outages.is_empty() {
        return None;
    }
    let each = |text: fn(&str, &Outage) -> String| {
        Vec::from_iter(outages.iter().map(|(name, outage)| text(name, outage))).join(" ")
    };
    let spares_clients = outages.iter().all(|(_, outage)| outage.impact == Impact::KeyRefresh);
    let finding = Finding::new(
        Kind::AuthBackend,
        About::Connections,
        "An authentication backend is failing",
        each(|name, outage| match outage.impact {
            Impact::Logins => format!("The backend {name} cannot verify logins."),
            Impact::Permissions => format!("The backend {name} cannot check permissions."),
            Impact::KeyRefresh => format!("The backend {name} cannot refresh its signing keys."),
        }),
        ADVICE,
    );
    let detail = each(|name, outage| format!("Last error of {name}: {}", quoted(&outage.error)));
    let grace = if spares_clients { KEY_REFRESH_GRACE } else { Duration::ZERO };
    let finding = finding.graded(Severity::Warning, spares_clients).after(grace);
    Some(Finding { detail: Some(detail), ..finding })
}
