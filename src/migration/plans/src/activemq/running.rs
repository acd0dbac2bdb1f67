//! A running broker, through Jolokia.

use serde_json::{Map, Value};

use super::connectors;
use super::destinations::TOPIC;
use crate::jms::listeners::Listeners;
use crate::jms::{self, INVALID_NAME};
use crate::{Api, Error, Files, MemoryDisk, Origin, Outcome, Plan};

const BROKER: &str = "org.apache.activemq:type=Broker,brokerName=*";

struct Jolokia<'a> {
    api: &'a dyn Api,
    path: &'static str,
}

impl<'a> Jolokia<'a> {
    /// The URL is that of the web console, or of the agent.
    fn find(api: &'a dyn Api) -> Result<Option<Jolokia<'a>>, Error> {
        for path in ["/api/jolokia", ""] {
            let response = api.get(&format!("{path}/version"))?;
            if response.is_some_and(|response| response["status"].is_number()) {
                return Ok(Some(Jolokia { api, path }));
            }
        }
        Ok(None)
    }

    fn origin(&self) -> Origin {
        Origin::whole(self.api.url())
    }

    /// The attributes of the MBeans below the broker that match `pattern`, by MBean name.
    fn read(&self, pattern: &str, attributes: &str) -> Result<Map<String, Value>, Error> {
        let path = format!("{}/read/{BROKER}{pattern}/{attributes}", self.path);
        let Some(mut response) = self.api.get(&path)? else { return Ok(Map::new()) };
        match (response["status"].as_u64(), response.get_mut("value").map(Value::take)) {
            (Some(200), Some(Value::Object(beans))) => Ok(beans),
            (Some(404), _) => Ok(Map::new()),
            _ => {
                let cause = response["error"].as_str().unwrap_or("unexpected response");
                let what = format!("Jolokia: {cause}; check the user and jolokia-access.xml");
                Err(Error::new(self.origin(), what))
            }
        }
    }
}

fn text<'a>(bean: &'a Value, attribute: &str) -> &'a str {
    bean[attribute].as_str().unwrap_or_default()
}

fn count(number: &Value, noun: &str) -> String {
    match number.as_u64().unwrap_or(0) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// Plans a running broker; `None` if `api` is not its management API.
pub fn plan_running(api: &dyn Api) -> Result<Option<Plan>, Error> {
    let Some(jolokia) = Jolokia::find(api)? else { return Ok(None) };
    let origin = jolokia.origin();
    // A standby lists no destinations. An access policy may deny the attribute.
    let roles = jolokia.read("", "BrokerName,Slave").unwrap_or_default();
    if !roles.is_empty() && roles.values().all(|broker| broker["Slave"] == true) {
        return Err(Error::new(origin, "this ActiveMQ is a standby; plan the active broker"));
    }
    let brokers = jolokia.read("", "BrokerVersion,TransportConnectors,JMSJobScheduler")?;
    let broker = match Vec::from_iter(brokers.values())[..] {
        [broker] => broker,
        [] => {
            let what = "Jolokia shows no ActiveMQ Classic broker: it needs useJmx=\"true\". For \
                        Artemis, plan its broker.xml";
            return Err(Error::new(origin, what));
        }
        _ => return Err(Error::new(origin, "this JVM has several brokers; plan their files")),
    };
    let mut plan = jms::new_plan(format!("ActiveMQ {}", text(broker, "BrokerVersion")));
    let detail = "Users, permissions, destination policies, virtual destinations and TLS settings \
                  are only in the broker's files. Plan its conf folder too.";
    plan.note(Outcome::Manual, origin.clone(), "activemq.xml", detail);

    let mut listeners = Listeners::default();
    for (name, uri) in broker["TransportConnectors"].as_object().into_iter().flatten() {
        let uri = uri.as_str().unwrap_or_default();
        connectors::add(&mut listeners, name, uri, origin.clone(), &mut plan);
    }
    let files = Files { disk: &MemoryDisk::default(), variables: Default::default() };
    listeners.set(&mut plan, &[], &files);
    for network in
        jolokia.read(",connector=networkConnectors,networkConnectorName=*", "Name,Duplex")?.values()
    {
        let subject = format!("networkConnector {}", text(network, "Name"));
        plan.note(Outcome::Manual, origin.clone(), subject, super::catalog::NETWORK);
    }
    if !broker["JMSJobScheduler"].is_null() {
        let detail = "Isthmus always schedules messages. Those that are not due are in no backlog.";
        plan.note(Outcome::Same, origin, "scheduler", detail);
    }
    queues(&jolokia, &mut plan)?;
    topics(&jolokia, &mut plan)?;
    Ok(Some(plan))
}

fn queues(jolokia: &Jolokia<'_>, plan: &mut Plan) -> Result<(), Error> {
    let attributes = "Name,QueueSize,ConsumerCount,PrioritizedMessages";
    for queue in jolokia.read(",destinationType=Queue,destinationName=*", attributes)?.values() {
        let name = text(queue, "Name");
        let backlog = count(&queue["QueueSize"], "message");
        let state = format!("It has {backlog} and {}.", count(&queue["ConsumerCount"], "consumer"));
        let (outcome, detail) = if jms::is_valid_name(name) {
            jms::define_queue(plan, name, queue["PrioritizedMessages"] == true);
            (Outcome::Same, "A durable queue.")
        } else {
            (Outcome::Manual, INVALID_NAME)
        };
        plan.note(outcome, jolokia.origin(), format!("queue {name}"), format!("{detail} {state}"));
    }
    Ok(())
}

fn topics(jolokia: &Jolokia<'_>, plan: &mut Plan) -> Result<(), Error> {
    let pattern = ",destinationType=Topic,destinationName=*";
    for topic in jolokia.read(pattern, "Name,ConsumerCount")?.values() {
        let name = text(topic, "Name");
        let detail = format!("{TOPIC} It has {}.", count(&topic["ConsumerCount"], "subscriber"));
        plan.note(Outcome::Same, jolokia.origin(), format!("topic {name}"), detail)
            .vendor_default = name.starts_with("ActiveMQ.Advisory.");
    }
    let pattern = format!("{pattern},endpoint=Consumer,clientId=*,consumerId=Durable*");
    let attributes = "ClientId,SubscriptionName,DestinationName,PendingQueueSize,Active";
    for each in jolokia.read(&pattern, attributes)?.values() {
        let [client, name, topic] =
            ["ClientId", "SubscriptionName", "DestinationName"].map(|key| text(each, key));
        let detail = format!(
            "It is created when it is moved, or when its subscriber connects. It has {} of the \
             topic {topic}, and is {}.",
            count(&each["PendingQueueSize"], "message"),
            if each["Active"] == true { "active" } else { "offline" },
        );
        let subject = format!("durable subscription {client}:{name}");
        plan.note(Outcome::Same, jolokia.origin(), subject, detail);
    }
    Ok(())
}
