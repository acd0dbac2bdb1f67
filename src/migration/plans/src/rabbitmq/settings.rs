//! Limits, alarms and protocol options.

use super::plugins::is_enabled;
use super::source::{Source, is_name};
use crate::conf::{Entry, Limit};
use crate::{Outcome, Plan};

const CENTURY_S: i64 = 36_500 * 86_400;
const DECADE_MS: i64 = 3650 * 86_400_000;

/// Where the lowest value is not 0, RabbitMQ's 0 is no limit.
const LIMITS: [(&str, Limit); 21] = [
    ("heartbeat", Limit("amqp.heartbeat", 0..=65_535, "s")),
    ("frame_max", Limit("limits.frame_bytes_max", 4096..=16 << 20, "")),
    ("initial_frame_max", Limit("amqp.initial_frame_bytes_max", 4096..=128 << 10, "")),
    ("channel_max", Limit("limits.channels_max", 1..=65_535, "")),
    ("max_channels", Limit("limits.channels_max", 1..=65_535, "")),
    ("max_channels_per_connection", Limit("limits.channels_max", 1..=65_535, "")),
    ("connection_max", Limit("limits.connections_max", 1..=1_000_000, "")),
    ("max_connections", Limit("limits.connections_max", 1..=1_000_000, "")),
    ("consumer_timeout", Limit("amqp.consumer_timeout", 0..=DECADE_MS, "ms")),
    ("max_message_size", Limit("limits.message_bytes_max", 1024..=512 << 20, "")),
    ("handshake_timeout", Limit("limits.handshake_timeout", 100..=300_000, "ms")),
    ("ssl_handshake_timeout", Limit("tls.handshake_timeout", 100..=60_000, "ms")),
    ("mqtt.prefetch", Limit("mqtt.inflight_max", 1..=65_535, "")),
    ("mqtt.subscription_ttl", Limit("mqtt.session_expiry_max", 0..=CENTURY_S, "s")),
    (
        "mqtt.max_session_expiry_interval_seconds",
        Limit("mqtt.session_expiry_max", 0..=CENTURY_S, "s"),
    ),
    ("mqtt.max_packet_size_authenticated", Limit("mqtt.packet_bytes_max", 1024..=16 << 20, "")),
    ("mqtt.topic_alias_maximum", Limit("mqtt.topic_alias_max", 0..=65_535, "")),
    ("stream.frame_max", Limit("stream.frame_bytes_max", 4096..=16 << 20, "")),
    ("stream.heartbeat", Limit("stream.heartbeat", 0..=65_535, "s")),
    ("stream.advertised_port", Limit("stream.advertised_port", 0..=65_535, "")),
    ("stream.advertised_tls_port", Limit("stream.advertised_tls_port", 0..=65_535, "")),
];

const NAMES: [(&str, &str); 5] = [
    ("default_vhost", "amqp.default_vhost"),
    ("mqtt.vhost", "mqtt.vhost"),
    ("mqtt.exchange", "mqtt.exchange"),
    ("stomp.default_vhost", "stomp.vhost"),
    ("stream.advertised_host", "stream.advertised_host"),
];

pub(super) const EVENT_EXCHANGE: &str = "amq.rabbitmq.event";
const EVENT_VHOST: (&str, &str) = ("event_exchange.vhost", "amqp.event_exchange_vhost");

/// The virtual host of `amq.rabbitmq.event`, if its plugin is enabled.
pub(super) fn event_vhost(source: &Source) -> Option<&str> {
    let named = source.get(EVENT_VHOST.0).and_then(|entry| entry.text());
    super::plugins::is_enabled(source, "event_exchange")
        .then(|| named.unwrap_or(source.default_vhost()))
}

/// The type of queues that neither have one nor get one from their virtual host, unless it is classic.
pub(super) fn default_queue_type(source: &Source) -> Option<&'static str> {
    let entry = source.get("default_queue_type")?;
    // `advanced.config` can name the type's module.
    let kind = entry.parsed("classic, quorum or stream", |text| {
        let name = text.trim_start_matches("rabbit_").trim_end_matches("_queue");
        ["classic", "quorum", "stream"].into_iter().find(|kind| *kind == name)
    })?;
    entry.say(Outcome::Same, "becomes amqp.default_queue_type");
    (kind != "classic").then_some(kind)
}

