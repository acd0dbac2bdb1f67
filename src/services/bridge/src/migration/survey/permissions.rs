//! Who at RabbitMQ may use the exchanges through which messages are forwarded to it.

use std::collections::BTreeSet;

use isthmus_pattern::Pattern;
use serde_json::Value as Json;

use crate::migration::address::ROLLBACK_PREFIX;

/// What happens to the users of [`unable_to_retry`].
pub(in crate::migration) const RETRY_WARNING: &str = "these RabbitMQ users have no write \
    permission on the exchanges isthmus.rollback.*, through which forwarded messages arrive. A \
    consumer that retries through a delivery's exchange, as Celery does, loses the message. Add \
    |^isthmus\\.rollback\\. to their write permission";

/// Whether the pattern for `access` in a listed permission matches the exchanges of all rollbacks.
pub(in crate::migration) fn allows_rollbacks(permission: &Json, access: &str) -> bool {
    let name = format!("{ROLLBACK_PREFIX}0123456789ab.01234567.x");
    let pattern = permission[access].as_str().filter(|it| !it.is_empty());
    pattern.and_then(|it| Pattern::new(it).ok()).is_some_and(|it| it.matches(&name))
}

/// The users that can consume and publish, but cannot republish a forwarded message to its exchange.
pub(in crate::migration) fn unable_to_retry(permissions: &[Json]) -> BTreeSet<String> {
    let has = |it: &Json, access: &str| !matches!(it[access].as_str(), None | Some("" | "^$"));
    permissions
        .iter()
        .filter(|it| has(it, "read") && has(it, "write") && !allows_rollbacks(it, "write"))
        .filter_map(|it| super::text(&it["user"]))
        .collect()
}
