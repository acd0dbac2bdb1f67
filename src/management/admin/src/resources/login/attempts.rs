//! How many logins have succeeded and failed, on every protocol.

use std::time::UNIX_EPOCH;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use isthmus_api::login::{LoginAttempts, LoginAttemptsBySource};
use isthmus_broker::LoginCount;

use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};

/// The names of protocols in RabbitMQ's API.
const PROTOCOLS: [(&str, &str); 5] = [
    ("AMQP 0-9-1", "amqp091"),
    ("AMQP 1.0", "amqp10"),
    ("MQTT", "mqtt"),
    ("STOMP", "stomp"),
    ("HTTP", "http"),
];

fn show(protocol: &'static str, count: &LoginCount) -> LoginAttempts {
    let known = PROTOCOLS.iter().find(|(start, _)| protocol.starts_with(start));
    LoginAttempts {
        protocol: known.map_or(protocol, |(_, name)| *name),
        auth_attempts: count.succeeded + count.failed,
        auth_attempts_failed: count.failed,
        auth_attempts_succeeded: count.succeeded,
    }
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<LoginAttempts>>, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    let counts = api.broker()?.logins().by_protocol();
    let mut shown: Vec<LoginAttempts> = Vec::new();
    for (protocol, count) in &counts {
        let one = show(protocol, count);
        // Versions of a protocol count together.
        match shown.iter_mut().find(|known| known.protocol == one.protocol) {
            None => shown.push(one),
            Some(known) => {
                known.auth_attempts += one.auth_attempts;
                known.auth_attempts_failed += one.auth_attempts_failed;
                known.auth_attempts_succeeded += one.auth_attempts_succeeded;
            }
        }
    }
    Ok(Json(shown))
}

/// By address and name, those from which a login has failed.
pub(super) async fn list_sources(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<LoginAttemptsBySource>>, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    let sources = api.broker()?.logins().by_source();
    let shown = sources.iter().map(|(source, count)| {
        let failed = count.last_failed.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        LoginAttemptsBySource {
            attempts: show(source.protocol, count),
            remote_address: source.address.to_string(),
            username: source.user.to_string(),
            last_failed: failed.map(|at| at.as_millis() as u64),
        }
    });
    Ok(Json(shown.collect()))
}

pub(super) async fn reset(State(api): ApiState, caller: Caller) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    api.broker()?.logins().reset();
    Ok(StatusCode::NO_CONTENT)
}
