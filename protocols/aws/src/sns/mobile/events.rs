//! The events that a platform application publishes to topics.

use std::sync::Arc;

use isthmus_model::CommandError;
use serde_json::json;

use super::application::{Application, date, invalid_attribute};
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::message::{Draft, Message, message_id};
use crate::common::shared::Shared;
use crate::common::stats::Discard;
use crate::common::throttle::retry_while_throttled;
use crate::sns::actor::{Actor, Need, stored_subscriber};
use crate::sns::topic::Arn;
use crate::sns::{EXCHANGE, service_client};

#[derive(Clone, Copy)]
pub(super) enum Event {
    Created,
    Updated,
    Deleted,
    DeliveryFailure,
}

impl Event {
    pub(super) const ALL: [Event; 4] =
        [Event::Created, Event::Updated, Event::Deleted, Event::DeliveryFailure];

    /// The application's attribute with the topic.
    pub(super) fn attribute(self) -> &'static str {
        match self {
            Event::Created => "EventEndpointCreated",
            Event::Updated => "EventEndpointUpdated",
            Event::Deleted => "EventEndpointDeleted",
            Event::DeliveryFailure => "EventDeliveryFailure",
        }
    }

    fn topic(self, application: &Application) -> Option<&str> {
        let arn = application.attributes.get(self.attribute())?;
        Arn::parse(arn, self.attribute()).ok().map(|arn| arn.topic)
    }
}

/// What [`Event::DeliveryFailure`] says about a direct publish.
pub(super) struct FailureReport {
    pub(super) message_id: String,
    pub(super) attempts: u32,
    /// AWS's `FailureType`.
    pub(super) kind: &'static str,
    pub(super) reason: String,
}

/// Whether the actor may publish to the application's event topics.
pub(super) async fn check_topics(
    actor: &Actor<'_>,
    application: &Application,
) -> Result<(), Error> {
    let publish = actor.call.map(|call| Call { operation: "Publish", ..*call });
    let (vhost, account) = (Arc::clone(&actor.vhost), actor.account.clone());
    let publisher = Actor { vhost, account, call: publish.as_ref(), author: None, ..*actor };
    for event in Event::ALL {
        let Some(name) = event.topic(application) else { continue };
        if publisher.look_up(Need::Write, name, &[]).await?.is_none_or(|topic| topic.is_fifo()) {
            let reason = format!("{} must be an existing standard topic", event.attribute());
            return Err(invalid_attribute(reason));
        }
    }
    Ok(())
}

/// Publishes an event about the endpoint `id`, if the application has a topic for it. The change is
/// committed already, so a failure is only counted and logged.
pub(super) async fn report(
    shared: &Shared,
    application: &Application,
    id: &str,
    event: Event,
    failure: Option<FailureReport>,
) {
    let Some(topic) = event.topic(application) else { return };
    let kind = event.attribute().trim_start_matches("Event");
    let mut body = json!({
        "EndpointArn": application.endpoint_arn(id),
        "EventType": kind,
        "Resource": application.arn,
        "Service": "SNS",
        "Time": date(shared.env.now_s()),
        "Type": kind,
    });
    if let Some(FailureReport { message_id, attempts, kind, reason }) = failure {
        body["DeliveryAttempts"] = attempts.into();
        body["FailureMessage"] = reason.into();
        body["FailureType"] = kind.into();
        body["MessageId"] = message_id.into();
    }
    if let Err(error) = publish(shared, application, topic, body.to_string()).await {
        shared.counts.discard(Discard::EventRefused, 1);
        let (application, reason) = (&application.arn, &*error.message);
        tracing::warn!(
            application,
            topic,
            reason,
            "cannot publish an endpoint event to its topic; dropped the event"
        );
    }
}

async fn publish(
    shared: &Shared,
    application: &Application,
    topic: &str,
    body: String,
) -> Result<(), Error> {
    let (owner, vhost) = (stored_subscriber(&application.owner)?, &application.key.vhost);
    Need::Write.check(&mut *owner.access(shared, vhost).await?, topic).await?;
    let mut draft = Draft::new(&shared.env, EXCHANGE, topic, 1, body.len());
    let message = Message { body: body.into(), ..Message::default() };
    draft.add(&message, message_id(&shared.env), owner.acting_user(shared)?.name(), |_| {});
    let (client, batch) = (service_client(&shared.broker, vhost).await?, draft.finish());
    if retry_while_throttled(|| client.try_publish(Arc::clone(&batch))).await?.is_empty() {
        return Ok(());
    }
    Err(CommandError::Limit("a queue that is bound to the topic is full".into()).into())
}
