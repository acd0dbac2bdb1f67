//! The default user.

use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind};

impl Api {
    /// Whether `name` is the only user.
    pub(crate) fn has_only_user(&self, name: &str) -> bool {
        let directory = self.directory.load();
        directory.user_count() == 1 && directory.user(name).is_some()
    }
}

pub(crate) fn check(api: &Api) -> Option<Finding> {
    let (about, directory) = (About::User("guest"), api.directory.load());
    if !directory.is_loopback_only("guest", directory.user("guest")?) {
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
