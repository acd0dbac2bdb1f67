//! A survey of ActiveMQ, through Jolokia.

use std::collections::{HashMap, HashSet};

use isthmus_api::migrations::OldClientRole;
use serde_json::{Value as Json, json};

use super::{
    ADVISORY_PREFIX, Management, OldClient, OldQueue, OldSubscription, QueueConsumer, Survey,
    is_move, text,
};
use crate::migration::names;
use crate::openwire::CONNECTION_PREFIX;

const NOT_JOLOKIA: &str = "this is not Jolokia";

/// How often a read is repeated because clients have disconnected during it.
const REPEATS_MAX: usize = 2;

/// The MBeans that are read, each with its attributes.
const READS: [(&str, &str); 7] = [
    ("destinationType=Queue,destinationName=*", "Name QueueSize MessageGroups"),
    (
        "endpoint=Consumer,*",
        "ClientId ConnectionId UserName DestinationName DestinationTopic Durable Active SessionId \
         SubscriptionName Selector NoLocal PendingQueueSize DispatchedQueueSize DestinationTemporary \
         Exclusive",
    ),
    ("endpoint=Producer,*", "ClientId ConnectionId UserName DestinationName DestinationTopic"),
    (
        "endpoint=dynamicProducer,*",
        "ClientId ConnectionId UserName DestinationName DestinationTopic",
    ),
    ("connectionViewType=*,*", "ClientId RemoteAddress UserName"),
    ("service=JobScheduler,name=JMS", "ScheduledMessageCount"),
    ("", "TransportConnectors"),
];

/// The attributes of each MBean in a response. A pattern that matches nothing is an error there.
pub(in crate::migration) fn beans(response: &Json) -> Result<Vec<&Json>, String> {
    match (response["status"].as_u64(), response["value"].as_object()) {
        (Some(200), Some(beans)) => Ok(beans.values().collect()),
        (Some(404), _) => Ok(Vec::new()),
        _ => Err(text(&response["error"]).unwrap_or_else(|| NOT_JOLOKIA.to_owned())),
    }
}

/// `None` unless the consumer is an application's durable subscription.
fn subscription(bean: &Json) -> Option<Result<OldSubscription, String>> {
    // Bridges have subscriptions of their own.
    let client_id = text(&bean["ClientId"]).filter(|id| !is_move(id))?;
    // `Durable` is false while its subscriber is offline.
    let name = text(&bean["SubscriptionName"])?;
    let counts = ["PendingQueueSize", "DispatchedQueueSize"].map(|count| bean[count].as_u64());
    let [Some(pending), Some(dispatched)] = counts else {
        return Some(Err(format!(
            "Jolokia does not report the backlog of the subscription '{name}' of '{client_id}'; \
             allow reading PendingQueueSize and DispatchedQueueSize"
        )));
    };
    Some(Ok(OldSubscription {
        client_id,
        name,
        topic: text(&bean["DestinationName"])?,
        selector: text(&bean["Selector"]).unwrap_or_default(),
        no_local: bean["NoLocal"] == true,
        user: text(&bean["UserName"]).filter(|_| is_application(bean)),
        messages: pending + dispatched,
    }))
}

/// The client id and the backlog of a move's own subscription, if nothing reads it.
fn left_by_move(bean: &Json) -> Option<(String, u64)> {
    let client_id = text(&bean["ClientId"]).filter(|id| is_move(id) && bean["Active"] == false)?;
    Some((client_id, bean["PendingQueueSize"].as_u64().filter(|count| *count > 0)?))
}

/// Whether a consumer or producer is connected, and is no bridge.
fn is_application(bean: &Json) -> bool {
    let is_bridge = |id: &str| id.starts_with(CONNECTION_PREFIX);
    bean["Active"] != false && !bean["ConnectionId"].as_str().is_some_and(is_bridge)
}

/// The client of a connection, unless it is a bridge, which may have a subscriber's client id.
fn connection(bean: &Json, consumers: &[&Json]) -> Option<(String, OldClient)> {
    let name = text(&bean["ClientId"])?;
    let is_borrowed = consumers
        .iter()
        .any(|it| it["ClientId"] == name && it["Active"] == true && !is_application(it));
    let is_bridge = is_borrowed || is_move(&name) || name.starts_with(CONNECTION_PREFIX);
    let (user, address) = (text(&bean["UserName"]), text(&bean["RemoteAddress"]));
    (!is_bridge)
        .then(|| (name.clone(), OldClient { role: OldClientRole::Publisher, name, user, address }))
}

