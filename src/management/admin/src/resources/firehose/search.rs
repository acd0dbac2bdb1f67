//! Search for delivery streams.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};
use isthmus_model::SettingKind;

use crate::api::search::sources::Sources;

pub(crate) fn find(sources: &Sources) -> SearchGroup {
    sources.wanted.group(
        SearchKind::DeliveryStream,
        sources.settings(SettingKind::DeliveryStream),
        |(key, _)| &key.name,
        |(key, _)| sources.rank_stream("firehose:", &key.name),
        |(key, _)| MatchContext::in_vhost(&key.vhost, ""),
    )
}
