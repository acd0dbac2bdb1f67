//! How a listener authenticates and authorizes its clients.

use crate::Outcome;
use crate::conf::{Entry, last};

const PLUGINS: [&str; 5] = ["plugin", "auth_plugin", "global_plugin", "plugin_load", "plugin_use"];

/// The options that `per_listener_settings` makes a listener's own.
#[derive(Clone)]
pub(super) struct Security<'a> {
    pub(super) allow_anonymous: Option<&'a Entry>,
    pub(super) password_file: Option<&'a Entry>,
    pub(super) acl_file: Option<&'a Entry>,
    /// Whether it has a check that cannot be imported, so that no permission is certain.
    pub(super) has_unknown_check: bool,
}

impl<'a> Security<'a> {
    /// Reads the entries of one listener, or all entries.
    pub(super) fn read(own: &[&'a Entry]) -> Security<'a> {
        let last = |key| last(own.iter().copied(), key);
        Security {
            allow_anonymous: last("allow_anonymous"),
            password_file: last("password_file"),
            acl_file: last("acl_file"),
            // Counted, so that each of them gets its item.
            has_unknown_check: own.iter().filter(|entry| is_unknown_check(entry)).count() > 0,
        }
    }
}

/// Whether the entry restricts every listener, whatever `per_listener_settings` says.
pub(super) fn is_global_check(entry: &Entry) -> bool {
    ["global_plugin", "clientid_prefixes"].contains(&&*entry.key) && is_unknown_check(entry)
}

fn is_unknown_check(entry: &Entry) -> bool {
    let detail = match &*entry.key {
        "clientid_prefixes" => {
            "Isthmus cannot refuse clients by their id, so no client gets permissions; give the \
             clients passwords, remove this line and plan again"
        }
        key if !PLUGINS.contains(&key) => return false,
        _ if entry.text().is_some_and(|path| path.contains("dynamic_security")) => {
            "its clients are imported with their passwords, but without permissions; set topic \
             permissions for their roles"
        }
        _ => {
            "Isthmus cannot load plugins, and this one may restrict clients, so none gets \
             permissions; use auth.backends (http, ldap, oauth2), or remove this line and plan again"
        }
    };
    entry.say(Outcome::Manual, detail);
    true
}