fn queue_consumer(bean: &Json) -> Option<QueueConsumer> {
    let is_wanted = is_application(bean) && bean["DestinationTopic"] != true;
    Some(QueueConsumer {
        destination: text(&bean["DestinationName"]).filter(|_| is_wanted)?,
        is_selective: text(&bean["Selector"]).is_some(),
        is_exclusive: bean["Exclusive"] == true,
    })
}

/// The topics of an application's subscriber.
fn topics(bean: &Json) -> Vec<String> {
    let is_wanted = subscription(bean).is_some()
        || bean["DestinationTopic"] == true
            && bean["DestinationTemporary"] != true
            && is_application(bean);
    let list = bean["DestinationName"].as_str().filter(|_| is_wanted);
    let each = list.into_iter().flat_map(|list| list.split(','));
    each.map(|name| name.strip_prefix(names::TOPIC).unwrap_or(name).to_owned()).collect()
}

fn connector_name(mbean: &str) -> Option<&str> {
    mbean.split([':', ',']).find_map(|it| it.strip_prefix("connectorName="))
}

/// The client ids on connectors that can serve STOMP.
fn on_stomp_connectors<'a>(connections: &'a Json, broker: &Json) -> HashSet<&'a str> {
    let brokers = beans(broker).unwrap_or_default();
    let all = connections["value"].as_object().into_iter().flatten();
    all.filter_map(|(mbean, bean)| {
        let name = connector_name(mbean)?;
        // A connector without a name is named after its URI.
        let uri = brokers.iter().find_map(|it| it["TransportConnectors"][name].as_str());
        let is_stomp = ["stomp", "ws", "auto"].iter().any(|it| uri.unwrap_or(name).starts_with(it));
        bean["ClientId"].as_str().filter(|_| is_stomp)
    })
    .collect()
}

fn add_stomp_destinations(survey: &mut Survey, consumers: &[&Json], clients: &HashSet<&str>) {
    for bean in consumers {
        // JMS and AMQP sessions, which may share the connector, have ids from 0.
        if bean["SessionId"] != -1
            || !bean["ClientId"].as_str().is_some_and(|id| clients.contains(id))
        {
            continue;
        }
        for name in bean["DestinationName"].as_str().unwrap_or_default().split(',') {
            let (is_topic, name) = match name.split_once("://") {
                Some((kind, name)) => (kind == "topic", name),
                None => (bean["DestinationTopic"] == true, name),
            };
            if !is_topic {
                survey.stomp_queues.insert(name.to_owned());
            } else if !name.starts_with(ADVISORY_PREFIX) {
                survey.stomp_topics.insert(name.to_owned());
            }
        }
    }
}

/// A standby, or a broker that is starting or stopping, would look like an empty broker.
fn check_active(broker: &Json) -> Result<(), String> {
    // Jolokia's access policy may deny the attribute.
    let Ok(brokers) = beans(broker) else { return Ok(()) };
    if brokers.is_empty() {
        Err("it shows no ActiveMQ broker; check that the broker runs, with useJmx=\"true\"".into())
    } else if brokers.iter().all(|it| it["Slave"] == true) {
        Err("this ActiveMQ is a standby, or is starting or stopping; use the active broker's URL"
            .into())
    } else {
        Ok(())
    }
}

/// Jolokia's error if all the MBeans of a pattern were unregistered while it read them.
fn may_have_vanished(response: &Json) -> bool {
    response["error"].as_str().is_some_and(|error| error.contains("No matching attributes"))
}

/// Reads the attributes of the MBeans that match each pattern, from an active broker.
pub(in crate::migration) async fn read_all(
    api: &Management<'_>,
    reads: &[(&str, &str)],
) -> Result<Json, String> {
    // Jolokia answers in order, and the broker can start or stop meanwhile.
    let role = [("", "Slave")];
    let requests = role.iter().chain(reads).chain(&role).map(|(pattern, attributes)| {
        json!({
            "type": "read",
            "mbean": format!("org.apache.activemq:type=Broker,brokerName=*,{pattern}").trim_end_matches(','),
            "attribute": attributes.split_whitespace().collect::<Vec<_>>(),
        })
    });
    let requests = Json::from_iter(requests);
    let mut response = api.ask("api/jolokia", "", Some(&requests)).await?;
    for _ in 0..REPEATS_MAX {
        if !response.as_array().is_some_and(|all| all.iter().any(may_have_vanished)) {
            break;
        }
        response = api.ask("api/jolokia", "", Some(&requests)).await?;
    }
    let Json::Array(mut all) = response else {
        return Err(text(&response["error"]).unwrap_or_else(|| NOT_JOLOKIA.to_owned()));
    };
    if all.len() != reads.len() + 2 {
        return Err(NOT_JOLOKIA.to_owned());
    }
    check_active(&all.remove(0))?;
    check_active(&all.remove(reads.len()))?;
    Ok(all.into())
}