pub(super) fn plan(source: &Source, plan: &mut Plan) {
    defaults(source, plan);
    if let Some(kind) = default_queue_type(source) {
        plan.set("amqp.default_queue_type", kind);
    }
    let relaxed = source.get("quorum_queue.property_equivalence.relaxed_checks_on_redeclaration");
    if let Some(entry) = relaxed {
        entry.set(plan, "amqp.relaxed_quorum_redeclaration", entry.flag() == Some(true));
    }
    for (key, limit) in &LIMITS {
        let Some(entry) = source.get(key) else { continue };
        let number = match entry.text() {
            Some("infinity" | "undefined" | "false") if *key == "consumer_timeout" => Some(0),
            Some("infinity" | "undefined") => Some(i64::MAX),
            Some("0") if *limit.1.start() > 0 => Some(i64::MAX),
            _ if *key == "mqtt.subscription_ttl" => entry.number().map(|ms| ms / 1000),
            _ => entry.number(),
        };
        if let Some(number) = number {
            entry.set_limit(plan, limit, number);
        }
    }
    // MQTT and STOMP do not follow RabbitMQ's `default_vhost`.
    if source.default_vhost() != "/" {
        plan.set("mqtt.vhost", "/");
        plan.set("stomp.vhost", "/");
    }
    let has_events = event_vhost(source).is_some();
    if has_events && source.get(EVENT_VHOST.0).is_none() {
        plan.set(EVENT_VHOST.1, source.default_vhost());
    }
    for (key, setting) in NAMES.into_iter().chain(has_events.then_some(EVENT_VHOST)) {
        if let Some(entry) = source.get(key)
            && let Some(name) =
                entry.parsed("a name", |text| Some(text).filter(|text| is_name(text)))
        {
            entry.set(plan, setting, name);
        }
    }
    for prefix in ["", "mqtt.", "stomp.", "web_mqtt.", "web_stomp."] {
        match source.get(&format!("{prefix}proxy_protocol")) {
            Some(entry) if entry.flag() == Some(false) => {
                entry.say(Outcome::Same, "is off by default")
            }
            Some(entry) => {
                entry.say(Outcome::Manual, "list the proxies in listeners.proxy_protocol_from")
            }
            None => {}
        }
    }
    alarms(source, plan);
    log_level(source, plan);
}

/// What differs although no key is set.
fn defaults(source: &Source, plan: &mut Plan) {
    plan.set("auth.subscription_permissions", true);
    super::queues::keep_rules(source, plan);
    if is_enabled(source, "stomp") || is_enabled(source, "web_stomp") {
        let detail = "is not verified, so STOMP consumers must not trust it";
        plan.note(Outcome::Changed, source.origin.clone(), "STOMP's user-id header", detail);
    }
    if is_enabled(source, "mqtt") {
        plan.set("mqtt.queue_qos0_messages", true);
        plan.set("mqtt.inflight_max", 10);
        let detail = "collect no messages while their client is offline; use QoS 1 for that";
        plan.note(Outcome::Changed, source.origin.clone(), "MQTT subscriptions with QoS 0", detail);
        let keys = ["mqtt.subscription_ttl", "mqtt.max_session_expiry_interval_seconds"];
        if keys.iter().all(|key| source.get(key).is_none()) {
            let detail =
                "can last longer than RabbitMQ's default of one day; see mqtt.session_expiry_max";
            plan.note(Outcome::Changed, source.origin.clone(), "MQTT sessions", detail);
        }
    }
}

fn alarms(source: &Source, plan: &mut Plan) {
    const MEMORY: Limit = Limit("alarms.memory", 16 << 20..=1 << 60, " B");
    let size =
        |key| source.get(key).and_then(|entry| Some((entry, entry.parsed("a size", bytes)?)));
    let relative = source.get("vm_memory_high_watermark.relative");
    let fraction = |entry: &Entry| {
        entry.parsed("0.01 to 1.0", |text| text.parse().ok().filter(|n| (0.01..=1.0).contains(n)))
    };
    let ratio: Option<f64> = relative.and_then(fraction);
    if let Some((entry, bytes)) = size("vm_memory_high_watermark.absolute") {
        entry.set_limit(plan, &MEMORY, bytes);
    } else if let Some((entry, total)) = size("total_memory_available_override_value") {
        for entry in [Some(entry), relative].into_iter().flatten() {
            entry.set_limit(plan, &MEMORY, (total as f64 * ratio.unwrap_or(0.4)) as i64);
        }
    } else if let Some((entry, ratio)) = relative.zip(ratio) {
        entry.set(plan, MEMORY.0, ratio);
    }
    if let Some((entry, bytes)) = size("disk_free_limit.absolute") {
        entry.set_limit(plan, &Limit("alarms.disk_free", 0..=1 << 60, " B"), bytes);
    }
}

/// `MB` is decimal; `MiB`, `Mi` and `M` are binary.
fn bytes(text: &str) -> Option<i64> {
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = unit.trim().to_ascii_lowercase();
    let factor = match unit.split_at_checked(1) {
        None => 1,
        Some((letter, rest @ ("" | "b" | "i" | "ib"))) => {
            let base: i64 = if rest == "b" { 1000 } else { 1024 };
            base.pow(u32::try_from("kmgt".find(letter)? + 1).ok()?)
        }
        Some(_) => return None,
    };
    number.parse::<i64>().ok()?.checked_mul(factor)
}

fn log_level(source: &Source, plan: &mut Plan) {
    let keys = ["log.console.level", "log.file.level", "log.default.level"];
    let Some(entry) = keys.into_iter().find_map(|key| source.get(key)) else { return };
    let level = entry.parsed("a log level", |text| match text {
        "debug" | "info" | "error" => Some(text),
        "notice" => Some("info"),
        "warning" => Some("warn"),
        "critical" | "alert" | "emergency" => Some("error"),
        "none" => Some("off"),
        _ => None,
    });
    if let Some(level) = level {
        entry.set(plan, "log.level", level);
    }
}
