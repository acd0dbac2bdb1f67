//! Search for virtual hosts.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};

use crate::api::search::sources::Sources;

pub(crate) fn find(sources: &Sources) -> SearchGroup {
    sources.wanted.group(
        SearchKind::Vhost,
        &sources.vhosts,
        |name| name,
        |name| sources.wanted.rank(name),
        |_| MatchContext::default(),
    )
}
