//! Whether a user may use every name with a prefix, including names that do not exist yet.

use std::sync::Arc;

use isthmus_model::Action;
use isthmus_pattern::Pattern;

use crate::Directory;

impl Directory {
    /// Whether the user's permission for `action` covers every queue that begins with `prefix`.
    pub fn covers_queues(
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
