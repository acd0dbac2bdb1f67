//! Search for JMS subscriptions.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};

use super::jms;
use crate::api::search::sources::Sources;

/// By name or client ID.
pub(crate) fn jms_subscriptions(sources: &Sources) -> SearchGroup {
    sources.wanted.group(
        SearchKind::JmsSubscription,
        jms::subscriptions(&sources.view.topology, &sources.vhosts),
        |one| &one.name,
        |one| sources.wanted.rank(&one.name).or_else(|| sources.wanted.related(&one.client_id)),
        |one| {
            let client = Some(&one.client_id).filter(|id| !id.is_empty());
            let client = client.map(|id| format!(", client {id}")).unwrap_or_default();
            let detail = format!("topic {}{client}", one.topics().join(", "));
            MatchContext {
                queue: Some(one.queue.def.name.to_string()),
                ..MatchContext::in_vhost(one.vhost, detail)
            }
        },
    )
}
