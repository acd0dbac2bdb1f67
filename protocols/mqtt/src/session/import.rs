//! The stored form of a persistent session that is imported from another broker.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_contract::SubscriptionDescription;
use isthmus_model::mqtt::Reserved;
use isthmus_model::{Lifetime, NOTE_VALUE_BYTES_MAX, Note, QueueDef, Span, TopologyChange};

use super::client_id::session_name;
use super::lanes::Lane;
use super::notes::{self, Options, StoredNote};
use super::{SessionConfig, claims};
use crate::codec::publish::{Outgoing, TopicName};
use crate::codec::topic::Filter;
use crate::codec::{Qos, RetainHandling, Version};
use crate::convert::stored::Message;
use crate::convert::topic::swapped_text;

const SUBSCRIPTION_ID_MAX: u32 = 268_435_455;

/// Collects the notes, queues and bindings that a client's own connection would have left.
pub struct SessionImport<'a> {
    config: &'a SessionConfig,
    /// The session's name.
    pub client: Arc<str>,
    subscriptions: Vec<(Box<str>, Options)>,
    in_flight: Vec<Note>,
}

impl<'a> SessionImport<'a> {
    /// An empty session.
    pub fn new(config: &'a SessionConfig, client_id: &str) -> SessionImport<'a> {
        let client = session_name(client_id);
        SessionImport { config, client, subscriptions: Vec::new(), in_flight: Vec::new() }
    }

    /// Whether `note` says that the client has not connected since the import.
    pub fn is_unused(note: &Note) -> bool {
        notes::read(note) == Some(StoredNote::Unused)
    }

    /// The exchange of a topic or filter.
    pub fn exchange_of(&self, topic: &str) -> &'a str {
        self.config.exchange_for(Reserved::of_topic(topic))
    }

    /// Adds a subscription. The caller checks permissions.
    ///
    /// # Errors
    /// Why the session cannot have it.
    pub fn subscribe(&mut self, wanted: SubscriptionDescription) -> Result<(), &'static str> {
        let SubscriptionDescription { filter, qos, no_local, retain_as_published, id, .. } = wanted;
        let parsed = Filter::parse(&filter).map_err(|_| "invalid topic filter")?;
        if parsed.group.is_some() || super::replays::is_replay(&filter) {
            return Err("shared subscriptions and replays cannot be imported");
        }
        if id.is_some_and(|id| !(1..=SUBSCRIPTION_ID_MAX).contains(&id)) {
            return Err("invalid subscription identifier");
        }
        if self.subscriptions.len() >= self.config.subscriptions_max {
            return Err("the session exceeds mqtt.subscriptions_max");
        }
        let qos = Qos::from_bits(qos).ok_or("invalid QoS")?;
        let retain_handling = RetainHandling::Send;
        let options =
            Options { qos, no_local, retain_as_published, retain_handling, id, is_queued: false };
        self.subscriptions.push((filter, options));
        Ok(())
    }

    fn matching(&self, topic: &str) -> impl Iterator<Item = &Options> {
        let all = self.subscriptions.iter();
        all.filter(move |(filter, _)| Filter { group: None, filter }.matches(topic)).map(|it| &it.1)
    }

    /// Whether a subscription matches `topic`.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        self.matching(topic).next().is_some()
    }

    /// Adds a QoS 2 publish of the client whose PUBREL is due.
    pub fn add_received(&mut self, packet_id: u16) {
        self.in_flight.push(notes::received(packet_id, None));
    }

    /// Adds a QoS 2 delivery whose PUBCOMP is due.
    pub fn add_released(&mut self, packet_id: u16) {
        self.in_flight.push(notes::recorded(packet_id, true));
    }

    /// Adds a QoS 2 delivery that is sent again with its packet identifier.
    ///
    /// # Errors
    /// If it does not fit into a note.
    pub fn add_sent(&mut self, packet_id: u16, message: &Message<'_>) -> Result<(), &'static str> {
        let ids = self.matching(message.topic).filter_map(|options| options.id);
        let (ids, key) = (Vec::from_iter(ids.take(u8::MAX.into())), swapped_text(message.topic));
        let outgoing = Outgoing {
            version: Version::V5,
            dup: true,
            qos: Qos::ExactlyOnce,
            retain: message.retain,
            topic: TopicName::RoutingKey(key.as_bytes()),
            packet_id,
            expiry_left_s: message.properties.message_expiry_s(),
            subscription_ids: &ids,
            properties: message.properties,
            chunk: &Bytes::copy_from_slice(message.payload),
            payload: Span::new(0, message.payload.len()),
        };
        let claim = claims::written(&outgoing, &key);
        if claim.len() > NOTE_VALUE_BYTES_MAX {
            return Err("it is too large to keep its packet identifier");
        }
        self.in_flight.push(notes::claimed(packet_id, Some(claim.into())));
        Ok(())
    }

    fn lanes(&self, has_messages: bool) -> impl Iterator<Item = Lane> {
        [Lane::Qos1, Lane::Qos1NoLocal].into_iter().filter(move |lane| {
            has_messages && *lane == Lane::Qos1
                || self.subscriptions.iter().any(|(_, options)| options.lane() == *lane)
        })
    }

    /// All its notes.
    pub fn notes(&self, has_messages: bool) -> Vec<Note> {
        let subscriptions = self.subscriptions.iter();
        (subscriptions.map(|(filter, options)| notes::subscription(filter, Some(*options))))
            .chain(self.lanes(has_messages).map(notes::lane))
            .chain(self.in_flight.iter().cloned())
            .chain([notes::unused(true)])
            .collect()
    }

    /// Its durable queues.
    pub fn queues(&self, has_messages: bool) -> Vec<QueueDef> {
        let def = |lane| self.config.lane_def(lane, &self.client, Lifetime::Durable);
        self.lanes(has_messages).map(def).collect()
    }

    /// Removes the subscriptions that are not in `notes`, because they were refused earlier.
    pub fn keep_stored(&mut self, notes: &[Note]) {
        let stored: HashSet<_> = notes.iter().map(|note| &note.key).collect();
        self.subscriptions.retain(|it| stored.contains(&notes::subscription(&it.0, None).key));
    }

    /// Its durable bindings. Those of QoS 0 are created when the client connects.
    pub fn bindings(&self) -> Vec<TopologyChange> {
        let all = self.subscriptions.iter().map(|(filter, options)| (filter, options.lane()));
        all.filter(|(_, lane)| lane.is_acknowledged())
            .map(|(filter, lane)| self.config.binding(filter, lane.queue(&self.client)))
            .map(TopologyChange::Bind)
            .collect()
    }

    /// The queue for a waiting message.
    pub fn queue_of(&self, topic: &str) -> Arc<str> {
        let lanes = self.matching(topic).map(Options::lane).filter(|lane| lane.is_acknowledged());
        lanes.min_by_key(|lane| lane.number()).unwrap_or(Lane::Qos1).queue(&self.client)
    }
}
