//! Answers whether a user may do something, and by which rule.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::users::{PermissionCheck, PermissionRule};
use isthmus_auth::{Question, Rule, Verdict};
use isthmus_broker::Settings;
use isthmus_model::block::{BlockExpiry, BlockKind, BlockTarget};
use isthmus_model::mqtt::Reserved;
use isthmus_model::{Action, Resource, now_ms, presence};
use serde::Deserialize;

use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};
use crate::resources::mqtt::MqttMapping;

#[derive(Debug, Deserialize)]
pub(super) struct CheckQuery {
    vhost: String,
    what: Operation,
    /// The queue, exchange, MQTT topic or MQTT filter; for `publish` the default exchange if it is
    /// missing.
    #[serde(default)]
    name: String,
    /// The routing key.
    key: Option<String>,
    /// The client's identifier, for blocks and for the permissions that contain it.
    client: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Publish,
    Consume,
    DeclareQueue,
    DeclareExchange,
    BindQueue,
    BindExchange,
    MqttPublish,
    MqttSubscribe,
}

impl CheckQuery {
    /// The permission that is needed, and for what.
    fn question<'q>(&'q self, topic: Option<&'q Topic>) -> Question<'q> {
        let queue = Resource::Queue(&self.name);
        let exchange = Resource::Exchange(topic.map_or(&self.name, |topic| &topic.exchange));
        let (action, resource) = match self.what {
            Operation::Publish | Operation::MqttPublish => (Action::Write, exchange),
            Operation::Consume => (Action::Read, queue),
            Operation::DeclareQueue => (Action::Configure, queue),
            Operation::DeclareExchange => (Action::Configure, exchange),
            Operation::BindQueue => (Action::Write, queue),
            Operation::BindExchange | Operation::MqttSubscribe => (Action::Read, exchange),
        };
        let key = topic.map(|topic| &topic.key).or(self.key.as_ref()).map(String::as_str);
        Question { action, resource, key, client: self.client.as_deref() }
    }

    /// The block that keeps the user from connecting at all.
    fn block(&self, settings: &Settings, user: &str) -> Option<BlockTarget> {
        let names = [(BlockKind::User, Some(user)), (BlockKind::ClientId, self.client.as_deref())];
        names.into_iter().find_map(|(kind, name)| {
            let target = BlockTarget { kind, name: name?.into() };
            BlockExpiry::of(settings.get(&target.key())?).is_active(now_ms()).then_some(target)
        })
    }
}

/// An MQTT topic or filter, and what it stands for in permissions.
struct Topic {
    name: String,
    exchange: String,
    key: String,
    is_reserved: bool,
    /// A subscription is accepted whatever the permissions are.
    is_checked_at_delivery: bool,
}

