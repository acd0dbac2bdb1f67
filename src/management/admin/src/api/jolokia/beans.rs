//! Which MBeans there are, and their names.
//!
//! A broker name is a virtual host if one has that name. Any other stands for the virtual host of JMS
//! clients, so that scripts need not change theirs.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_broker::{DestinationStatistics, DurableSubscription};
use isthmus_model::advisory::Target;
use serde_json::{Map, Value};

use super::Failure;
use super::attributes::{self, Node};
use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::jolokia_syntax::{ObjectName, Property};
use crate::resources::vhosts;

const ACTIVEMQ: &str = "org.apache.activemq";
const ARTEMIS: &str = "org.apache.activemq.artemis";

/// ActiveMQ's default broker name, under which patterns find the virtual host of JMS clients.
const DEFAULT_NAME: &str = "localhost";

/// The most MBeans, and names of MBeans, in the answer to one HTTP request.
const FOUND_MAX: usize = 50_000;

/// The most MBeans that the patterns of one HTTP request are compared with.
const COMPARED_MAX: usize = 5_000_000;

pub(super) struct Bean {
    pub(super) name: ObjectName,
    pub(super) attributes: Map<String, Value>,
}

/// The destinations of a virtual host.
pub(super) struct Inventory {
    pub(super) queues: Vec<(Target, DestinationStatistics)>,
    pub(super) topics: Vec<(Target, DestinationStatistics)>,
    pub(super) subscriptions: Vec<DurableSubscription>,
    pub(super) node: Node,
}

/// The MBeans as one HTTP request sees them.
pub(super) struct Registry {
    pub(super) api: Arc<Api>,
    caller: Caller,
    inventories: HashMap<Arc<str>, Arc<Inventory>>,
    found: usize,
    compared: usize,
}

/// A name as ActiveMQ writes it in object names.
fn encoded(name: &str) -> String {
    let plain = name.replace([':', ',', '\'', '"', '\n'], "_");
    plain.replace('?', "&qe;").replace('=', "&amp;").replace('*', "&ast;")
}

fn activemq_name(broker: &str, more: &[(&str, &str)]) -> ObjectName {
    let all = [("type", "Broker"), ("brokerName", broker)].into_iter().chain(more.iter().copied());
    let properties = all.map(|(key, value)| Property::new(key, &encoded(value), false)).collect();
    ObjectName { domain: ACTIVEMQ.to_owned(), properties, is_open: false }
}

pub(super) fn destination_name(broker: &str, target: &Target) -> ObjectName {
    activemq_name(
        broker,
        &[("destinationType", target.family()), ("destinationName", target.key())],
    )
}

pub(super) fn subscription_name(broker: &str, of: &DurableSubscription) -> ObjectName {
    let consumer = format!("Durable({}:{})", of.client_id, of.name);
    let properties = [
        ("destinationType", "Topic"),
        ("destinationName", of.topic.as_str()),
        ("endpoint", "Consumer"),
        ("clientId", of.client_id.as_str()),
        ("consumerId", consumer.as_str()),
    ];
    activemq_name(broker, &properties)
}

/// The name of Artemis' broker, or of a queue with its address and routing type.
fn artemis_name(broker: &str, queue: Option<[&str; 3]>) -> ObjectName {
    let mut properties = vec![Property::new("broker", broker, true)];
    if let Some([address, routing_type, queue]) = queue {
        properties.extend([
            Property::new("component", "addresses", false),
            Property::new("address", address, true),
            Property::new("subcomponent", "queues", false),
            Property::new("routing-type", routing_type, true),
            Property::new("queue", queue, true),
        ]);
    }
    ObjectName { domain: ARTEMIS.to_owned(), properties, is_open: false }
}

/// Adds the MBeans of a destination that match. A queue is found at whatever address is asked for.
fn add_destination(
    pattern: &ObjectName,
    broker: &str,
    (target, statistics): &(Target, DestinationStatistics),
    found: &mut Vec<Bean>,
) {
    let name = destination_name(broker, target);
    if pattern.matches(&name) {
        found.push(Bean { name, attributes: attributes::of_destination(target, statistics) });
    }
    if let Target::Queue(queue) = target
        && pattern.matches_domain(ARTEMIS)
    {
        let given = |key| pattern.get(key).filter(|_| !pattern.is_pattern())?.literal();
        let (address, kind) = (given("address"), given("routing-type"));
        let place =
            [address.as_deref().unwrap_or(queue), kind.as_deref().unwrap_or("anycast"), queue];
        let name = artemis_name(broker, Some(place));
        if pattern.matches(&name) {
            found.push(Bean { name, attributes: attributes::of_artemis_queue(queue, statistics) });
        }
    }
}

