//! A survey of RabbitMQ, through its management API.

use std::collections::HashMap;

use isthmus_api::migrations::OldClientRole;
use isthmus_model::federation::PURPOSE;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;

use super::{Management, OldClient, OldQueue, QueueConsumer, Survey, is_move, permissions, text};

/// How the plugins begin the names of the queues of subscriptions.
pub(in crate::migration) const MQTT_PREFIX: &str = "mqtt-subscription-";
pub(in crate::migration) const STOMP_PREFIX: &str = "stomp-subscription-";

/// The client behind a connection; `None` for a bridge.
pub(in crate::migration) fn client(role: OldClientRole, connection: &Json) -> Option<OldClient> {
    let properties = &connection["client_properties"];
    let names = [&properties["connection_name"], &properties["client_id"], &properties["product"]];
    let is_bridge =
        properties["product"] == "Isthmus" || properties["client_id"].as_str().is_some_and(is_move);
    (!is_bridge).then(|| OldClient {
        role,
        name: names.into_iter().find_map(text).unwrap_or_default(),
        user: text(&connection["user"]),
        address: text(&connection["peer_host"])
            .map(|at| format!("{at}:{}", connection["peer_port"])),
    })
}

pub(in crate::migration) async fn list(
    api: &Management<'_>,
    path: &str,
) -> Result<Vec<Json>, String> {
    match api.ask("api", path, None).await? {
        Json::Array(items) => Ok(items),
        _ => Err("this is not RabbitMQ's management API".to_owned()),
    }
}

/// `None` if RabbitMQ cannot list this, because it collects no statistics.
async fn list_statistics(api: &Management<'_>, path: &str) -> Result<Option<Vec<Json>>, String> {
    match list(api, path).await {
        Err(problem) if problem.contains("Stats in management UI are disabled") => Ok(None),
        listed => listed.map(Some),
    }
}

pub(super) async fn survey(api: &Management<'_>, vhost: &str) -> Result<Survey, String> {
    let vhost = utf8_percent_encode(vhost, NON_ALPHANUMERIC).to_string();
    let list = async |path: String| list(api, &path).await;
    let of_consumers = format!("consumers/{vhost}");
    let (queues, consumers) = tokio::try_join!(
        list(format!(
            "queues/{vhost}?columns=name,type,messages,messages_delayed,exclusive,auto_delete,arguments"
        )),
        list_statistics(api, &of_consumers),
    )?;
    let (connections, channels, overview) = match consumers {
        None => Default::default(),
        Some(_) => tokio::try_join!(
            list(format!(
                "vhosts/{vhost}/connections?columns=name,user,peer_host,peer_port,client_properties"
            )),
            list(format!(
                "vhosts/{vhost}/channels?columns=connection_details.name,message_stats.publish"
            )),
            api.ask("api", "overview", None),
        )?,
    };
    // Only an administrator can list them.
    let listed = list(format!("vhosts/{vhost}/permissions")).await.unwrap_or_default();
    let connections: HashMap<_, _> =
        connections.iter().map(|it| (it["name"].as_str(), it)).collect();
    let client_of = |role, name: &Json| client(role, connections.get(&name.as_str())?);
    let mut survey =
        Survey { unable_to_retry: permissions::unable_to_retry(&listed), ..Survey::default() };
    for queue in &queues {
        let is_temporary = queue["exclusive"] == true || queue["auto_delete"] == true;
        let found = OldQueue {
            messages: queue["messages"].as_u64(),
            delayed: queue["messages_delayed"].as_u64().unwrap_or(0),
            is_temporary,
            is_internal: !queue["arguments"][PURPOSE].is_null(),
            is_stream: queue["type"] == "stream",
        };
        survey.queues.extend(text(&queue["name"]).map(|name| (name, found)));
    }
    survey.lacks_clients = consumers.is_none();
    for consumer in consumers.iter().flatten() {
        let found =
            client_of(OldClientRole::Consumer, &consumer["channel_details"]["connection_name"]);
        let queue = text(&consumer["queue"]["name"]).unwrap_or_default();
        survey.queue_consumers.extend(found.is_some().then(|| QueueConsumer {
            destination: queue.clone(),
            is_selective: false,
            is_exclusive: consumer["exclusive"] == true,
        }));
        survey.clients.entry(queue).or_default().extend(found);
    }
    let publishing = channels.iter().filter(|it| it["message_stats"]["publish"].as_u64() > Some(0));
    let publishers = publishing
        .filter_map(|it| client_of(OldClientRole::Publisher, &it["connection_details"]["name"]));
    let counts_publishes = consumers.is_some() && overview["rates_mode"] != "none";
    survey.publishers = counts_publishes.then(|| publishers.collect());
    survey.may_have_callers = survey.has_publishers() != Some(false)
        || survey.queues.values().any(|queue| queue.is_temporary);
    Ok(survey)
}
