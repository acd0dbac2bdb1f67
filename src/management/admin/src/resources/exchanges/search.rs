//! Search for exchanges.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};
use isthmus_model::federation;

use crate::api::search::sources::Sources;

pub(crate) fn find(sources: &Sources) -> SearchGroup {
    sources.wanted.group(
        SearchKind::Exchange,
        sources.all_exchanges().filter(|(_, def)| federation::purpose(&def.arguments).is_none()),
        |(_, exchange)| &exchange.name,
        |(_, exchange)| sources.wanted.rank(&exchange.name),
        |(vhost, exchange)| MatchContext::in_vhost(vhost, exchange.kind.name()),
    )
}
