//! Health checks for probes and load balancers: 200 if all is well, 503 with the reason if not.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::health::{
    ExpiringCertificate, HealthCheck, HealthCheckDetails as Details, NodeAlarm,
};
use isthmus_broker::Membership;
use isthmus_contract::{Command, declare};
use isthmus_model::{Lifetime, SettingKind, Table, TopologyChange, now_ms};

use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, stats};

/// The queue that the aliveness test declares.
const ALIVENESS_QUEUE: &str = "aliveness-test";

type Outcome = (StatusCode, Json<HealthCheck>);

fn ok() -> Outcome {
    ok_with(Details::Empty {})
}

fn ok_with(details: Details) -> Outcome {
    (StatusCode::OK, Json(HealthCheck { status: "ok", reason: None, details }))
}

fn failed(reason: &'static str, details: Details) -> Outcome {
    let check = HealthCheck { status: "failed", reason: Some(reason), details };
    (StatusCode::SERVICE_UNAVAILABLE, Json(check))
}

/// Succeeds if the broker's core answers: it serves all virtual hosts and all queues.
pub(super) async fn core(State(api): ApiState) -> Result<Outcome, ApiError> {
    api.inspect(|_| ()).await?;
    Ok(ok())
}

/// Fails while publishers are blocked: by the leader's alarms, or by the disk alarms of voters that
/// it needs for a majority.
pub(super) async fn alarms(State(api): ApiState) -> Result<Outcome, ApiError> {
    api.inspect(|_| ()).await?;
    Ok(unless_alarmed(&api, api.blocking_node_names(), "There are alarms in effect in the cluster"))
}

/// Fails while an alarm of this node is set, on standbys too.
pub(super) async fn local_alarms(State(api): ApiState) -> Outcome {
    unless_alarmed(&api, Vec::new(), "There are alarms in effect on the node")
}

fn unless_alarmed(api: &Api, blocking_nodes: Vec<String>, reason: &'static str) -> Outcome {
    let resources = api.status.local_alarms();
    if resources.is_empty() && blocking_nodes.is_empty() {
        return ok();
    }
    let node = api.node_name();
    let alarm = |resource| NodeAlarm { node: node.clone(), resource };
    let others = blocking_nodes.into_iter().map(|node| NodeAlarm { node, resource: "disk" });
    let alarms = resources.into_iter().map(alarm).chain(others).collect();
    failed(reason, Details::Alarms { alarms })
}

/// Declares a queue and looks it up, which needs the log to work.
pub(super) async fn aliveness(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Outcome, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let name = ALIVENESS_QUEUE.into();
    let def = declare::queue(name, Lifetime::Durable, false, Table::default(), &vhost)?;
    let change = TopologyChange::DeclareQueue(def);
    client.ask(|token| Command::Topology { token, change }).await?;
    let change = TopologyChange::LookUpQueue { name: ALIVENESS_QUEUE.into() };
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(ok())
}

/// Whether a port of this node is listened on.
pub(super) async fn port(State(api): ApiState, Path(port): Path<u16>) -> Outcome {
    let ports: Vec<u16> = api.status.listeners().iter().map(|l| l.address.port()).collect();
    if ports.contains(&port) {
        return ok_with(Details::Port { port });
    }
    failed("No active listener", Details::MissingPort { missing: port, ports })
}

/// Whether this node has a listener for each protocol of a comma-separated list.
pub(super) async fn protocol(State(api): ApiState, Path(name): Path<String>) -> Outcome {
    let asked = Vec::from_iter(name.split(',').map(protocol_name));
    let protocols = Vec::from_iter(api.status.listeners().iter().map(|l| l.protocol.clone()));
    let Some(missing) = asked.iter().find(|protocol| !protocols.contains(protocol)).cloned() else {
        return ok_with(Details::Protocol { protocol: asked.join(","), protocols });
    };
    failed("No active listener", Details::MissingProtocol { missing, protocols })
}

/// The listener's name that a protocol's name means. Versions do not matter, and WebSockets are
/// served by the listeners for HTTP.
fn protocol_name(asked: &str) -> String {
    let asked = asked.to_lowercase();
    let is_tls = asked.ends_with("ssl")
        || asked.ends_with("tls")
        || asked.starts_with("https")
        || ["amqps", "mqtts", "stomps", "streams", "awss"].contains(&asked.as_str());
    if asked.contains("prometheus") {
        return if is_tls { "https/prometheus" } else { "http/prometheus" }.to_owned();
    }
    let is_web = asked.contains("web") || asked.starts_with("http");
    let is_management = ["management", "management_ui", "ui"].contains(&asked.as_str());
    match (is_web || is_management, is_tls) {
        (true, false) => return "http".to_owned(),
        (true, true) => return "https".to_owned(),
        (false, _) => {}
    }
    let plain =
        ["amqp", "mqtt", "stomp", "stream", "aws"].into_iter().find(|name| asked.starts_with(name));
    match (plain, is_tls) {
        (Some(plain), false) => plain.to_owned(),
        (Some(plain), true) => format!("{plain}/ssl"),
        (None, _) => asked,
    }
}

