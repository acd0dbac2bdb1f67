//! Destinations at which the broker itself answers.

use isthmus_model::{Command, Publish};

use super::{Destination, TOPIC_EXCHANGE};

/// What a message to one of ActiveMQ's management destinations asks for. No queue stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Browses or removes scheduled messages.
    Scheduler,
    /// Answers with statistics.
    Statistics,
}

impl Service {
    /// The service at an address. As in ActiveMQ, it may be named as a queue or as a topic.
    #[inline]
    pub fn at(exchange: &str, key: &str) -> Option<Service> {
        let name = key.strip_prefix("ActiveMQ.")?;
        if !matches!(exchange, "" | TOPIC_EXCHANGE) {
            return None;
        }
        if let Some(kind) = name.strip_prefix("Statistics.") {
            let mut kinds = ["Broker", "Destination", "Subscription"].into_iter();
            return kinds.any(|known| kind.starts_with(known)).then_some(Service::Statistics);
        }
        name.starts_with("Scheduler.Management").then_some(Service::Scheduler)
    }

    /// The service that `publish` addresses, if it is a single message.
    #[inline]
    pub fn of(publish: &Publish) -> Option<Service> {
        let (batch, [record]) = (&publish.batch, &publish.batch.records[..]) else { return None };
        if !record.routing_key.of(&batch.chunk).starts_with(b"ActiveMQ.") {
            return None;
        }
        Service::at(batch.exchange(record), batch.routing_key(record))
    }

    /// The command for what a client has sent. Sessions put each request into a batch of its own.
    #[inline]
    pub fn command(publish: Publish) -> Command {
        match Service::of(&publish) {
            None => Command::Publish(publish),
            // As in ActiveMQ, a request does not wait for its transaction.
            Some(_) => Command::Request(Publish { transaction: None, ..publish }),
        }
    }
}

impl Destination {
    /// The service that answers messages to it.
    #[inline]
    pub fn service(&self) -> Option<Service> {
        Service::at(&self.exchange, &self.key)
    }
}

/// Why a request cannot be part of a composite destination.
pub const SERVICE_IN_COMPOSITE: &str =
    "a management destination cannot be part of a composite destination: send to it separately";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_queues_or_topics() {
        let name = "ActiveMQ.Scheduler.Management";
        assert_eq!(Destination::queue(name).service(), Some(Service::Scheduler));
        assert_eq!(Destination::topic(name).service(), Some(Service::Scheduler));
        assert_eq!(Destination::new("orders", name).service(), None);
        assert_eq!(Destination::queue("ActiveMQ.DLQ").service(), None);
    }
}
