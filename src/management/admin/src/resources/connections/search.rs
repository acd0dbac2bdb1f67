//! Search for connections.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};

use crate::api::search::sources::Sources;
use crate::mirror::Member;

/// By client ID or connection name, address or user.
pub(crate) fn find(sources: &Sources, members: &[&Member]) -> SearchGroup {
    let wanted = &sources.wanted;
    sources.wanted.group(
        SearchKind::Connection,
        members,
        |member| member.client(),
        |member| {
            let by_name = wanted.rank(member.client()).or_else(|| wanted.related(&member.name));
            by_name.or_else(|| wanted.related(member.user.as_deref()?))
        },
        |member| {
            let user = member.user.as_deref().unwrap_or("not logged in");
            MatchContext {
                vhost: Some(member.vhost.as_deref().map(str::to_owned)),
                connection: Some(member.name.to_string()),
                detail: format!("{}, {user}, {}", member.protocol, member.host),
                ..MatchContext::default()
            }
        },
    )
}