/// Whether clients that connect here are served.
pub(super) async fn ready(State(api): ApiState) -> Outcome {
    if api.status.is_ready() {
        return ok();
    }
    failed("The node does not serve clients: /health/ready gives the reason", Details::Empty {})
}

/// Fails if the cluster would have no majority without this node.
pub(super) async fn quorum(State(api): ApiState) -> Result<Outcome, ApiError> {
    if !api.broker()?.membership().is_some_and(Membership::is_quorum_critical) {
        return Ok(ok());
    }
    let reason = "There are quorum queues that would lose their quorum if the target node is shut \
                  down";
    Ok(failed(reason, Details::Quorum { queues: Vec::new() }))
}

/// Fails when no more clients may connect.
pub(super) async fn connection_limit(State(api): ApiState) -> Result<Outcome, ApiError> {
    let current = api.broker()?.connection_count() as u64;
    let limit = api.status.connections_max();
    let details = Details::Connections { current, limit };
    if limit.is_none_or(|limit| current < limit) {
        return Ok(ok_with(details));
    }
    Ok(failed("The node has reached limits.connections_max", details))
}

/// Fails if a certificate of this node expires within a time: a number of days, weeks, months or
/// years.
pub(super) async fn certificates(
    State(api): ApiState,
    Path((within, unit)): Path<(u32, String)>,
) -> Result<Outcome, ApiError> {
    let seconds = i64::from(within) * unit_seconds(&unit)?;
    let metrics = api.metrics.get().cloned();
    let snapshot = spawn_blocking(move || metrics.map(|metrics| metrics.snapshot())).await?;
    let until_s = (now_ms() / 1000) as i64 + seconds;
    let node = api.node_name();
    let expiries = snapshot.into_iter().flat_map(|snapshot| snapshot.expiries);
    let expired = expiries.filter(|expiry| {
        expiry.at_s < until_s && ["certificate", "client_ca"].contains(&&*expiry.kind)
    });
    let show = |expiry: crate::Expiry| {
        let at_ms = u64::try_from(expiry.at_s).unwrap_or_default() * 1000;
        ExpiringCertificate {
            node: node.clone(),
            certfile: expiry.file,
            certfile_expires_on: vec![stats::time_text(at_ms)],
        }
    };
    let expired: Vec<_> = expired.map(show).collect();
    if expired.is_empty() {
        return Ok(ok());
    }
    Ok(failed("Certificates expiring", Details::Certificates { expired }))
}

fn unit_seconds(unit: &str) -> Result<i64, ApiError> {
    const DAY_S: i64 = 86_400;
    match unit.to_lowercase().as_str() {
        "days" => Ok(DAY_S),
        "weeks" => Ok(7 * DAY_S),
        "months" => Ok(365 * DAY_S / 12),
        "years" => Ok(365 * DAY_S),
        _ => Err(ApiError::Invalid(format!(
            "the unit must be days, weeks, months or years, not '{unit}'"
        ))),
    }
}

/// Whether there are definitions at all: a virtual host and a user.
pub(super) async fn has_data(State(api): ApiState) -> Result<Outcome, ApiError> {
    let has_data = api.inspect(|leader| {
        let users = leader.ledger().settings().of_kind(SettingKind::User).count();
        users > 0 && !leader.ledger().topology().vhosts().is_empty()
    });
    Ok(match has_data.await? {
        true => ok(),
        false => failed("The metadata store has no users or no virtual hosts", Details::Empty {}),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_have_many_names() {
        for (asked, expected) in [
            ("amqp", "amqp"),
            ("amqp091", "amqp"),
            ("AMQP0-9-1", "amqp"),
            ("amqps", "amqp/ssl"),
            ("amqp/ssl", "amqp/ssl"),
            ("mqtt3.1.1", "mqtt"),
            ("mqtt+tls", "mqtt/ssl"),
            ("stomps", "stomp/ssl"),
            ("streams", "stream/ssl"),
            ("aws", "aws"),
            ("awss", "aws/ssl"),
            ("web-mqtt", "http"),
            ("http/web-stomp", "http"),
            ("https/web-stomp", "https"),
            ("management", "http"),
            ("http/prometheus", "http/prometheus"),
            ("gopher", "gopher"),
        ] {
            assert_eq!(protocol_name(asked), expected);
        }
    }
}
