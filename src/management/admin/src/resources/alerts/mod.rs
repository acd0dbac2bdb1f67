//! Alerts: findings are published to an SNS topic when they begin and end, unless they are muted.

mod message;
pub(crate) mod mutes;
mod service;

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use isthmus_api::alerts::{AlertTopic, AlertTopicStatus};
use isthmus_api::aws::{SnsCaller, TopicOperations};
use isthmus_auth::{Internal, LOCAL_ADMIN};
use isthmus_model::now_ms;
use parking_lot::Mutex;

use self::message::{Alert, AlertState};
use crate::api::body::{Body, NoBody};
use crate::api::caller::Caller;
use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::quoted;
use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError, ApiState, stored};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/alert-topic" administrator get "The SNS topic to which findings are published";
    put    "/api/alert-topic" administrator put "Publish findings to an SNS topic when they begin and end";
    delete "/api/alert-topic" administrator delete "Stop publishing findings";
    post   "/api/alert-topic/test" administrator test "Publish a test alert";
    get    "/api/finding-mutes" administrator mutes::list "The muted findings";
    put    "/api/finding-mutes/{kind}" administrator mutes::put "Mute findings of a kind for some time";
    delete "/api/finding-mutes/{kind}" administrator mutes::delete "End the mute with this `?vhost=&name=`";
};

/// Time to confirm a new subscription, and for a new leader to load the topics.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    /// Why alerts cannot be published, or would reach nobody.
    error: Mutex<Option<String>>,
}

impl Api {
    /// The built-in administrator publishes, so that alerts outlast the user who has enabled them.
    fn alert_topic(&self, target: &AlertTopic) -> Result<Box<dyn TopicOperations>, ApiError> {
        let user = Internal::without_login(&self.directory, LOCAL_ADMIN);
        let caller = SnsCaller { user, author: None, vhost: target.vhost.clone() };
        Ok(self.sns()?.topic(caller, target.topic.clone()))
    }

    /// SNS accepts a message without subscribers, and discards it.
    async fn must_have_subscriber(&self, target: &AlertTopic) -> Result<(), ApiError> {
        if self.alert_topic(target)?.get(false).await?.summary.subscriptions_confirmed > 0 {
            return Ok(());
        }
        Err(ApiError::Precondition(format!(
            "topic '{}' has no confirmed subscription; subscribe to it, or confirm a pending \
             subscription",
            target.topic
        )))
    }

    /// Also during a resource alarm, which most needs an operator. Alerts are few and small.
    async fn publish_alert(&self, target: &AlertTopic, alert: &Alert) -> Result<(), ApiError> {
        let message = alert.message(target, &self.cluster_name());
        self.alert_topic(target)?.publish(message).await?;
        Ok(())
    }
}

pub(crate) fn finding(api: &Api) -> Option<Finding> {
    let error = api.alerts.error.lock().clone()?;
    Some(
        Finding::new(
            Kind::AlertsFailing,
            About::Node(None),
            "Alerts cannot be published",
            format!("They are retried. The last error: {}", quoted(&error)),
            "Check the topic that `isthmus alert-topic show` names.",
        )
        .after(GRACE),
    )
}

async fn get(State(api): ApiState) -> Result<Json<AlertTopicStatus>, ApiError> {
    let target = stored::parameter(&api.settings().await?, AlertTopic::PARAMETER);
    Ok(Json(AlertTopicStatus { target, error: api.alerts.error.lock().clone() }))
}

async fn put(
    State(api): ApiState,
    caller: Caller,
    body: Body<AlertTopic>,
) -> Result<StatusCode, ApiError> {
    let target = body.0?;
    caller.must_see(&api, &target.vhost).await?;
    api.alert_topic(&target)?.get(false).await?;
    api.set_parameter(AlertTopic::PARAMETER, Some(target)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn delete(State(api): ApiState, _: NoBody) -> Result<StatusCode, ApiError> {
    api.set_parameter(AlertTopic::PARAMETER, None::<AlertTopic>).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn test(State(api): ApiState, caller: Caller, _: NoBody) -> Result<StatusCode, ApiError> {
    let Some(target) =
        stored::parameter::<AlertTopic>(&api.settings().await?, AlertTopic::PARAMETER)
    else {
        let why = "alerts are disabled: run `isthmus alert-topic enable TOPIC` first";
        return Err(ApiError::Precondition(why.to_owned()));
    };
    let reason = format!("User {} has requested this test.", caller.user.name());
    let finding = Finding::new(
        Kind::AlertsFailing,
        About::Broker,
        "Test alert",
        reason,
        "No action is needed.",
    );
    let alert = Alert {
        state: AlertState::Test,
        kind: "test".to_owned(),
        severity: target.severity,
        ..Alert::new(&finding, now_ms())
    };
    api.must_have_subscriber(&target).await?;
    api.publish_alert(&target, &alert).await?;
    Ok(StatusCode::NO_CONTENT)
}
