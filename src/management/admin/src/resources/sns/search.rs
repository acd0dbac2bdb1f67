//! SNS topics and subscriptions, as the settings store them.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind, SearchRank};
use isthmus_broker::{Access, Denied, decide};
use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_model::{Action, Resource, SettingKey, SettingKind, Table};

use crate::api::ApiError;
use crate::api::caller::Caller;
use crate::api::search::sources::Sources;
use crate::api::view::spawn_blocking;
use crate::pace;

/// Topics whose permissions one search checks: each check may be a request to a backend.
const CHECKED_MAX: usize = 100;

/// Shorter texts would match many random IDs by chance.
const ID_PREFIX_BYTES_MIN: usize = 4;

/// Topics, each with its virtual host.
pub(crate) type TopicSet = BTreeSet<(Arc<str>, String)>;

fn text<'t>(table: &'t Table, name: &str) -> &'t str {
    table.get(name).and_then(|value| value.as_str()).unwrap_or_default()
}

/// By name or ARN.
pub(crate) fn topics(sources: &Sources) -> SearchGroup {
    let wanted = &sources.wanted;
    wanted.group(
        SearchKind::Topic,
        sources.settings(SettingKind::Topic),
        |(key, _)| &key.name,
        |(key, table)| wanted.rank(&key.name).or_else(|| wanted.rank_arn(text(table, "arn"))),
        |(key, table)| MatchContext::in_vhost(&key.vhost, text(table, "arn")),
    )
}

struct Subscription<'a> {
    vhost: &'a Arc<str>,
    topic: &'a str,
    id: &'a str,
    endpoint: Cow<'a, str>,
    table: &'a Table,
}

impl<'a> Subscription<'a> {
    fn read(sources: &Sources, key: &'a SettingKey, table: &'a Table) -> Option<Subscription<'a>> {
        let (topic, id) = key.name.split_once(':')?;
        // Phone numbers are personal data, which most users see masked.
        let is_hidden = text(table, "protocol") == "sms" && !sources.is_administrator;
        let endpoint = if is_hidden { id.into() } else { without_login(text(table, "endpoint")) };
        Some(Subscription { vhost: &key.vhost, topic, id, endpoint, table })
    }

    /// By endpoint, ID or ARN.
    fn rank(&self, sources: &Sources) -> Option<SearchRank> {
        let wanted = &sources.wanted;
        let by_endpoint = match self.endpoint.strip_prefix("arn:") {
            Some(rest) => {
                wanted.rank_arn(&self.endpoint).or_else(|| wanted.related(rest.rsplit(':').next()?))
            }
            None => wanted.rank(&self.endpoint),
        };
        let by_id = || wanted.rank(self.id).filter(|rank| *rank <= SearchRank::Prefix);
        by_endpoint
            .or_else(|| by_id().filter(|_| wanted.text.len() >= ID_PREFIX_BYTES_MIN))
            .or_else(|| wanted.rank_arn(text(self.table, "arn")))
    }
}

/// A URL without its user and password, which a search must neither show nor confirm.
fn without_login(endpoint: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = endpoint.split_once("://") else { return endpoint.into() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority
        .rfind('@')
        .map_or(endpoint.into(), |at| format!("{scheme}://{}", &rest[at + 1..]).into())
}

fn all(sources: &Sources) -> impl Iterator<Item = Subscription<'_>> {
    let stored = sources.settings(SettingKind::Subscription);
    stored.filter_map(move |(key, table)| Subscription::read(sources, key, table))
}

/// Only those of the `readable` topics, if that is given.
pub(crate) fn subscriptions(sources: &Sources, readable: Option<&TopicSet>) -> SearchGroup {
    let is_readable = |one: &Subscription<'_>| {
        readable.is_none_or(|set| set.contains(&(Arc::clone(one.vhost), one.topic.to_owned())))
    };
    sources.wanted.group(
        SearchKind::Subscription,
        all(sources),
        |one| &one.endpoint,
        |one| one.rank(sources).filter(|_| is_readable(one)),
        |one| {
            let detail = format!("{}, topic {}", text(one.table, "protocol"), one.topic);
            MatchContext {
                topic: Some(one.topic.to_owned()),
                id: Some(one.id.to_owned()),
                ..MatchContext::in_vhost(one.vhost, detail)
            }
        },
    )
}

/// Endpoints often hold secrets, so a topic's subscriptions are listed only to administrators and to
/// users with any permission on it.
fn check_any(access: &mut dyn Access, topic: &str) -> Result<(), Denied> {
    let mut answer = access.check(Action::Configure, Resource::Exchange(topic));
    for action in [Action::Write, Action::Read] {
        if matches!(answer, Err(Denied::Refused(_))) {
            answer = access
                .check(action, Resource::Exchange(TOPIC_EXCHANGE))
                .and_then(|()| access.check_topic(action, TOPIC_EXCHANGE, topic));
        }
    }
    answer
}

/// The topics with matching subscriptions that `caller` may list; `None` for all topics.
pub(crate) async fn readable_topics(
    caller: &Caller,
    sources: &Arc<Sources>,
) -> Result<Option<TopicSet>, ApiError> {
    if sources.is_administrator {
        return Ok(None);
    }
    let sources = Arc::clone(sources);
    let matching = spawn_blocking(move || {
        let mut topics = TopicSet::new();
        for one in pace::each(all(&sources)).filter(|one| one.rank(&sources).is_some()) {
            if topics.insert((Arc::clone(one.vhost), one.topic.to_owned()))
                && topics.len() == CHECKED_MAX
            {
                break;
            }
        }
        topics
    });
    let mut readable = TopicSet::new();
    for (vhost, topic) in matching.await? {
        let Ok(mut access) = caller.user.enter(&vhost).await else { continue };
        if decide(&mut *access, |access| check_any(access, &topic)).await.is_ok() {
            readable.insert((vhost, topic));
        }
    }
    Ok(Some(readable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_removed_from_urls() {
        for (endpoint, shown) in [
            ("https://user:p@ss@example.com/hook", "https://example.com/hook"),
            ("https://example.com/a@b", "https://example.com/a@b"),
            ("ops@example.com", "ops@example.com"),
        ] {
            assert_eq!(without_login(endpoint), shown);
        }
    }
}
