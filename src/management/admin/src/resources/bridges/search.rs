//! Search for bridges.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};

use crate::api::search::sources::Sources;

pub(crate) fn find(sources: &Sources) -> SearchGroup {
    sources.wanted.group(
        SearchKind::Bridge,
        sources.bridges.iter().filter(|bridge| sources.sees(&bridge.vhost)),
        |bridge| &bridge.name,
        |bridge| sources.wanted.rank(&bridge.name),
        |bridge| MatchContext::in_vhost(&bridge.vhost, bridge.state.name()),
    )
}