impl Topic {
    fn new(mqtt: &MqttMapping, query: &CheckQuery) -> Result<Topic, ApiError> {
        let (given, is_filter) = (&*query.name, query.what == Operation::MqttSubscribe);
        let invalid = |why: &str| Err(ApiError::Invalid(why.to_owned()));
        if given.is_empty() || query.key.is_some() {
            return invalid("give the MQTT topic in 'name', and no 'key'");
        }
        if !is_filter && given.contains(['+', '#']) {
            return invalid("a topic must not contain the wildcards + and #");
        }
        if is_filter && given.starts_with("$replay/") {
            return invalid("a replay needs read permission on its stream: test consuming from it");
        }
        mqtt.check_filter(is_filter.then_some(given))?;
        // A shared subscription, `$share/GROUP/FILTER`, needs the permission of its filter.
        let is_shared = is_filter && (mqtt.shared_queue)(given).is_some();
        let name = given.splitn(3, '/').nth(2).filter(|_| is_shared).unwrap_or(given);
        let reserved = Reserved::of_topic(name);
        let exchange = match reserved {
            Some(Reserved::Presence) => presence::EXCHANGE,
            _ => mqtt.exchange_of(name),
        };
        Ok(Topic {
            name: name.to_owned(),
            exchange: exchange.to_owned(),
            key: (mqtt.swap)(name),
            is_reserved: reserved.is_some(),
            is_checked_at_delivery: is_filter && mqtt.authorizes_deliveries,
        })
    }
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
    Query(query): Query<CheckQuery>,
) -> Result<Json<PermissionCheck>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let directory = api.directory.load_full();
    if directory.user(&user).is_none() {
        return Err(ApiError::NotFound);
    }
    let is_mqtt = matches!(query.what, Operation::MqttPublish | Operation::MqttSubscribe);
    let topic = if is_mqtt { Some(Topic::new(&api.mqtt()?, &query)?) } else { None };
    let block = query.block(&api.settings().await?, &user);
    let (topic, question) = (topic.as_ref(), query.question(topic.as_ref()));
    let denied = |rule, reason| {
        let permission = question.action.name();
        Ok(Json(PermissionCheck { allowed: false, reason, rule, permission, pattern: None }))
    };
    if let Some(target) = block {
        return denied(PermissionRule::Block, format!("the {target} is blocked"));
    }
    if let Some(topic) = topic.filter(|it| it.is_reserved && question.action == Action::Write) {
        let reason = format!("only the broker publishes to '{}'", topic.name);
        return denied(PermissionRule::ReservedTopic, reason);
    }
    let (user, vhost): (Arc<str>, Arc<str>) = (user.into(), (&*query.vhost).into());
    let verdict = directory.may(&user, &vhost, &question);
    let can_connect = verdict.rule != Rule::NoPermissions;
    let mut check = show(&question, topic, &user, &vhost, verdict);
    if !check.allowed && can_connect && topic.is_some_and(|it| it.is_checked_at_delivery) {
        check.reason += "; with mqtt.authorize_deliveries the subscription is accepted, but it \
                         receives only the topics that are allowed";
    }
    Ok(Json(check))
}

fn show(
    question: &Question<'_>,
    topic: Option<&Topic>,
    user: &str,
    vhost: &str,
    verdict: Verdict,
) -> PermissionCheck {
    let (action, resource) = (question.action.name(), question.resource);
    let (kind, name) = (resource.kind(), resource.name());
    let is_allowed = verdict.is_allowed;
    let matches = if is_allowed { "matches" } else { "does not match" };
    let (rule, pattern, reason) = match verdict.rule {
        Rule::NoPermissions => {
            let reason = format!("{user} has no permissions in the virtual host {vhost}");
            (PermissionRule::None, None, reason)
        }
        Rule::Permission(pattern) => {
            let reason =
                format!("the {action} permission '{pattern}' {matches} the {kind} '{name}'");
            (PermissionRule::Permission, Some(pattern), reason)
        }
        Rule::Topic(pattern) => {
            let key = question.key.unwrap_or_default();
            let reason = format!(
                "the topic permission '{pattern}' to {action} in the exchange '{name}' {matches} the \
                 routing key '{key}'"
            );
            (PermissionRule::TopicPermission, Some(pattern), reason)
        }
        Rule::Filters(filters) => {
            let subject = match topic {
                Some(topic) => Some(format!("'{}'", topic.name)),
                None => question.key.map(|key| format!("the routing key '{key}'{}", hint(key))),
            };
            let reason = match subject {
                Some(subject) if is_allowed => {
                    format!("the MQTT filter '{filters}' covers {subject}")
                }
                Some(subject) => format!("no MQTT filter ({filters}) covers {subject}"),
                None => format!("MQTT filters ({filters}) allow some routing keys of '{name}'"),
            };
            (PermissionRule::TopicPermission, Some(filters), reason)
        }
    };
    PermissionCheck { allowed: is_allowed, reason, rule, permission: action, pattern }
}

/// For a routing key that looks like an MQTT topic.
fn hint(key: &str) -> &'static str {
    if key.contains('/') { " (a routing key has dots where an MQTT topic has slashes)" } else { "" }
}
