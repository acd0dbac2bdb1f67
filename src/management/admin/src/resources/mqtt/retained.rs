//! Retained messages under their MQTT topics.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::messages::{RetainedRemoval, RetainedTopic, RetainedTopicDetails};
use isthmus_broker::retained::{Retained, RetainedMessage};
use isthmus_broker::{Access, decide};
use isthmus_model::{Action, Calendar, CommandError, Resource, Time};
use serde::Deserialize;

use super::MqttMapping;
use crate::api::caller::Caller;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState, request};
use crate::pace;
use crate::resources::exchanges::retained;
use crate::resources::messages;

/// Messages that one publish deletes.
const DELETED_AT_ONCE: usize = 500;

/// Bytes of each payload that a list shows.
const PREVIEW_BYTES: usize = 200;

impl MqttMapping {
    pub(crate) fn exchange_of(&self, topic: &str) -> &str {
        if isthmus_model::mqtt::Reserved::of_topic(topic).is_some() {
            &self.system_exchange
        } else {
            &self.exchange
        }
    }

    pub(crate) fn check_filter(&self, filter: Option<&str>) -> Result<(), ApiError> {
        let Some(filter) = filter.filter(|filter| !(self.is_filter)(filter)) else { return Ok(()) };
        Err(ApiError::Invalid(format!(
            "'{}' is not a topic filter: + and # must be whole levels, and # the last",
            filter.escape_debug()
        )))
    }

    /// The retained messages of `vhosts`, ordered by the levels of their topics.
    pub(crate) fn topics<'a>(
        &'a self,
        retained: &'a Retained,
        vhosts: &'a [Arc<str>],
        with_system: bool,
    ) -> impl Iterator<Item = Topic<'a>> {
        let exchanges = [Some(&self.exchange), with_system.then_some(&self.system_exchange)];
        let places = vhosts.iter().flat_map(move |vhost| {
            exchanges.into_iter().flatten().map(move |exchange| (vhost, exchange))
        });
        pace::each(places.flat_map(move |(vhost, exchange)| {
            let messages = retained.iter_from(vhost, exchange, None);
            messages.map(move |(key, message)| Topic { vhost, name: (self.swap)(&key), message })
        }))
    }
}

/// A topic with its retained message.
pub(crate) struct Topic<'a> {
    pub(crate) vhost: &'a Arc<str>,
    pub(crate) name: String,
    message: &'a RetainedMessage,
}

impl Topic<'_> {
    pub(crate) fn payload_bytes(&self) -> u32 {
        self.message.batch.records[0].body.len
    }

    fn is_from(&self, user: Option<&str>, client_id: Option<&str>) -> bool {
        let by = self.message.published_by();
        (user.is_none() || user == by.map(|by| by.user))
            && (client_id.is_none() || client_id == by.map(|by| by.client_id))
    }

    /// Without its payload, which needs a permission.
    fn show(&self, mqtt: &MqttMapping, calendar: &Calendar) -> RetainedTopic {
        let expires_at = calendar.to_unix(self.message.expires_at());
        let by = self.message.published_by();
        RetainedTopic {
            user: by.map(|by| by.user.to_owned()),
            client_id: by.map(|by| by.client_id.to_owned()).filter(|id| !id.is_empty()),
            topic: self.name.clone(),
            vhost: Arc::clone(self.vhost),
            qos: (mqtt.qos)(&self.message.batch),
            payload_bytes: self.payload_bytes(),
            since: calendar.to_unix(self.message.since).as_millis(),
            expires_at: (expires_at != Time::NEVER).then(|| expires_at.as_millis()),
            payload: None,
            payload_encoding: None,
        }
    }
}

fn add_payload(row: &mut RetainedTopic, message: &RetainedMessage, truncate: usize) {
    let body = message.batch.body(&message.batch.records[0]);
    let (payload, encoding) = messages::browse::payload(body, truncate, false);
    row.payload = Some(payload);
    row.payload_encoding = Some(encoding);
}

