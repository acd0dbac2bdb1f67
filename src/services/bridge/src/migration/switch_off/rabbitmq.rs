//! What is left at RabbitMQ, in all its virtual hosts.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::migrations::{OldClient, OldClientRole};
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};

use super::{Check, Moves, Report, counted};
use crate::context::Context;
use crate::definition::Uri;
use crate::migration::survey::rabbitmq::{MQTT_PREFIX, STOMP_PREFIX};
use crate::migration::survey::{Counter, Management, rabbitmq};
use crate::migration::{Kind, Leg, Move};

const LISTED_WITHIN: Duration = Duration::from_secs(12);

/// The name of an object, and that of its virtual host.
fn names(object: &Json) -> [&str; 2] {
    ["name", "vhost"].map(|key| object[key].as_str().unwrap_or_default())
}

/// Counts the queues of one virtual host now. Statistics can only add to that, with the messages
/// that are unacknowledged or delayed.
async fn check_queues(
    cx: &Context,
    vhost: &str,
    queues: &[&Json],
    moves: &Moves,
    report: &mut Report,
) {
    // Another move may have the login for this virtual host.
    let is_there =
        |it: &&Move| it.forward.definition.uris().next().is_some_and(|it| it.vhost() == vhost);
    let own = moves.all().find(is_there).and_then(|Move { forward: it, .. }| {
        Context::new(&cx.shared, &it.key, &it.plan, "", Arc::clone(&it.meter)).ok()
    });
    let mut counter = match Counter::open(own.as_ref().unwrap_or(cx), Some(vhost)).await {
        Ok(counter) => Some(counter),
        Err(failure) => {
            let text = format!("the queues of vhost '{vhost}' cannot be counted: {}", failure.text);
            report.unknown(Check::Backlogs, text);
            None
        }
    };
    for queue in queues {
        let ([name, _], mut messages) = (names(queue), queue["messages"].as_u64().unwrap_or(0));
        let shown = format!("queue '{name}' in vhost '{vhost}'");
        if queue["exclusive"] == true {
            // Only its connection can declare it.
            report.block(Check::Clients, format!("{shown} is exclusive to a connected client"));
        } else if let Some(counter) = &mut counter {
            match counter.count(name).await {
                Ok(counts) => {
                    messages = messages.max(counts.ready);
                    let own = moves.current.iter().filter(|it| it.name == name).filter(is_there);
                    if counts.consumers > own.filter(|it| it.forward.is_running()).count() as u64 {
                        report.block(Check::Clients, format!("{shown} has a consumer"));
                    }
                }
                Err(failure) => {
                    let text = format!("{shown} cannot be counted: {}", failure.text);
                    report.unknown(Check::Backlogs, text);
                }
            }
        }
        check_queue(queue, messages, moves, report);
    }
    if let Some(counter) = counter {
        counter.close().await;
    }
}

fn check_queue(queue: &Json, messages: u64, moves: &Moves, report: &mut Report) {
    let [name, vhost] = names(queue);
    let shown = format!("queue '{name}' in vhost '{vhost}'");
    let is_its = |each: &Move| {
        each.name == name
            && each.forward.definition.uris().next().is_some_and(|uri| uri.vhost() == vhost)
    };
    let moved = moves.current.iter().find(|each| is_its(each));
    let finished =
        moves.finished.iter().find(|it| is_its(&it.was) && it.was.kind() == Kind::Stream);
    let is_subscription = [MQTT_PREFIX, STOMP_PREFIX].iter().any(|prefix| name.starts_with(prefix));
    match moved.map(Move::kind) {
        // A stream keeps what has been copied.
        Some(Kind::Stream) => {}
        None if finished.is_some() => {
            if let more @ 1.. = messages.saturating_sub(finished.map_or(0, |it| it.messages)) {
                let count = counted(more, "message");
                report.block(
                    Check::Backlogs,
                    format!("{shown} has {count} that its finished move did not copy"),
                );
            }
        }
        None if is_subscription => {
            let count = counted(messages, "message");
            let text = format!("{shown} has {count}; delete it once its subscriber has moved");
            report.block(Check::Subscriptions, text);
        }
        kind => report.backlog(&shown, messages, kind.is_some()),
    }
}

/// Stream clients can store offsets at RabbitMQ, whose API does not list them.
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

/// The client of each connection, or `None` for one from Isthmus. RabbitMQ tracks a connection at
/// once, but describes it only with its next statistics.
async fn clients(
    api: &Management<'_>,
    own_users: &HashSet<&str>,
    report: &mut Report,
) -> Result<Vec<Option<OldClient>>, String> {
    let deadline = Instant::now() + LISTED_WITHIN;
    let client = |connection: &Json| {
        let mut client = rabbitmq::client(OldClientRole::Publisher, connection)?;
        if client.name.is_empty() {
            names(connection)[0].clone_into(&mut client.name);
        }
        Some(client)
    };
    loop {
        let tracked = rabbitmq::list(api, "connections?disable_stats=true").await?;
        let path = "connections?columns=name,user,peer_host,peer_port,client_properties";
        let described = rabbitmq::list(api, path).await?;
        if !described.is_empty() && described.iter().all(|it| it["client_properties"].is_null()) {
            let text = "clients without a consumer that log in as the moves do, because RabbitMQ \
                        collects no statistics";
            report.unreported(Check::Clients, text);
            let is_other =
                |it: &OldClient| it.user.as_deref().is_none_or(|it| !own_users.contains(it));
            return Ok(described.iter().map(|it| client(it).filter(is_other)).collect());
        }
        let known: HashSet<_> = described.iter().map(|it| names(it)[0]).collect();
        let new: Vec<_> = tracked.iter().filter(|it| !known.contains(names(it)[0])).collect();
        let mut all = Vec::from_iter(described.iter().map(client));
        if all.contains(&None) && new.is_empty() || Instant::now() >= deadline {
            all.extend(new.into_iter().map(client));
            return Ok(all);
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the names of the virtual hosts.
pub(super) async fn check(
    cx: &Context,
    uri: &Uri,
    moves: &Moves,
    report: &mut Report,
) -> Result<Vec<String>, String> {
    let api = Management::new(&cx.shared, &cx.vhost, uri)?;
    let failed = |problem: String| format!("the management API at {uri}: {problem}");
    let logins = moves.all().filter_map(|it| it.forward.definition.uris().next());
    let own_users = logins.map(|it| it.user.as_deref().unwrap_or("guest")).collect();
    // The management API must list a connection from here, also if no move is running.
    let connection = Counter::open(cx, None).await;
    // A client that leaves after this has left its messages in the counts.
    let clients = clients(&api, &own_users, report).await;
    if let Ok(connection) = connection {
        connection.close().await;
    }
    let clients = clients.map_err(failed)?;
    let (user, overview, queues, exchanges, vhosts) = tokio::try_join!(
        api.ask("api", "whoami", None),
        api.ask("api", "overview", None),
        rabbitmq::list(&api, "queues?columns=name,vhost,messages,exclusive"),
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
    let mut by_vhost = BTreeMap::<_, Vec<_>>::new();
    for queue in &queues {
        by_vhost.entry(names(queue)[1]).or_default().push(queue);
    }
    for (vhost, queues) in by_vhost {
        check_queues(cx, vhost, &queues, moves, report).await;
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
    Ok(vhosts.iter().map(|vhost| names(vhost)[0].to_owned()).collect())
}
