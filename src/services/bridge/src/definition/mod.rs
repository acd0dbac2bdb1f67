//! What a bridge is to do: RabbitMQ's `shovel` parameter, with further protocols and keys.

mod addresses;
mod amqp10;
mod aws;
mod capabilities;
mod environment;
mod field_path;
mod fields;
pub(crate) mod http;
mod keys;
mod kinds;
mod lambda;
pub(crate) mod migration;
pub(crate) mod openwire;
mod rate;
mod read;
mod sharded;
mod stream;
mod template;
#[cfg(test)]
mod tests;
mod uri;

use std::time::Duration;

use isthmus_contract::jms;
use isthmus_model::Table;
use isthmus_mqtt::codec::Version;
use isthmus_selector::Selector;

pub(crate) use self::aws::{Bucket, Credentials, Overflow, Receiving, Sending, Service};
use self::capabilities::{DestinationCapabilities, SourceCapabilities};
pub(crate) use self::field_path::{FieldPath, Step};
pub(crate) use self::fields::{Rule, Treatment, Wanted};
pub use self::keys::Keys;
pub(crate) use self::keys::Spelling;
pub use self::kinds::EndKinds;
pub(crate) use self::lambda::{EventFormat, Invoking, Reports};
use self::migration::Migration;
pub(crate) use self::openwire::JmsSource;
use self::rate::RateLimit;
pub(crate) use self::sharded::{Partitioning, Polling, SuperStream};
pub(crate) use self::stream::{FilterValues, stream_argument};
pub(crate) use self::template::Template;
pub(crate) use self::uri::{AMQP, HTTP, MQTT, OPENWIRE, Password, Scheme, Uri, check_options};
use crate::discard::Discard;
use crate::extension::{DestinationFactory, SourceFactory};
use crate::pump::Goal;
pub(crate) use isthmus_model::stream::declares_stream;

/// A checked definition.
pub(crate) struct Definition {
    pub(crate) input: Input,
    pub(crate) output: Output,
    pub(crate) source: SourceCapabilities,
    pub(crate) destination: DestinationCapabilities,
    /// The start and the filter of a stream that is read over AMQP 1.0.
    pub(crate) link_arguments: Table,
    /// Unsettled messages at most.
    pub(crate) prefetch: u16,
    pub(crate) rate_limit: Option<RateLimit>,
    pub(crate) order: Order,
    /// How long a batch that is not full waits for more messages.
    pub(crate) linger: Duration,
    pub(crate) selector: Option<Selector>,
    /// Whether the source queue applies the selector and keeps the other messages.
    pub(crate) leaves_unselected: bool,
    pub(crate) changes: Changes,
    /// The limit of loop detection; 0 switches it off.
    pub(crate) hops: usize,
    /// Whether a user has chosen that limit.
    pub(crate) sets_hops: bool,
    pub(crate) unroutable: Unroutable,
    /// Whether it dead-letters a message whose recipient is absent or full.
    pub(crate) skips_recipients: bool,
    /// Whether it sends MQTT topics to SQS or SNS, whose messages have no field for the topic.
    pub(crate) adds_topic: bool,
    pub(crate) trusts_user_id: bool,
    pub(crate) dead_letter_queue: String,
    pub(crate) reconnect_delay: Option<Duration>,
    pub(crate) delete_after: Goal,
    pub(crate) lifetime: Option<Duration>,
    pub(crate) migration: Option<Migration>,
    /// The keys that say where it leads, without passwords.
    pub(crate) shown: Vec<(String, String)>,
}

/// The source.
pub(crate) enum Input {
    Local(Place, Consuming),
    Amqp091(Vec<Uri>, Consuming),
    /// With the address.
    Amqp10(Vec<Uri>, String),
    /// With topic filters.
    Mqtt(MqttServer, Vec<String>),
    OpenWire(Vec<Uri>, JmsSource),
    Sqs(Box<Service>, Receiving),
    Kinesis(Box<Service>, Polling),
    SuperStream(Place, SuperStream),
    /// Of a kind that another crate has added.
    Registered(Box<dyn SourceFactory>),
}

/// The destination. [`Changes`] gives each message its address there.
pub(crate) enum Output {
    Local(Place, Option<Queue>),
    Amqp091(Vec<Uri>, Option<Queue>),
    /// With the address, which is the same for all messages.
    Amqp10(Vec<Uri>, String),
    Mqtt(MqttServer),
    /// With the destination, if it is the same for all messages.
    OpenWire(Vec<Uri>, Option<jms::Destination>, openwire::MessageIds),
    Aws(Box<Service>, Sending),
    /// With the size limit of a record, if the definition sets one.
    Kinesis(Box<Service>, Option<u64>),
    Lambda(Box<Service>, Invoking),
    Http(Box<http::Api>),
    /// Of a kind that another crate has added.
    Registered(Box<dyn DestinationFactory>),
}