/// The MBeans of a virtual host that match; it stops after more than `max`.
fn matching(pattern: &ObjectName, broker: &str, inventory: &Inventory, max: usize) -> Vec<Bean> {
    type Attributes = fn(&str, &Inventory) -> Map<String, Value>;
    let of_broker: [(ObjectName, Attributes); 3] = [
        (activemq_name(broker, &[]), attributes::of_broker),
        (activemq_name(broker, &[("service", "Health")]), attributes::of_health),
        (artemis_name(broker, None), attributes::of_artemis_broker),
    ];
    let of_broker = of_broker.into_iter().filter(|(name, _)| pattern.matches(name));
    let mut found: Vec<Bean> =
        of_broker.map(|(name, make)| Bean { name, attributes: make(broker, inventory) }).collect();
    for destination in crate::pace::each(inventory.queues.iter().chain(&inventory.topics)) {
        if found.len() <= max {
            add_destination(pattern, broker, destination, &mut found);
        }
    }
    for subscription in crate::pace::each(inventory.subscriptions.iter()) {
        let name = subscription_name(broker, subscription);
        if found.len() <= max && pattern.matches(&name) {
            found.push(Bean { name, attributes: attributes::of_subscription(subscription) });
        }
    }
    found
}

impl Registry {
    pub(super) fn new(api: Arc<Api>, caller: Caller) -> Registry {
        Registry { api, caller, inventories: HashMap::new(), found: 0, compared: 0 }
    }

    /// The MBeans that a name or pattern stands for.
    pub(super) async fn find(&mut self, name: &ObjectName) -> Result<Vec<Bean>, Failure> {
        let mut all = Vec::new();
        for (broker, vhost) in self.brokers(name).await? {
            let mut found = self.find_queue(name, &broker, &vhost).await?;
            if found.is_empty() && self.found <= FOUND_MAX && self.compared <= COMPARED_MAX {
                let inventory = self.inventory(vhost).await?;
                self.compared +=
                    inventory.queues.len() + inventory.topics.len() + inventory.subscriptions.len();
                let (name, max) = (name.clone(), FOUND_MAX - self.found);
                found = spawn_blocking(move || matching(&name, &broker, &inventory, max)).await?;
            }
            let values = found.iter().flat_map(|bean| bean.attributes.values());
            // Ten names take about as much memory as one MBean.
            self.found += found.len() + values.filter_map(Value::as_array).flatten().count() / 10;
            if self.found > FOUND_MAX || self.compared > COMPARED_MAX {
                return Err(Failure::invalid(format!(
                    "one HTTP request may read {FOUND_MAX} MBeans and search {COMPARED_MAX}: use \
                     narrower patterns, or fewer of them"
                )));
            }
            all.extend(found);
        }
        Ok(all)
    }

    /// The broker names that `name` can match, with their virtual hosts.
    async fn brokers(&self, name: &ObjectName) -> Result<Vec<(String, Arc<str>)>, Failure> {
        if !name.matches_domain(ACTIVEMQ) && !name.matches_domain(ARTEMIS) {
            return Ok(Vec::new());
        }
        let default = self.api.jms_vhost();
        let given =
            name.get("brokerName").or_else(|| name.get("broker")).and_then(Property::literal);
        let asked: Arc<str> = given.as_deref().unwrap_or(DEFAULT_NAME).into();
        let exists = Arc::clone(&asked);
        let is_vhost =
            self.api.inspect(move |leader| leader.dispatcher().has_vhost(&exists)).await?;
        let Some(given) = given else {
            let named = |vhost: Arc<str>| match vhost == default && !is_vhost {
                true => (DEFAULT_NAME.to_owned(), vhost),
                false => (vhost.to_string(), vhost),
            };
            return Ok(vhosts::seen_by(&self.caller, &self.api)
                .await?
                .into_iter()
                .map(named)
                .collect());
        };
        let vhost = if is_vhost { asked } else { default };
        if !self.caller.sees(&vhost).await {
            return Err(Failure::forbidden(format!(
                "the user may not access the virtual host '{vhost}': use the name of another one as \
                 the broker name"
            )));
        }
        Ok(vec![(given, vhost)])
    }

    /// The MBean of one queue, without reading all others.
    async fn find_queue(
        &self,
        name: &ObjectName,
        broker: &str,
        vhost: &Arc<str>,
    ) -> Result<Vec<Bean>, ApiError> {
        let queue = name.get("destinationName").or_else(|| name.get("queue"));
        let mut found = Vec::new();
        if let Some(queue) = queue.and_then(Property::literal).filter(|_| !name.is_pattern()) {
            let destinations = self.api.broker()?.destinations(Arc::clone(vhost));
            for queue in destinations.queues_named(&[queue.into()]).await? {
                add_destination(name, broker, &queue, &mut found);
            }
        }
        Ok(found)
    }

    async fn inventory(&mut self, vhost: Arc<str>) -> Result<Arc<Inventory>, ApiError> {
        if let Some(known) = self.inventories.get(&vhost) {
            return Ok(Arc::clone(known));
        }
        let destinations = self.api.broker()?.destinations(Arc::clone(&vhost));
        let inventory = Arc::new(Inventory {
            queues: destinations.queues(|_| true).await?,
            topics: destinations.topics(|_| true).await?,
            subscriptions: destinations.durable_subscriptions().await?,
            node: Node::read(&self.api).await?,
        });
        self.inventories.insert(vhost, Arc::clone(&inventory));
        Ok(inventory)
    }
}
