//! MQTT 3.1, 3.1.1 and 5.0.

use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::MqttMapping;
use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_broker::DeliveryChecks;
use isthmus_contract::Session;
use isthmus_contract::model::{
    Batch, EncodingId, Encodings, NEVER_EXPIRES, RecordFlags, SessionId, Time,
};
use isthmus_front::first::FirstBytes;
use isthmus_front::frames::Payload;
use isthmus_front::upgrade::Subprotocol;
use isthmus_model::internal::{MQTT_SESSION_PREFIX, MQTT_SHARED_PREFIX};
use isthmus_mqtt::codec::topic::Filter;
use isthmus_mqtt::convert::stored::Head;
use isthmus_mqtt::convert::topic::swapped_text;
use isthmus_mqtt::{MqttEncoding, MqttSession, OwnConfig, SessionConfig};

use super::{ListenerPair, NewClient, Protocol};
use crate::config::{Config, Nodes};

/// The exchange of each virtual host by which the broker tells MQTT clients of itself: that of the
/// `$SYS` topics.
pub(crate) const SYSTEM_EXCHANGE: &str = "amq.mqtt.system";

/// Its listeners.
pub(crate) const MQTT: ListenerPair =
    ListenerPair::new(("mqtt", 1883), ("mqtts", 8883), "MQTT 3.1, 3.1.1 and 5.0");

pub(super) const ROW: Protocol = Protocol {
    name: "mqtt",
    listeners: Some(MQTT),
    // The first byte of a CONNECT (MQTT 5.0, section 3.1.1), and of one of 3.1 with QoS 1.
    first_bytes: &[FirstBytes::word(b"\x10"), FirstBytes::word(b"\x12")],
    // AWS's IoT device SDKs send the second name on port 443.
    alpn: &["mqtt", "x-amzn-mqtt-ca"],
    subprotocols: &[
        // [MQTT-6.0.0-3], and the name that clients of version 3.1 know.
        Subprotocol { name: "mqtt", payload: Payload::Bytes },
        Subprotocol { name: "mqttv3.1", payload: Payload::Bytes },
    ],
    encoding: (EncodingId::MQTT, &MqttEncoding),
    can_refer: true,
    relayed_as: Some(RelayProtocol::Mqtt),
    sessions: |config, encodings| {
        // Sessions share what is the same for all: there may be hundreds of thousands.
        let shared = Arc::new(mqtt_settings(config, encodings));
        let servers =
            Servers { plain: config.mqtt.servers.clone(), tls: config.mqtt.tls_servers.clone() };
        Arc::new(move |client, now| match client.refer_to {
            Some(leader) => refer(&shared, &servers, client, leader, now),
            None => {
                let own = OwnConfig {
                    id: client.id,
                    connect_timeout: client.handshake_timeout,
                    has_certificate: client.has_certificate,
                    allows_anonymous: client.allows_anonymous,
                    name_secret: client.name_secret,
                };
                Box::new(
                    MqttSession::sharing(Arc::clone(&shared), own, now)
                        .with_vhosts(Arc::clone(client.vhosts))
                        .with_default_vhost(client.default_vhost),
                )
            }
        })
    },
};

/// What `mqtt.authorize_deliveries` asks of the broker.
pub(crate) fn delivery_checks(config: &Config) -> Option<DeliveryChecks> {
    config.mqtt.authorize_deliveries.then(|| DeliveryChecks {
        exchanges: vec![config.mqtt.exchange.clone(), SYSTEM_EXCHANGE.to_owned()],
        queue_prefixes: &[MQTT_SESSION_PREFIX, MQTT_SHARED_PREFIX],
    })
}

/// Where clients reach the nodes of a cluster.
struct Servers {
    plain: Nodes,
    tls: Nodes,
}

/// A session that refuses its client, with a Server Reference to the leader if one is configured.
fn refer(
    shared: &SessionConfig,
    servers: &Servers,
    client: NewClient,
    leader: u16,
    now: Time,
) -> Box<dyn Session> {
    let servers = if client.is_tls { &servers.tls } else { &servers.plain };
    let server = servers.0.iter().find(|node| node.number == leader);
    let reference = server.map(|node| node.addr.to_string()).unwrap_or_default();
    let config = SessionConfig {
        id: client.id,
        connect_timeout: client.handshake_timeout,
        elsewhere: Some(reference.into()),
        ..shared.clone()
    };
    Box::new(MqttSession::new(config, now))
}

pub(crate) fn mqtt_settings(config: &Config, encodings: Encodings) -> SessionConfig {
    let u16_of = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
    let u32_of = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
    let settings = &config.mqtt;
    let bytes_max = settings.packet_bytes_max.0.min(config.limits.message_bytes_max.0);
    SessionConfig {
        vhost: config.vhost_or_default(&settings.vhost).into(),
        exchange: settings.exchange.as_str().into(),
        system_exchange: SYSTEM_EXCHANGE.into(),
        anonymous_fallback: config.auth.anonymous_fallback,
        prefers_certificate: settings.prefer_certificate,
        packet_bytes_max: u32_of(bytes_max),
        payload_bytes_max: u32_of(settings.payload_bytes_max.0),
        acknowledges_forbidden: settings.acknowledge_forbidden,
        queues_qos0_subscriptions: settings.queue_qos0_subscriptions,
        connect_bytes_max: u32_of(settings.connect_bytes_max.0.min(bytes_max)),
        keep_alive_s_max: u16::try_from(settings.keep_alive_max.0.as_secs()).unwrap_or(u16::MAX),
        session_expiry_ms_max: settings.session_expiry_max.0.map_or(NEVER_EXPIRES, millis),
        subscriptions_max: settings.subscriptions_max as usize,
        inflight_max: u16_of(settings.inflight_max),
        receive_max: u16_of(settings.receive_max),
        topic_alias_max: u16_of(settings.topic_alias_max),
        response_information: settings.response_information.as_str().into(),
        queue_length_max: Some(settings.queue_messages_max.into()).filter(|max| *max > 0),
        queue_bytes_max: Some(settings.queue_bytes_max.0).filter(|max| *max > 0),
        queue_overflow: settings.queue_overflow.declared(),
        qos0_length_max: settings.qos0_messages_max.into(),
        qos0_bytes_max: settings.qos0_bytes_max.0,
        shared_expires_ms: millis(settings.shared_expires.0),
        encodings,
        ..SessionConfig::new(SessionId(0))
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// How the management API shows MQTT clients and retained messages.
pub(crate) fn mqtt_mapping(config: &Config) -> MqttMapping {
    MqttMapping {
        exchange: config.mqtt.exchange.as_str().into(),
        system_exchange: SYSTEM_EXCHANGE.into(),
        authorizes_deliveries: config.mqtt.authorize_deliveries,
        swap: swapped_text,
        matches: |filter, topic| Filter::parse(filter).is_ok_and(|filter| filter.matches(topic)),
        is_filter: |filter| Filter::parse(filter).is_ok(),
        qos,
        stored_subscription: isthmus_mqtt::stored_subscription,
        own_queues: isthmus_mqtt::own_queues,
        shared_queue: isthmus_mqtt::shared_queue,
    }
}

/// The QoS of a batch's first message. A persistent message of another protocol has QoS 1.
fn qos(batch: &Batch) -> u8 {
    let record = &batch.records[0];
    let head = (batch.encoding == EncodingId::MQTT).then(|| Head::read(batch.head(record)));
    head.flatten().map_or(u8::from(record.flags.has(RecordFlags::DURABLE)), |head| head.qos.bits())
}
