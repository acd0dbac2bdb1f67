//! Search for what is in the trash.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};
use isthmus_api::trash::{TrashItem, TrashOperation};

use super::teams;
use crate::api::caller::{Caller, Tag};
use crate::api::findings::words::counted;
use crate::api::search::sources::Sources;
use crate::api::{Api, ApiError};

/// The items that the caller may list.
pub(crate) async fn items(api: &Api, caller: &Caller) -> Result<Vec<TrashItem>, ApiError> {
    if !caller.is(Tag::Policymaker) {
        return Ok(Vec::new());
    }
    let items = teams::seen_by(api, caller, api.trash_items().await?.0).await;
    Ok(items.iter().map(|it| it.show(api.trash.limits())).collect())
}

pub(crate) fn find(sources: &Sources, items: &[TrashItem]) -> SearchGroup {
    let show = |item: &&TrashItem| {
        let what = match item.operation {
            TrashOperation::Purge => "purged",
            TrashOperation::Delete => "deleted",
            TrashOperation::Limit => "cut off by a limit",
        };
        MatchContext::in_vhost(
            &item.vhost,
            format!("{what}, {}", counted(item.messages, "message")),
        )
    };
    let wanted = &sources.wanted;
    wanted.group(SearchKind::Trash, items, |it| &it.queue, |it| wanted.rank(&it.queue), show)
}