/// A virtual host of this broker.
pub(crate) struct Place {
    pub(crate) vhost: String,
    /// Who acts there, if not the bridge's owner.
    pub(crate) user: Option<String>,
}

/// A queue, which is declared if it is missing.
#[derive(Clone)]
pub(crate) struct Queue {
    pub(crate) name: String,
    pub(crate) arguments: Table,
    /// Whether to wait for it instead.
    pub(crate) is_predeclared: bool,
}

/// How a queue is consumed.
#[derive(Clone)]
pub(crate) struct Consuming {
    pub(crate) queue: Queue,
    /// Exchange and key, if the queue is the bridge's own.
    pub(crate) binding: Option<(String, String)>,
    pub(crate) tag: String,
    /// Tells the bridge from others in the queue's virtual host.
    pub(crate) own_name: String,
    pub(crate) arguments: Table,
}

/// An MQTT broker.
#[derive(Clone)]
pub(crate) struct MqttServer {
    pub(crate) uris: Vec<Uri>,
    pub(crate) version: Version,
    pub(crate) client_id: Option<String>,
}

/// Which messages may be under way together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Any. Brokers get one batch at a time, so they still get all messages in order.
    None,
    /// One batch for each group.
    Batch,
    /// One message for each group, so that a batch which fails in part reorders nothing.
    Strict,
}

/// What happens to a message that the destination routes to no queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unroutable {
    Hold,
    DeadLetter,
    Drop(Discard),
}

/// What is changed in each message.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) strip_prefix: String,
    pub(crate) exchange: Option<Template>,
    pub(crate) routing_key: Option<Template>,
    /// Whether the routing key for an exchange is written as an MQTT topic.
    pub(crate) has_topic: bool,
    /// Whether the routing key is `dest-queue` with variables. Such a queue is never declared.
    pub(crate) has_queue_template: bool,
    pub(crate) group: Option<Template>,
    /// Set if the destination has shards.
    pub(crate) partitioning: Option<Partitioning>,
    /// What happens to the fields of the body.
    pub(crate) fields: Option<Rule>,
    /// What templates read from the body.
    pub(crate) wanted: Option<Wanted>,
    pub(crate) removed_headers: Vec<String>,
    pub(crate) text_headers: Vec<(String, Template)>,
    pub(crate) other_headers: Table,
    pub(crate) properties: Table,
    pub(crate) adds_forward_headers: bool,
    pub(crate) adds_timestamp: bool,
    /// Whether the header `CC` stays although the routing key is replaced.
    pub(crate) keeps_cc: bool,
}

impl Changes {
    /// The destination exchange, if it is the same for all messages.
    pub(crate) fn fixed_exchange(&self) -> Option<&str> {
        self.exchange.as_ref()?.constant()
    }
}

impl Output {
    pub(crate) fn service(&self) -> Option<&Service> {
        match self {
            Output::Aws(service, _) | Output::Kinesis(service, _) | Output::Lambda(service, _) => {
                Some(service)
            }
            _ => None,
        }
    }
}

impl Input {
    pub(crate) fn service(&self) -> Option<&Service> {
        match self {
            Input::Sqs(service, _) | Input::Kinesis(service, _) => Some(service),
            _ => None,
        }
    }

    /// The name of the queue, if it is one.
    pub(crate) fn queue_name(&self) -> Option<&str> {
        match self {
            Input::Local(_, from) | Input::Amqp091(_, from) => Some(&from.queue.name),
            Input::Amqp10(_, address) => address.rsplit('/').next(),
            Input::Sqs(service, _) | Input::Kinesis(service, _) => {
                service.resource.rsplit('/').next()
            }
            Input::SuperStream(_, from) => Some(&from.name),
            Input::OpenWire(_, JmsSource::Queue(from)) => Some(&from.destination),
            Input::Mqtt(..) | Input::OpenWire(..) | Input::Registered(_) => None,
        }
    }

    /// Whether a function gets its messages as an SQS client receives them, and not by a consumer.
    /// Only a consumer has a selector and arguments.
    pub(crate) fn can_lease(&self, leaves_unselected: bool) -> bool {
        matches!(self, Input::Local(_, from) if from.arguments.is_empty()) && !leaves_unselected
    }

    /// Whether the bridge gets copies of messages, instead of emptying somebody's queue.
    pub(crate) fn subscribes(&self) -> bool {
        matches!(self, Input::Mqtt(..) | Input::OpenWire(_, JmsSource::Topic(_)))
            || matches!(self, Input::Amqp10(_, address) if crate::amqp10::source::is_topic(address))
            || self.binding().is_some()
    }

    /// Whether it subscribes, and no longer to everything that `old` did.
    pub(crate) fn replaces_subscription(&self, old: &Input) -> bool {
        match (self, old) {
            (Input::Mqtt(_, new), Input::Mqtt(_, old)) => {
                !old.iter().all(|topic| new.contains(topic))
            }
            _ => self.binding().zip(old.binding()).is_some_and(|(new, old)| new != old),
        }
    }

