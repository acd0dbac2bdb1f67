//! The keys of MQTT, STOMP, OpenWire and the stream protocol.

use std::time::Duration;

use super::{Key, checked, empty_or, plain, ranged, vhost_name};
use crate::config::mqtt::topic_prefix;
use crate::config::stream::advertised_host;
use crate::config::{ByteSize, TimeSpan};

pub(super) fn mqtt_keys() -> Vec<Key> {
    vec![
        checked("mqtt.vhost", |c| &mut c.mqtt.vhost, |name| empty_or(name, vhost_name)),
        checked("mqtt.exchange", |c| &mut c.mqtt.exchange, |name| vhost_name(name)),
        plain("mqtt.authorize_deliveries", |c| &mut c.mqtt.authorize_deliveries),
        ranged(
            "mqtt.packet_bytes_max",
            |c| &mut c.mqtt.packet_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(16),
        ),
        ranged(
            "mqtt.connect_bytes_max",
            |c| &mut c.mqtt.connect_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(1),
        ),
        ranged("mqtt.topic_alias_max", |c| &mut c.mqtt.topic_alias_max, 0..=65_535),
        ranged("mqtt.inflight_max", |c| &mut c.mqtt.inflight_max, 1..=65_535),
        ranged("mqtt.receive_max", |c| &mut c.mqtt.receive_max, 1..=65_535),
        ranged("mqtt.subscriptions_max", |c| &mut c.mqtt.subscriptions_max, 1..=1_000_000),
        checked("mqtt.keep_alive_max", |c| &mut c.mqtt.keep_alive_max, |span| keep_alive(*span)),
        plain("mqtt.session_expiry_max", |c| &mut c.mqtt.session_expiry_max),
        ranged("mqtt.queue_messages_max", |c| &mut c.mqtt.queue_messages_max, 1..=1_000_000_000),
        ranged(
            "mqtt.queue_bytes_max",
            |c| &mut c.mqtt.queue_bytes_max,
            ByteSize::kib(1)..=ByteSize::gib(1024),
        ),
        plain("mqtt.queue_overflow", |c| &mut c.mqtt.queue_overflow),
        ranged("mqtt.qos0_messages_max", |c| &mut c.mqtt.qos0_messages_max, 1..=10_000_000),
        ranged(
            "mqtt.qos0_bytes_max",
            |c| &mut c.mqtt.qos0_bytes_max,
            ByteSize::kib(1)..=ByteSize::gib(16),
        ),
        ranged(
            "mqtt.shared_expires",
            |c| &mut c.mqtt.shared_expires,
            TimeSpan::secs(1)..=TimeSpan::secs(365 * 86_400),
        ),
        checked(
            "mqtt.response_information",
            |c| &mut c.mqtt.response_information,
            |text| topic_prefix(text),
        ),
        plain("mqtt.sys_interval", |c| &mut c.mqtt.sys_interval),
        plain("mqtt.servers", |c| &mut c.mqtt.servers),
        plain("mqtt.tls_servers", |c| &mut c.mqtt.tls_servers),
    ]
}

pub(super) fn stomp_keys() -> Vec<Key> {
    vec![
        checked("stomp.vhost", |c| &mut c.stomp.vhost, |name| empty_or(name, vhost_name)),
        plain("stomp.host_is_vhost", |c| &mut c.stomp.host_is_vhost),
        ranged(
            "stomp.body_bytes_max",
            |c| &mut c.stomp.body_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(16),
        ),
        ranged("stomp.subscriptions_max", |c| &mut c.stomp.subscriptions_max, 1..=1_000_000),
    ]
}

pub(super) fn openwire_keys() -> Vec<Key> {
    vec![
        checked("openwire.vhost", |c| &mut c.openwire.vhost, |name| empty_or(name, vhost_name)),
        ranged("openwire.consumers_max", |c| &mut c.openwire.consumers_max, 2..=1_000_000),
        plain("openwire.cron_time_zone", |c| &mut c.openwire.cron_time_zone),
        ranged(
            "openwire.idle_connections_max",
            |c| &mut c.openwire.idle_connections_max,
            0..=1_000_000,
        ),
        plain("openwire.prioritized_messages", |c| &mut c.openwire.prioritized_messages),
        plain("openwire.populate_user_id", |c| &mut c.openwire.populate_user_id),
    ]
}

pub(super) fn stream_keys() -> Vec<Key> {
    vec![
        checked(
            "stream.advertised_host",
            |c| &mut c.stream.advertised_host,
            |host| advertised_host(host),
        ),
        ranged("stream.advertised_port", |c| &mut c.stream.advertised_port, 0..=65_535),
        ranged("stream.advertised_tls_port", |c| &mut c.stream.advertised_tls_port, 0..=65_535),
        ranged(
            "stream.frame_bytes_max",
            |c| &mut c.stream.frame_bytes_max,
            ByteSize::kib(4)..=ByteSize::mib(16),
        ),
        checked("stream.heartbeat", |c| &mut c.stream.heartbeat, |span| keep_alive(*span)),
    ]
}

/// Whole seconds in 16 bits, as MQTT sends its keep alive.
fn keep_alive(span: TimeSpan) -> Result<(), String> {
    let (secs, max) = (span.0.as_secs(), u64::from(u16::MAX));
    if span.0 == Duration::from_secs(secs) && secs <= max {
        Ok(())
    } else {
        Err(format!("must be whole seconds from 0s to {max}s, not {span}"))
    }
}