/// Reading a payload needs the permissions of a subscriber to its topic.
async fn check_read(
    access: &mut dyn Access,
    mqtt: &MqttMapping,
    topic: &str,
) -> Result<(), CommandError> {
    let (exchange, key) = (mqtt.exchange_of(topic), (mqtt.swap)(topic));
    decide(access, |access| {
        access.check(Action::Read, Resource::Exchange(exchange))?;
        access.check_topic(Action::Read, exchange, &key)
    })
    .await
}

/// A topic in a list.
struct Listed<'a> {
    topic: Topic<'a>,
    mqtt: &'a MqttMapping,
    calendar: &'a Calendar,
    /// The filter by name, if it has wildcards.
    pattern: Option<&'a str>,
}

impl Row for Listed<'_> {
    type Shown = RetainedTopic;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.topic.name)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        match self.pattern {
            Some(pattern) => (self.mqtt.matches)(pattern, &self.topic.name),
            None => filter(&self.topic.name),
        }
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const TOPIC: &str = field!(RetainedTopic, topic);
        const VHOST: &str = field!(RetainedTopic, vhost);
        const QOS: &str = field!(RetainedTopic, qos);
        const PAYLOAD_BYTES: &str = field!(RetainedTopic, payload_bytes);
        const SINCE: &str = field!(RetainedTopic, since);
        let Topic { vhost, message, .. } = self.topic;
        Some(match field {
            TOPIC => Key::Text(self.name()),
            VHOST => Key::Text(Cow::Borrowed(vhost)),
            QOS => Key::Number((self.mqtt.qos)(&message.batch).into()),
            PAYLOAD_BYTES => Key::Number(self.topic.payload_bytes().into()),
            SINCE => Key::Number(message.since.as_millis() as f64),
            _ => return None,
        })
    }

    fn show(&self) -> RetainedTopic {
        self.topic.show(self.mqtt, self.calendar)
    }
}

#[derive(Deserialize)]
pub(crate) struct Filters {
    /// With `+` or `#` it is a topic filter; otherwise [`Part`] applies it.
    #[serde(default)]
    name: String,
    use_regex: Option<String>,
    /// `false` leaves out topics that start with `$`.
    system: Option<bool>,
    /// Only the messages that match this topic filter.
    topic: Option<String>,
    /// Only the messages that this user has published.
    user: Option<String>,
    /// Only those of this client.
    client_id: Option<String>,
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<RetainedTopic>, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    let retained = api.inspect(|leader| leader.dispatcher().retained().clone()).await?;
    let calendar = api.calendar().await?;
    let mqtt = api.mqtt()?;
    mqtt.check_filter(filters.topic.as_deref())?;
    let chosen = spawn_blocking(move || {
        let is_regex = filters.use_regex.as_deref() == Some("true");
        let pattern = Some(&*filters.name).filter(|name| !is_regex && name.contains(['+', '#']));
        let topics = mqtt.topics(&retained, &vhosts, filters.system != Some(false));
        let rows: Vec<_> = topics
            .filter(|topic| topic.is_from(filters.user.as_deref(), filters.client_id.as_deref()))
            .filter(|topic| filters.topic.as_ref().is_none_or(|it| (mqtt.matches)(it, &topic.name)))
            .map(|topic| Listed { topic, mqtt: &mqtt, calendar: &calendar, pattern })
            .collect();
        let chosen = part.choose(&rows)?;
        let shown = pace::each(&chosen.places)
            .map(|at| (rows[*at].show(), rows[*at].topic.message.clone()));
        let shown: Vec<_> = shown.collect();
        Ok::<_, ApiError>((part, chosen, shown))
    });
    let (part, chosen, mut shown) = chosen.await??;
    let (mqtt, mut accesses) = (api.mqtt()?, HashMap::new());
    for (row, message) in &mut shown {
        let vhost = &row.vhost;
        if !accesses.contains_key(vhost) {
            let access = caller.browsing_access(vhost).await.ok();
            accesses.insert(Arc::clone(vhost), access);
        }
        if let Some(Some(access)) = accesses.get_mut(vhost)
            && check_read(&mut **access, &mqtt, &row.topic).await.is_ok()
        {
            add_payload(row, message, PREVIEW_BYTES);
        }
        tokio::task::consume_budget().await;
    }
    spawn_blocking(move || part.answer_shown(&chosen, shown.into_iter().map(|(row, _)| row))).await
}

