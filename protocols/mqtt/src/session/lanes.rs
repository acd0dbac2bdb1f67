//! The queues that belong to one session.
//!
//! A client receives through up to four queues, its *lanes*: one for QoS 0 and one for QoS 1 and 2,
//! and another one of each for subscriptions that exclude the client's own messages (No Local).
//! Lanes of QoS 1 and 2 last as long as the session. Lanes of QoS 0 end with the connection, and
//! drop messages that a slow client has no room for.

use std::sync::{Arc, LazyLock};

use isthmus_contract::{Attach, AttachMode, Credit, Token};
use isthmus_model::internal::{MQTT_NO_LOCAL_SUFFIX, MQTT_SESSION_PREFIX};
use isthmus_model::mqtt::Reserved;
use isthmus_model::{
    BindingDef, ConsumerId, Destination, Lifetime, Overflow, QueueDef, QueueOptions, SharedOptions,
    Table, WindowId, presence,
};

use super::{MqttSession, SessionConfig};
use crate::codec::Qos;
use crate::convert::topic::swapped_text;

/// The window that all deliveries share that the client acknowledges: see [`super::window`].
pub(super) const WINDOW: WindowId = WindowId(1);

/// A queue of the session's own; its number is its consumer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    Qos0,
    Qos1,
    Qos0NoLocal,
    Qos1NoLocal,
}

impl Lane {
    pub(super) const ALL: [Lane; 4] =
        [Lane::Qos0, Lane::Qos1, Lane::Qos0NoLocal, Lane::Qos1NoLocal];

    /// The lane of a subscription.
    pub(super) fn of(qos: Qos, no_local: bool) -> Lane {
        match (qos, no_local) {
            (Qos::AtMostOnce, false) => Lane::Qos0,
            (_, false) => Lane::Qos1,
            (Qos::AtMostOnce, true) => Lane::Qos0NoLocal,
            (_, true) => Lane::Qos1NoLocal,
        }
    }

    pub(super) fn number(self) -> u64 {
        self as u64
    }

    pub(super) fn from_number(number: u64) -> Option<Lane> {
        Lane::ALL.get(usize::try_from(number).ok()?).copied()
    }

    /// Whether what comes by it may be acknowledged.
    pub(super) fn is_acknowledged(self) -> bool {
        matches!(self, Lane::Qos1 | Lane::Qos1NoLocal)
    }

    fn is_no_local(self) -> bool {
        matches!(self, Lane::Qos0NoLocal | Lane::Qos1NoLocal)
    }

    fn suffix(self) -> &'static str {
        match self {
            Lane::Qos0 => "qos0",
            Lane::Qos1 => "qos1",
            Lane::Qos0NoLocal => "qos0.nolocal",
            Lane::Qos1NoLocal => MQTT_NO_LOCAL_SUFFIX,
        }
    }

    /// The name of this lane's queue for a client.
    pub(super) fn queue(self, client: &str) -> Arc<str> {
        format!("{MQTT_SESSION_PREFIX}{client}{}", self.suffix()).into()
    }

    /// The longest name of a queue is that of AMQP 0-9-1, 255 bytes; what is left of them for the
    /// client's identifier.
    pub(super) const CLIENT_ID_BYTES_MAX: usize =
        255 - MQTT_SESSION_PREFIX.len() - MQTT_NO_LOCAL_SUFFIX.len();
}

impl MqttSession {
    pub(super) fn lane_queue(&self, lane: Lane) -> Arc<str> {
        lane.queue(&self.client.id)
    }

    /// The queue of `lane`, as it is declared.
    pub(super) fn lane_def(&self, lane: Lane) -> QueueDef {
        let is_durable = lane.is_acknowledged() && self.client.lasts;
        let lifetime = if is_durable { Lifetime::Durable } else { Lifetime::Exclusive(self.id) };
        self.config.lane_def(lane, &self.client.id, lifetime)
    }

    /// How the session receives from `lane`.
    pub(super) fn lane_attach(&self, lane: Lane, token: Token) -> Attach {
        let queue = self.lane_queue(lane);
        let (mode, credit) = if lane.is_acknowledged() {
            (AttachMode::Consume, Credit::Window { limit: None, shared: Some(WINDOW) })
        } else {
            (AttachMode::ConsumeSettled, Credit::Unlimited)
        };
        Attach {
            token,
            consumer: ConsumerId(lane.number()),
            tag: queue.clone(),
            queue,
            mode,
            credit,
            lease_ms: None,
            exclusive: true,
            look: false,
            no_local: lane.is_no_local(),
            filter: None,
            arguments: Table::default(),
        }
    }

    /// The exchange that messages for `filter`, which has no share name, come from.
    pub(super) fn source_of(&self, filter: &str) -> &Arc<str> {
        self.exchange_for(Reserved::of_topic(filter))
    }

    pub(super) fn exchange_for(&self, reserved: Option<Reserved>) -> &Arc<str> {
        self.config.exchange_for(reserved)
    }

    pub(super) fn binding(&self, filter: &str, queue: Arc<str>) -> BindingDef {
        self.config.binding(filter, queue)
    }
}

impl SessionConfig {
    pub(super) fn lane_def(&self, lane: Lane, client: &str, lifetime: Lifetime) -> QueueDef {
        let (length_max, bytes_max, overflow) = if lane.is_acknowledged() {
            (self.queue_length_max, self.queue_bytes_max, self.queue_overflow)
        } else {
            (Some(self.qos0_length_max), Some(self.qos0_bytes_max), Overflow::DropHead)
        };
        QueueDef {
            name: lane.queue(client),
            lifetime,
            auto_delete: false,
            options: SharedOptions::from(QueueOptions {
                length_max,
                bytes_max,
                overflow,
                ..QueueOptions::default()
            }),
            arguments: Table::default(),
        }
    }

    pub(super) fn exchange_for(&self, reserved: Option<Reserved>) -> &Arc<str> {
        static PRESENCE: LazyLock<Arc<str>> = LazyLock::new(|| presence::EXCHANGE.into());
        match reserved {
            None => &self.exchange,
            Some(Reserved::System) => &self.system_exchange,
            Some(Reserved::Presence) => &PRESENCE,
        }
    }

    /// `filter`, which has no share name, as a binding of `queue`.
    pub(super) fn binding(&self, filter: &str, queue: Arc<str>) -> BindingDef {
        BindingDef {
            source: self.exchange_for(Reserved::of_topic(filter)).clone(),
            destination: Destination::Queue(queue),
            routing_key: swapped_text(filter).into(),
            arguments: Table::default(),
        }
    }
}
