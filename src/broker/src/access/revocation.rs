//! Tells connections when their user or its permissions have changed, and closes those of
//! blocked clients.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_core::Settings;
use isthmus_core::policy::Policy;
use isthmus_model::block::BlockTarget;
use isthmus_model::{CloseReason, SettingKey, SettingKind};
use tokio::sync::watch;

use super::Authenticate;
use crate::registry::Registry;
use crate::watchdog::Watchdog;

const KINDS: [SettingKind; 3] =
    [SettingKind::Permission, SettingKind::TopicPermission, SettingKind::User];

/// Runs until the broker stops. It is a task, so that no turn iterates over the connections.
pub(crate) fn watch_permissions(
    watchdog: &Watchdog,
    mut settings: watch::Receiver<Settings>,
    registry: Arc<Registry>,
    authenticate: Arc<dyn Authenticate>,
) {
    let mut before = settings.borrow_and_update().clone();
    registry.blocks.follow(settings.clone());
    watchdog
        .critical("revocation", async move {
            while settings.changed().await.is_ok() {
                let now = settings.borrow_and_update().clone();
                registry.blocks.refresh();
                if adds_blocks(&before, &now) {
                    for connection in registry.statuses() {
                        if authenticate.is_blocked(&connection.peer) {
                            registry.close(connection.id, CloseReason::Revoked);
                        } else if registry.block_of(&connection).is_some() {
                            registry.close(connection.id, CloseReason::Forced);
                        }
                    }
                }
                if may_bind_wildcards(&before, &now) {
                    registry.request_recheck_where(|_| true);
                } else {
                    registry.request_recheck(&changed_users(&before, &now));
                }
                before = now;
            }
        })
        .spawn();
}

fn adds_blocks(before: &Settings, now: &Settings) -> bool {
    let is_block = |key: &SettingKey| BlockTarget::of(key).is_some() && now.get(key).is_some();
    match now.changed_since(before) {
        Some(keys) => keys.into_iter().any(is_block),
        None => now.of_kind(SettingKind::GlobalParameter).any(|(key, _)| is_block(key)),
    }
}

/// Whether wildcard queues may collect more virtual topics, for which consumers need permissions.
fn may_bind_wildcards(before: &Settings, now: &Settings) -> bool {
    let is_new = |key: &SettingKey| {
        key.kind == SettingKind::Policy
            && now.get(key).is_some_and(|table| Policy::has_virtual_topics(table))
            && before.get(key) != now.get(key)
    };
    match now.changed_since(before) {
        Some(keys) => keys.into_iter().any(is_new),
        None => now.of_kind(SettingKind::Policy).any(|(key, _)| is_new(key)),
    }
}

fn changed_users<'s>(before: &'s Settings, now: &'s Settings) -> HashSet<&'s str> {
    let keys: Vec<&SettingKey> = now.changed_since(before).unwrap_or_else(|| {
        let all = KINDS.into_iter().flat_map(|kind| before.of_kind(kind).chain(now.of_kind(kind)));
        all.map(|(key, _)| key).filter(|key| before.get(key) != now.get(key)).collect()
    });
    // A new password ends logins, and a management tag locks anonymous clients out.
    let matters = |key: &&SettingKey| match key.kind {
        SettingKind::User => {
            let (before, now) = (before.get(key), now.get(key));
            before.zip(now).is_some_and(|(before, now)| before != now)
        }
        kind => KINDS.contains(&kind),
    };
    keys.into_iter().filter(matters).map(|key| &*key.name).collect()
}