    /// Whether the other broker would discard the durable subscription of `old` for this one.
    pub(crate) fn discards_subscription(&self, old: &Input) -> bool {
        use JmsSource::Topic;
        let differs = match (self, old) {
            (Input::Amqp10(_, new), Input::Amqp10(_, old)) => new != old,
            (Input::OpenWire(_, Topic(new)), Input::OpenWire(_, Topic(old))) => new != old,
            _ => false,
        };
        differs && self.subscribes() && old.subscribes()
    }

    /// The exchange and the key that the bridge's own queue is bound with.
    pub(crate) fn binding(&self) -> Option<&(String, String)> {
        match self {
            Input::Local(_, from) | Input::Amqp091(_, from) => from.binding.as_ref(),
            _ => None,
        }
    }
}

impl Definition {
    /// One of the keys that say where it leads.
    pub(crate) fn shown(&self, key: &str) -> Option<&str> {
        self.shown.iter().find(|(name, _)| name == key).map(|(_, text)| text.as_str())
    }

    /// Whether it is asked to change headers or properties.
    pub(crate) fn changes_content(&self) -> bool {
        let changes = &self.changes;
        self.hops > 0
            || changes.adds_forward_headers
            || changes.adds_timestamp
            || !(changes.removed_headers.is_empty() && changes.text_headers.is_empty())
            || !(changes.other_headers.is_empty() && changes.properties.is_empty())
    }

    /// The queues or streams between which it moves messages, each as its place and its name.
    pub(crate) fn queues(&self) -> Option<[(String, String); 2]> {
        let remote = |uris: &[Uri]| {
            let uri = uris.first()?;
            Some(format!("{}/{}", uri.origin(), uri.amqp10_vhost()))
        };
        // Exchanges have names of their own.
        let exchange = |place: &Place, name: &str| (format!("{}\n", place.vhost), name.to_owned());
        let from = match &self.input {
            Input::SuperStream(place, from) => exchange(place, &from.name),
            Input::Local(place, from) => (place.vhost.clone(), from.queue.name.clone()),
            Input::Amqp091(uris, from) => (remote(uris)?, from.queue.name.clone()),
            Input::Amqp10(uris, address) => (remote(uris)?, address.clone()),
            Input::OpenWire(uris, JmsSource::Queue(from)) if from.selector.is_none() => {
                (remote(uris)?, from.destination.clone())
            }
            Input::Sqs(service, _) | Input::Kinesis(service, _) => {
                (service.endpoint.origin(), service.resource.clone())
            }
            _ => return None,
        };
        let to = match &self.output {
            Output::Local(place, Some(queue)) => (place.vhost.clone(), queue.name.clone()),
            Output::Amqp091(uris, Some(queue)) => (remote(uris)?, queue.name.clone()),
            Output::Amqp10(uris, address) => (remote(uris)?, address.clone()),
            Output::OpenWire(uris, Some(to), _) if to.is_queue() => (remote(uris)?, to.name()),
            Output::Local(place, None) => exchange(place, self.changes.fixed_exchange()?),
            Output::Aws(service, _) | Output::Kinesis(service, _) => {
                (service.endpoint.origin(), service.resource.clone())
            }
            _ => return None,
        };
        Some([from, to])
    }

    /// Refuses a bridge that cannot work beside `others`.
    pub(crate) fn check_beside(&self, others: &[Definition]) -> Result<(), String> {
        self.check_loop(others).and_then(|()| self.check_replies(others))
    }

    /// Refuses a bridge that, together with `others`, would move all messages of a queue in a circle.
    pub(crate) fn check_loop(&self, others: &[Definition]) -> Result<(), String> {
        let edge = |each: &Definition| each.queues().filter(|_| each.selector.is_none());
        let Some([start, next]) = edge(self) else { return Ok(()) };
        let mut edges: Vec<_> = others.iter().filter_map(edge).collect();
        let mut reached = vec![next];
        while let Some(queue) = reached.pop() {
            if queue == start {
                return Err(format!(
                    "other bridges would move its messages back to '{}'; pause or delete one of them first",
                    start.1
                ));
            }
            reached.extend(edges.extract_if(.., |[from, _]| *from == queue).map(|[_, to]| to));
        }
        Ok(())
    }

    /// The URIs of the other brokers that it connects to.
    pub(crate) fn uris(&self) -> impl Iterator<Item = &Uri> {
        let from = match &self.input {
            Input::Amqp091(uris, _)
            | Input::Amqp10(uris, _)
            | Input::OpenWire(uris, _)
            | Input::Mqtt(MqttServer { uris, .. }, _) => uris.as_slice(),
            _ => &[],
        };
        let to = match &self.output {
            Output::Amqp091(uris, _)
            | Output::Amqp10(uris, _)
            | Output::OpenWire(uris, ..)
            | Output::Mqtt(MqttServer { uris, .. }) => uris.as_slice(),
            _ => &[],
        };
        from.iter().chain(to).chain(self.migration.iter().flat_map(|it| &it.management))
    }
}
