//! Search for users and access keys.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};
use isthmus_model::SettingKind;

use super::sees;
use crate::api::search::sources::Sources;

pub(crate) fn users(sources: &Sources) -> SearchGroup {
    let team = sources.team.as_ref();
    let all = sources.view.settings.of_kind(SettingKind::User).filter(|(key, _)| sees(team, key));
    let all = (sources.is_administrator || team.is_some()).then_some(all);
    sources.wanted.group(
        SearchKind::User,
        all.into_iter().flatten(),
        |(key, _)| &key.name,
        |(key, _)| sources.wanted.rank(&key.name),
        |_| MatchContext::default(),
    )
}

/// By their IDs.
pub(crate) fn access_keys(sources: &Sources) -> SearchGroup {
    let seen = sources.directory.access_keys().filter(|(_, key)| {
        let is_own = sources.internal_user.as_ref() == Some(key.user());
        !key.is_revoked() && (sources.is_administrator || is_own)
    });
    sources.wanted.group(
        SearchKind::AccessKey,
        seen,
        |(id, _)| id,
        |(id, _)| sources.wanted.rank(id),
        |(_, key)| MatchContext {
            user: Some(key.user().to_string()),
            detail: format!("user {}", key.user()),
            ..MatchContext::default()
        },
    )
}
