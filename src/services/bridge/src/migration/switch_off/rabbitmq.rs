//! What is left at RabbitMQ, in all its virtual hosts.

use std::time::Duration;

use isthmus_api::migrations::{OldClient, OldClientRole};
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};

use super::{Check, Moves, Report, counted};
use crate::definition::Uri;
use crate::migration::survey::{Management, rabbitmq};
use crate::migration::{Kind, Leg, Move};
use crate::supervisor::Shared;

const LISTED_WITHIN: Duration = Duration::from_secs(12);

/// How the plugins name the queues of subscriptions.
const SUBSCRIPTION_PREFIXES: [&str; 2] = ["mqtt-subscription-", "stomp-subscription-"];

/// The name of an object, and that of its virtual host.
fn names(object: &Json) -> [&str; 2] {
    ["name", "vhost"].map(|key| object[key].as_str().unwrap_or_default())
}

fn check_queue(queue: &Json, moves: &Moves, report: &mut Report) {
    let [name, vhost] = names(queue);
    let shown = format!("queue '{name}' in vhost '{vhost}'");
    let is_its = |each: &Move| {
        each.name == name
            && each.forward.definition.uris().next().is_some_and(|uri| uri.vhost() == vhost)
    };
    let moved = moves.current.iter().find(|each| is_its(each));
    let finished =
        moves.finished.iter().find(|it| is_its(&it.was) && it.was.kind() == Kind::Stream);
    let is_subscription = SUBSCRIPTION_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    match (moved.map(Move::kind), queue["messages"].as_u64()) {
        // A stream keeps what has been copied.
        (Some(Kind::Stream), _) => {}
        (_, None) => report.unknown(Check::Backlogs, format!("{shown} has no statistics")),
        (None, Some(messages)) if finished.is_some() => {
            if let more @ 1.. = messages.saturating_sub(finished.map_or(0, |it| it.messages)) {
                let count = counted(more, "message");
                report.block(
                    Check::Backlogs,
                    format!("{shown} has {count} that its finished move did not copy"),
                );
            }
        }
        (None, Some(messages)) if is_subscription => {
            let count = counted(messages, "message");
            let text = format!("{shown} has {count}; delete it once its subscriber has moved");
            report.block(Check::Subscriptions, text);
        }
        (kind, Some(messages)) => report.backlog(&shown, messages, kind.is_some()),
    }
}

/// Stream clients can store offsets at RabbitMQ, whose API does not list them. Only an operator
/// knows their names, so a stream that none has moved needs a decision.
fn check_offsets(each: &Move, report: &mut Report) {
    let Leg { key, definition, .. } = &each.forward;
    let reading = definition.migration.as_ref().and_then(|it| it.reading.as_ref());
    if each.kind() != Kind::Stream || reading.is_some_and(|it| !it.consumers.is_empty()) {
        return;
    }
    let text = format!("the stored offsets of stream '{}' in vhost '{}'", each.name, key.vhost);
    report.unreported(Check::Subscriptions, format!("{text}, which are not copied"));
}

fn check_delayed(exchange: &Json, report: &mut Report) {
    let [name, vhost] = names(exchange);
    let shown = format!("exchange '{name}' in vhost '{vhost}'");
    match exchange["messages_delayed"].as_u64() {
        Some(0) => {}
        Some(count) => report
            .block(Check::Scheduled, format!("{shown} has {}", counted(count, "delayed message"))),
        None => report.unknown(Check::Scheduled, format!("{shown} does not count its messages")),
    }
}

/// Returns the names of the virtual hosts.
/// The client of each connection, or `None` for one from Isthmus. RabbitMQ lists the check's own
/// connection only with its next statistics.
async fn clients(api: &Management<'_>) -> Result<Vec<Option<OldClient>>, String> {
    let deadline = Instant::now() + LISTED_WITHIN;
    loop {
        let path = "connections?columns=user,peer_host,peer_port,client_properties";
        let all = rabbitmq::list(api, path).await?;
        let all =
            Vec::from_iter(all.iter().map(|it| rabbitmq::client(OldClientRole::Publisher, it)));
        if all.contains(&None) || Instant::now() >= deadline {
            return Ok(all);
        }
        sleep(Duration::from_millis(500)).await;
    }
}

pub(super) async fn check(
    shared: &Shared,
    vhost: &str,
    uri: &Uri,
    moves: &Moves,
    report: &mut Report,
) -> Result<Vec<String>, String> {
    let api = Management::new(shared, vhost, uri)?;
    let failed = |problem: String| format!("the management API at {uri}: {problem}");
    let clients = clients(&api).await.map_err(failed)?;
    let (user, overview, queues, exchanges, vhosts) = tokio::try_join!(
        api.ask("api", "whoami", None),
        api.ask("api", "overview", None),
        rabbitmq::list(&api, "queues?columns=name,vhost,messages"),
        rabbitmq::list(&api, "exchanges?columns=name,vhost,type,messages_delayed"),
        rabbitmq::list(&api, "vhosts?columns=name"),
    )
    .map_err(failed)?;
    let is_administrator = match &user["tags"] {
        Json::Array(tags) => tags.iter().any(|tag| tag == "administrator"),
        // Before RabbitMQ 3.9.
        tags => tags.as_str().unwrap_or_default().split(',').any(|tag| tag == "administrator"),
    };
    if !is_administrator {
        for check in [Check::Clients, Check::Backlogs] {
            report
                .unknown(check, "the management user needs the tag administrator to see them all");
        }
    }
    report.expect_moves(clients.contains(&None));
    for client in clients.iter().flatten() {
        report.connected(client);
    }
    report.unreported(Check::Clients, "federation links of Isthmus, and bridges of other clusters");
    for queue in &queues {
        check_queue(queue, moves, report);
    }
    for exchange in exchanges.iter().filter(|it| it["type"] == "x-delayed-message") {
        check_delayed(exchange, report);
    }
    let serves = |protocol: &str| {
        let mut listeners = overview["listeners"].as_array().into_iter().flatten();
        listeners.any(|it| it["protocol"].as_str().is_some_and(|name| name.contains(protocol)))
    };
    if serves("stream") {
        for each in &moves.current {
            check_offsets(each, report);
        }
    }
    if serves("mqtt") {
        report.unreported(Check::Retained, "RabbitMQ's MQTT plugin does not report them");
    }
    report.unreported(
        Check::Backlogs,
        "changes since RabbitMQ last collected statistics (every 5 s by default)",
    );
    Ok(vhosts.iter().map(|vhost| names(vhost)[0].to_owned()).collect())
}
