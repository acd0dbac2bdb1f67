//! Search for MQTT clients and retained messages.

use std::sync::Arc;

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};

use super::clients::devices;
use crate::api::search::sources::Sources;
use crate::mirror::Member;

/// By client ID, whether they are connected or not.
pub(crate) fn clients(
    sources: &Sources,
    members: &[&Member],
    sees: impl Fn(&Arc<str>) -> bool,
) -> SearchGroup {
    sources.wanted.group(
        SearchKind::MqttClient,
        devices(&sources.sessions, members, sees),
        |device| device.id,
        |device| sources.wanted.rank(device.id),
        |device| {
            let state = if device.connection.is_some() { "connected" } else { "offline" };
            MatchContext::in_vhost(device.vhost, format!("{state}, {}", device.user))
        },
    )
}

/// The broker's own `$SYS` topics only if the text starts with `$`.
pub(crate) fn retained_topics(sources: &Sources) -> SearchGroup {
    let with_system = sources.wanted.text.starts_with('$');
    let all =
        sources.mqtt.iter().flat_map(|m| m.topics(&sources.retained, &sources.vhosts, with_system));
    sources.wanted.group(
        SearchKind::RetainedTopic,
        all,
        |topic| &topic.name,
        |topic| sources.wanted.rank(&topic.name),
        |topic| MatchContext::in_vhost(topic.vhost, format!("{} B", topic.payload_bytes())),
    )
}
