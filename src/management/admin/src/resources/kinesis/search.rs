//! Search for data streams.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};

use crate::api::search::sources::Sources;

pub(crate) fn find(sources: &Sources) -> SearchGroup {
    sources.wanted.group(
        SearchKind::DataStream,
        sources.all_exchanges().filter(|(_, exchange)| exchange.is_super_stream()),
        |(_, exchange)| &exchange.name,
        |(_, exchange)| sources.rank_stream("kinesis:", &exchange.name),
        |(vhost, _)| MatchContext::in_vhost(vhost, ""),
    )
}
