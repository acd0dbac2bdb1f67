//! Search for policies.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind};
use isthmus_model::SettingKind;

use crate::api::search::sources::Sources;

pub(crate) fn find(sources: &Sources) -> SearchGroup {
    let kinds = [SettingKind::Policy, SettingKind::OperatorPolicy];
    sources.wanted.group(
        SearchKind::Policy,
        kinds.into_iter().flat_map(|kind| sources.settings(kind)),
        |(key, _)| &key.name,
        |(key, _)| sources.wanted.rank(&key.name),
        |(key, table)| {
            let is_operator = key.kind == SettingKind::OperatorPolicy;
            let pattern = table.get("pattern").and_then(|v| v.as_str()).unwrap_or_default();
            let kind = if is_operator { "operator policy, " } else { "" };
            let detail = format!("{kind}pattern {pattern}");
            MatchContext {
                operator: Some(is_operator),
                ..MatchContext::in_vhost(&key.vhost, detail)
            }
        },
    )
}