pub(in crate::migration) async fn survey(api: &Management<'_>) -> Result<Survey, String> {
    read(&read_all(api, &READS).await?)
}

/// Reads the responses to [`READS`].
fn read(all: &Json) -> Result<Survey, String> {
    let mut survey = Survey { publishers: Some(Vec::new()), ..Survey::default() };
    for queue in beans(&all[0])? {
        let messages = queue["QueueSize"].as_u64();
        let found = OldQueue { messages, ..OldQueue::default() };
        survey.queues.extend(text(&queue["Name"]).map(|name| (name, found)));
        let has_groups = queue["MessageGroups"].as_object().is_some_and(|it| !it.is_empty());
        survey.grouped.extend(text(&queue["Name"]).filter(|_| has_groups));
    }
    let (consumers, producers) = (beans(&all[1])?, [beans(&all[2])?, beans(&all[3])?].concat());
    survey.subscriptions =
        consumers.iter().copied().filter_map(subscription).collect::<Result<_, _>>()?;
    survey.subscriptions.sort_by(|a, b| (&a.client_id, &a.name).cmp(&(&b.client_id, &b.name)));
    survey.left_by_moves = consumers.iter().copied().filter_map(left_by_move).collect();
    survey.topics = consumers.iter().copied().flat_map(topics).collect();
    survey.queue_consumers = consumers.iter().copied().filter_map(queue_consumer).collect();
    let temporary = consumers.iter().filter(|it| it["DestinationTemporary"] == true);
    survey.awaiting_replies = temporary.filter_map(|it| text(&it["ClientId"])).collect();
    survey.connections =
        beans(&all[4])?.into_iter().filter_map(|it| connection(it, &consumers)).collect();
    survey.has_bridge = consumers.iter().any(|it| it["Active"] == true && !is_application(it))
        || beans(&all[4])?
            .iter()
            .any(|it| it["ClientId"].is_string() && connection(it, &[]).is_none());
    add_stomp_destinations(&mut survey, &consumers, &on_stomp_connectors(&all[4], &all[6]));
    let addresses = beans(&all[4])?.into_iter();
    let addresses: HashMap<_, _> =
        addresses.map(|it| (it["ClientId"].as_str(), it["RemoteAddress"].as_str())).collect();
    let roles = consumers.iter().map(|bean| (OldClientRole::Consumer, bean));
    for (role, bean) in roles.chain(producers.iter().map(|bean| (OldClientRole::Producer, bean))) {
        let Some(destination) = text(&bean["DestinationName"]).filter(|_| is_application(bean))
        else {
            continue;
        };
        let address = addresses.get(&bean["ClientId"].as_str()).copied().flatten();
        let client = OldClient {
            role,
            name: text(&bean["ClientId"]).unwrap_or_default(),
            user: text(&bean["UserName"]),
            address: address.map(|at| at.split_once("://").map_or(at, |(_, at)| at).to_owned()),
        };
        let key = match () {
            () if bean["Durable"] == true => format!("{}{}", names::CLIENT, client.name),
            () if bean["DestinationTopic"] == true => format!("{}{destination}", names::TOPIC),
            () => destination,
        };
        // Embedded clients have no connection MBean.
        survey.connections.entry(client.name.clone()).or_insert_with(|| client.clone());
        survey.clients.entry(key).or_default().push(client);
    }
    // Older releases lack this attribute.
    let scheduler = beans(&all[5]).unwrap_or_default();
    survey.scheduled = scheduler.first().and_then(|it| it["ScheduledMessageCount"].as_u64());
    // The scheduler is disabled.
    if all[5]["error_type"] == "javax.management.InstanceNotFoundException" {
        survey.scheduled = Some(0);
    }
    Ok(survey)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_bean(at: usize, bean: &Json) -> Result<Survey, String> {
        let mut all = json!(READS.map(|_| json!({ "status": 404 })));
        all[at] = json!({ "status": 200, "value": { "bean": bean } });
        read(&all)
    }

    #[test]
    fn a_missing_count_is_not_zero() {
        let size = |bean| with_bean(0, &bean).expect("a survey").queues["q"].messages;
        assert_eq!(size(json!({ "Name": "q", "QueueSize": 0 })), Some(0));
        assert_eq!(size(json!({ "Name": "q" })), None);
        let bean = json!({ "ClientId": "c", "SubscriptionName": "s", "PendingQueueSize": 0 });
        assert!(with_bean(1, &bean).is_err_and(|error| error.contains("subscription 's' of 'c'")));
    }
}
