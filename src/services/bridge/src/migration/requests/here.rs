//! Reads a request's reply address, and finds the queues of this broker that a reply would reach.

use isthmus_broker::Topology;
use isthmus_contract::jms::{Destination, NAME_BYTES_MAX, percent_decoded};
use isthmus_model::advisory::TEMPORARY_TOPIC_PREFIX;
use isthmus_model::{BindingDef, Properties, QueueDef, Value};
use isthmus_mqtt::convert::properties::REPLY_TO_TOPIC;

use crate::migration::topics;

/// How AMQP 1.0 and STOMP clients of RabbitMQ begin the address of a queue.
const QUEUE_PREFIXES: [&str; 4] = ["/queues/", "/queue/", "/amq/queue/", "/reply-queue/"];

/// The definitions of a move's virtual host.
pub(super) struct Here<'a> {
    pub(super) topology: Topology,
    pub(super) vhost: &'a str,
}

pub(super) fn is_request(properties: &Properties) -> bool {
    properties.reply_to.is_some() || properties.headers.get(REPLY_TO_TOPIC).is_some()
}

fn parse(text: &str) -> Destination {
    if let Some(name) = QUEUE_PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)) {
        return Destination::queue(&percent_decoded(name));
    }
    match text.strip_prefix("/exchanges/") {
        Some(rest) => Destination::from_reply_to(&format!("/exchange/{rest}")),
        None => Destination::from_reply_to(text),
    }
}

impl Here<'_> {
    /// Where the reply to a message with these `properties` is sent.
    pub(super) fn reply_address(&self, properties: &Properties) -> Option<Destination> {
        if let Some(topic) = properties.headers.get(REPLY_TO_TOPIC).and_then(Value::as_str) {
            return Some(Destination::topic(topic));
        }
        let address = parse(properties.reply_to.as_deref()?);
        if !address.is_queue() || self.queue(&address.key).is_some() {
            return Some(address);
        }
        // Spring AMQP writes EXCHANGE/KEY.
        match address.key.split_once('/') {
            Some((exchange, key)) if self.topology.exchange(self.vhost, exchange).is_ok() => {
                Some(Destination::new(exchange, key))
            }
            _ => (1..=NAME_BYTES_MAX).contains(&address.key.len()).then_some(address),
        }
    }

    fn queue(&self, name: &str) -> Option<&QueueDef> {
        Some(&self.topology.queue(self.vhost, name).ok()?.def)
    }

    /// The bindings that a message to `address` may follow. Selectors and headers are ignored,
    /// because the reply does not exist yet.
    fn bindings(&self, address: &Destination) -> Vec<&BindingDef> {
        let Ok(exchange) = self.topology.exchange(self.vhost, &address.exchange) else {
            return Vec::new();
        };
        let all = self.topology.bindings_from(self.vhost, &address.exchange).into_iter().flatten();
        // A subscriber with a wildcard is not the owner of a temporary topic.
        let is_temporary = address.kind().is_temporary();
        all.filter(|it| !is_temporary || it.routing_key.starts_with(TEMPORARY_TOPIC_PREFIX))
            .filter(|it| topics::may_share(exchange.kind, &it.routing_key, &address.key))
            .collect()
    }

    /// The queues that a message to `address` reaches, also through other exchanges.
    pub(super) fn queues(&self, address: &Destination) -> Vec<&QueueDef> {
        if address.is_queue() {
            return Vec::from_iter(self.queue(&address.key));
        }
        let (mut queues, mut exchanges, mut at) = (Vec::new(), vec![&address.exchange], 0);
        while let Some(exchange) = exchanges.get(at) {
            at += 1;
            for binding in self.bindings(&Destination::new(exchange, &address.key)) {
                match &binding.destination {
                    isthmus_model::Destination::Queue(name) => queues.extend(self.queue(name)),
                    isthmus_model::Destination::Exchange(name) if exchanges.contains(&name) => {}
                    isthmus_model::Destination::Exchange(name) => exchanges.push(name),
                }
            }
        }
        queues
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_address_names_a_queue_or_a_routing_key() {
        for text in ["a b", "/queues/a%20b", "/reply-queue/a b", "/amq/queue/a b"] {
            assert_eq!(parse(text), Destination::queue("a b"));
        }
        for text in ["/topic/a", "/exchange/amq.topic/a", "/exchanges/amq.topic/a"] {
            assert_eq!(parse(text), Destination::topic("a"));
        }
    }
}
