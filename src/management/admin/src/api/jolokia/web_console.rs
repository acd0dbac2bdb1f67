//! What scripts use of ActiveMQ's web console beside Jolokia.

use std::fmt::Write;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use isthmus_broker::{DestinationStatistics, Destinations};
use isthmus_model::CommandError;
use isthmus_model::advisory::Target;

use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};

async fn destinations(api: &Api, caller: &Caller) -> Result<Destinations, ApiError> {
    let vhost = api.jms_vhost();
    caller.must_see(api, &vhost).await?;
    Ok(api.broker()?.destinations(vhost))
}

pub(super) async fn queues(State(api): ApiState, caller: Caller) -> Result<Response, ApiError> {
    let queues = destinations(&api, &caller).await?.queues(|_| true).await?;
    spawn_blocking(move || document("queue", &queues)).await
}

pub(super) async fn topics(State(api): ApiState, caller: Caller) -> Result<Response, ApiError> {
    let topics = destinations(&api, &caller).await?.topics(|_| true).await?;
    spawn_blocking(move || document("topic", &topics)).await
}

fn document(element: &str, all: &[(Target, DestinationStatistics)]) -> Response {
    let mut xml = format!("<{element}s>\n");
    for (target, of) in crate::pace::each(all) {
        // XML 1.0 has no way to write control characters.
        let is_invalid = |char: char| char.is_control() || matches!(char, '\u{fffe}' | '\u{ffff}');
        let name = target.key().replace(is_invalid, "\u{fffd}").replace('&', "&amp;");
        let name = name.replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;");
        let DestinationStatistics { size, consumers, enqueued, dequeued, .. } = of;
        // Writing to a string cannot fail.
        let _ = writeln!(
            xml,
            "<{element} name=\"{name}\">\n  <stats size=\"{size}\" consumerCount=\"{consumers}\" \
             enqueueCount=\"{enqueued}\" dequeueCount=\"{dequeued}\"/>\n</{element}>"
        );
    }
    ([(header::CONTENT_TYPE, "text/xml; charset=utf-8")], xml + "</" + element + "s>\n")
        .into_response()
}

pub(super) async fn no_messages() -> ApiError {
    let text = "ActiveMQ's REST API for messages is not supported: send with POST \
                /api/exchanges/VHOST/amq.default/publish, and receive with POST \
                /api/queues/VHOST/QUEUE/get";
    CommandError::NotImplemented(text.to_owned()).into()
}