#[derive(Deserialize)]
pub(crate) struct Reading {
    /// Bytes of the payload to return; all if not given.
    truncate: Option<usize>,
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(Reading { truncate }): Query<Reading>,
) -> Result<Json<RetainedTopicDetails>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let (mqtt, vhost): (_, Arc<str>) = (api.mqtt()?, vhost.into());
    let mut access = caller.browsing_access(&vhost).await?;
    check_read(&mut *access, &mqtt, &name).await?;
    let retained = api.inspect(|leader| leader.dispatcher().retained().clone()).await?;
    let calendar = api.calendar().await?;
    let encodings = api.broker()?.encodings();
    spawn_blocking(move || {
        let found = retained.get(&vhost, mqtt.exchange_of(&name), &(mqtt.swap)(&name));
        let message = found.ok_or(ApiError::NotFound)?;
        let mut shown = Topic { vhost: &vhost, name, message }.show(&mqtt, &calendar);
        add_payload(&mut shown, message, truncate.unwrap_or(usize::MAX));
        let head = message.batch.head(&message.batch.records[0]);
        let properties = encodings.get(message.batch.encoding).map(|its| its.properties(head));
        let content_type = properties.and_then(|all| all.content_type);
        Ok(Json(RetainedTopicDetails { topic: shown, content_type }))
    })
    .await?
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, topic)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    let mqtt = api.mqtt()?;
    let names = (vhost, mqtt.exchange_of(&topic).to_owned(), (mqtt.swap)(&topic));
    retained::delete(State(api), caller, Path(names)).await
}

/// A message must match all that is given. A misspelt parameter must not widen a deletion.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Selection {
    /// A topic filter.
    topic: Option<String>,
    user: Option<String>,
    client_id: Option<String>,
}

pub(super) async fn delete_all(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(Selection { topic: filter, user, client_id }): Query<Selection>,
) -> Result<Json<RetainedRemoval>, ApiError> {
    if filter.is_none() && user.is_none() && client_id.is_none() {
        let text =
            "select messages by 'topic', 'user' or 'client_id'; the topic filter # selects all";
        return Err(ApiError::Invalid(text.to_owned()));
    }
    let client = caller.client(&api, &vhost).await?;
    let (mqtt, encodings) = (api.mqtt()?, api.broker()?.encodings());
    mqtt.check_filter(filter.as_deref())?;
    let all = api.inspect(|leader| leader.dispatcher().retained().clone()).await?;
    let (exchange, vhosts) = (Arc::clone(&mqtt.exchange), [Arc::from(&*vhost)]);
    let (topic, publisher, publisher_client_id) = (filter.clone(), user.clone(), client_id.clone());
    let keys = spawn_blocking(move || {
        let selected = mqtt.topics(&all, &vhosts, false).filter(|topic| {
            topic.is_from(user.as_deref(), client_id.as_deref())
                && filter.as_ref().is_none_or(|filter| (mqtt.matches)(filter, &topic.name))
        });
        selected.map(|topic| (mqtt.swap)(&topic.name)).collect::<Vec<_>>()
    });
    let keys = keys.await?;
    // It finishes, and is logged, even if the client disconnects.
    let deleting = request::spawn(async move {
        let (mut deleted, mut result) = (0, Ok(()));
        for some in keys.chunks(DELETED_AT_ONCE) {
            result = retained::clear(&client, encodings, (&vhost, &exchange), some).await;
            if result.is_err() {
                break;
            }
            deleted += some.len() as u64;
        }
        if let Some(author) = request::author() {
            let (user, address, is_complete) = (author.user, author.address, result.is_ok());
            tracing::info!(
                %user,
                %address,
                vhost,
                topic,
                publisher,
                publisher_client_id,
                deleted,
                is_complete,
                "retained messages deleted"
            );
        }
        result.map(|()| Json(RetainedRemoval { deleted }))
    });
    deleting.await.map_err(|_| ApiError::Unavailable)?
}
