//! Whether a user may use every name with a prefix, including names that do not exist yet.

use std::sync::Arc;

use isthmus_model::{Action, Resource};
use isthmus_pattern::Pattern;

use crate::Directory;

impl Directory {
    /// Whether the user's permission for `action` covers every name that begins with `prefix`.
    pub fn covers_names(
        &self,
        user: &Arc<str>,
        vhost: &Arc<str>,
        action: Action,
        prefix: &str,
    ) -> bool {
        self.permission(user, vhost).is_some_and(|permission| {
            let patterns = match action {
                Action::Configure => &permission.configure,
                Action::Write => &permission.write,
                Action::Read => &permission.read,
            };
            Pattern::covers(patterns.as_str(), prefix)
        })
    }

    /// Whether the user may read every routing key of the exchanges that `is_included` selects.
    pub fn reads_all_keys(
        &self,
        user: &Arc<str>,
        vhost: &Arc<str>,
        is_included: impl Fn(&str) -> bool,
    ) -> bool {
        self.topics(user, vhost).is_none_or(|topics| {
            // The default exchange has no bindings, so its read pattern has no effect.
            let default = Resource::Exchange("").name();
            let mut included =
                topics.exchanges().filter(|name| *name != default && is_included(name));
            included.all(|name| self.covers_keys(user, vhost, Action::Read, name, ""))
        })
    }

    /// Whether the user's topic permissions, if there are any, cover every routing key of `exchange`
    /// that begins with `prefix`.
    pub fn covers_keys(
        &self,
        user: &Arc<str>,
        vhost: &Arc<str>,
        action: Action,
        exchange: &str,
        prefix: &str,
    ) -> bool {
        self.topics(user, vhost).is_none_or(|topics| {
            topics.of(action, exchange).all(|patterns| Pattern::covers(patterns.as_str(), prefix))
        })
    }
}
