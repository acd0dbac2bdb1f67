//! What pruning, and the import of a team, need to know and do about the objects of SNS.

use std::sync::Arc;

use isthmus_broker::{Author, Settings, User, secrets};
use isthmus_model::{CommandError, Creator, SettingKey, SettingKind, Table};
use serde_json::Value;

use super::actor::{Actor, Need};
use super::changes::{Change, delete_in_slices};
use super::management::command_error;
use super::subscription::{Protocol, State, Subscription};
use super::topic::Topic;
use crate::common::access::Subscriber;
use crate::common::creator;
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;

/// The subscriptions of a topic, or the endpoints of a platform application.
fn parts<'s>(settings: &'s Settings, of: &SettingKey) -> impl Iterator<Item = &'s Table> + use<'s> {
    let (kind, separator) = match of.kind {
        SettingKind::Topic => (SettingKind::Subscription, ':'),
        _ => (SettingKind::PlatformEndpoint, '/'),
    };
    let prefix = format!("{}{separator}", of.name);
    let all = settings.starting_at(SettingKey::of_vhost(kind, &of.vhost, &prefix));
    let own = all.take_while(move |(key, _)| key.name.starts_with(&prefix));
    let state = |table: &Table| table.get("state")?.as_str().and_then(State::from_name);
    own.map(|(_, table)| &**table).filter(move |table| state(table) != Some(State::Unsubscribed))
}

/// Who has created the topic, subscription, platform application or platform endpoint at `key`.
pub(crate) fn creator_of(shared: &Shared, key: &SettingKey) -> Creator {
    let settings = shared.broker.settings().borrow().clone();
    settings
        .get(key)
        .map_or(Creator::Unknown, |own| creator::with_parts(own, parts(&settings, key)))
}

/// Deletes it, unless subscriptions or endpoints still belong to it.
pub(crate) async fn delete(
    shared: &Arc<Shared>,
    author: Option<Author>,
    key: SettingKey,
) -> Result<(), CommandError> {
    let topic = key.name.split(':').next().unwrap_or_default();
    let topic = shared.sns().catalog().topic(&key.vhost, topic).ok();
    if let Some(topic) = &topic {
        topic.intake.flush().await;
    }
    let change = Change::begin(shared, author.clone()).await;
    let settings = shared.broker.settings().borrow().clone();
    if parts(&settings, &key).next().is_some() {
        let what = if key.kind == SettingKind::Topic { "subscriptions" } else { "endpoints" };
        return Err(CommandError::Precondition(format!("it still has {what}; delete them first")));
    }
    let subscription = shared.sns().catalog().subscriptions.get(&key).cloned();
    let deleted = match (key.kind, topic, subscription) {
        _ if settings.get(&key).is_none() => Ok(()),
        (SettingKind::Topic, Some(topic), _) => {
            drop(change);
            delete_in_slices(Arc::clone(shared), author, topic).await
        }
        (_, Some(topic), Some(subscription)) => change.unsubscribe(&topic, subscription).await,
        _ => change.write(vec![(key, None)]).await,
    };
    deleted.map_err(command_error)
}

fn text<'e>(entry: &'e Value, field: &str) -> &'e str {
    entry[field].as_str().unwrap_or_default()
}

/// Checks that `user` may configure the topic of an entry.
pub(crate) async fn check_topic(
    shared: &Arc<Shared>,
    user: &Arc<dyn User>,
    entry: &Value,
) -> Result<(), CommandError> {
    let actor = Actor::of_user(shared, user, text(entry, "vhost"), None);
    actor.may(Need::Configure, text(entry, "name")).await.map_err(command_error)
}

/// Checks that the subscription of an entry is one that `user` could make. Each delivery checks the
/// permissions for its endpoint.
pub(crate) async fn check_subscription(
    shared: &Arc<Shared>,
    user: &Arc<dyn User>,
    entry: &Value,
) -> Result<(), CommandError> {
    let (vhost, name) = (text(entry, "vhost"), text(entry, "topic"));
    let refuse = |why: &'static str| Err(Error::new(Code::AccessDenied, why));
    let checked = async {
        let subscriber = &entry["subscriber"];
        if !user.is_internal()
            || subscriber["user"] != **user.name()
            || !subscriber["role"].is_null()
        {
            return refuse("only an administrator can name another subscriber than itself");
        }
        let actor = Actor::of_user(shared, user, vhost, None);
        actor.may(Need::Read, name).await?;
        // An import takes over the subscription that the endpoint already has.
        actor.may(Need::Configure, name).await?;
        let protocol = Protocol::parse(text(entry, "protocol"))?;
        let endpoint = text(entry, "endpoint");
        let is_masked = protocol.is_web_hook() && endpoint.contains(secrets::MASK);
        let old = {
            let catalog = shared.sns().catalog();
            let is_own = |one: &Arc<Subscription>| {
                one.topic() == name
                    && secrets::is_masked_form(endpoint, &one.endpoint)
                    && Subscriber::read(&one.subscriber)
                        .is_some_and(|it| *it.user() == **user.name())
            };
            let by_endpoint = |topic: Arc<Topic>| catalog.of_endpoint(&topic, protocol, endpoint);
            match is_masked {
                true => catalog.of_id(vhost, text(entry, "id")).filter(is_own),
                false => catalog.topic(vhost, name).ok().and_then(by_endpoint),
            }
        };
        // A subscriber can read the password of its webhook.
        if is_masked && old.is_none() {
            return refuse("a masked endpoint needs the id of the user's own subscription");
        }
        let is_active = |state: Option<State>| state.is_some_and(State::is_active);
        if protocol.needs_confirmation()
            && is_active(State::from_name(text(entry, "state")))
            && !is_active(old.map(|old| old.state))
        {
            return refuse("only an administrator can skip the confirmation; remove the state");
        }
        Ok(())
    };
    checked.await.map_err(command_error)
}
