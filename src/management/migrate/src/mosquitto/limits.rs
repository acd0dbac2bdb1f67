//! Limits and intervals.

use crate::conf::{Entry, Limit, last};
use crate::{Outcome, Plan};

/// Mosquitto's 0 is no limit.
const LIMITS: [(&str, Limit); 3] = [
    ("max_inflight_messages", Limit("mqtt.inflight_max", 1..=65_535, "")),
    ("max_packet_size", Limit("mqtt.packet_bytes_max", 1024..=16 << 20, "")),
    ("global_max_connections", Limit("limits.connections_max", 1..=1_000_000, "")),
];

/// The default of `max_inflight_messages`.
const INFLIGHT: i64 = 20;

/// Room for a message's topic and properties.
const HEADER_BYTES: i64 = 1024;

fn or_unlimited(number: i64) -> i64 {
    if number > 0 { number } else { i64::MAX }
}

/// Each range begins at the default. A queue counts more messages than Mosquitto's, so a low limit
/// would drop some that Mosquitto delivers.
const QUEUE_LIMITS: [(&str, Limit); 2] = [
    ("max_queued_messages", Limit("mqtt.queue_messages_max", 100_000..=1_000_000_000, "")),
    ("max_queued_bytes", Limit("mqtt.queue_bytes_max", 1 << 30..=1 << 40, "")),
];

pub(super) fn plan(entries: &[Entry], plan: &mut Plan) {
    let number = |key| last(entries, key).and_then(|entry| Some((entry, entry.number()?)));
    plan.set("mqtt.inflight_max", INFLIGHT);
    for (key, limit) in &LIMITS {
        let Some((entry, number)) = number(key) else { continue };
        entry.set_limit(plan, limit, or_unlimited(number));
        if *key == "global_max_connections" {
            entry.say(Outcome::Unverified, format!("becomes {}", limit.0));
        }
    }
    plan.set("mqtt.queue_overflow", "drop-newest");
    for (key, limit) in &QUEUE_LIMITS {
        let Some((entry, number)) = number(key) else { continue };
        let detail = format!(
            "becomes {}, but at least {}: bursts of QoS 0, forbidden and requeued messages count \
             too. Lower it to save disk space",
            limit.0,
            limit.1.start()
        );
        entry.say(Outcome::Changed, detail);
        entry.set_limit(plan, limit, or_unlimited(number));
    }
    if let Some((entry, bytes)) = number("message_size_limit") {
        let limit = Limit("limits.message_bytes_max", 1024..=512 << 20, "");
        entry.set_limit(plan, &limit, or_unlimited(bytes).saturating_add(HEADER_BYTES));
        let detail = "becomes limits.message_bytes_max, plus 1 KiB for the topic and properties. A \
                      larger message, or one above 16 MiB, disconnects its publisher";
        entry.say(Outcome::Changed, detail);
    }
    if let Some((entry, seconds)) = number("max_keepalive") {
        entry.set_limit(plan, &Limit("mqtt.keep_alive_max", 0..=65_535, "s"), seconds);
        entry.say(Outcome::Changed, "becomes mqtt.keep_alive_max, which applies only to MQTT 5.0");
    }
    if let Some((entry, aliases)) = number("max_topic_alias") {
        entry.set_limit(plan, &Limit("mqtt.topic_alias_max", 0..=65_535, ""), aliases);
    }
    if let Some(entry) = last(entries, "queue_qos0_messages")
        && let Some(is_on) = entry.flag()
    {
        entry.set(plan, "mqtt.queue_qos0_messages", is_on);
        if is_on {
            let detail = "becomes mqtt.queue_qos0_messages, which applies only to QoS 1 and 2 \
                          subscriptions. A restart drops these messages";
            entry.say(Outcome::Changed, detail);
        }
    }
    match number("sys_interval") {
        Some((entry, 0)) => {
            entry.set(plan, "mqtt.sys_interval", "off");
            entry.say(Outcome::Unverified, "becomes mqtt.sys_interval");
        }
        Some((entry, n)) => {
            entry.set_limit(plan, &Limit("mqtt.sys_interval", 1..=3600, "s"), n);
            entry.say(Outcome::Changed, "becomes mqtt.sys_interval; a few $SYS topics are missing");
        }
        None => {}
    }
    if let Some(entry) = last(entries, "persistent_client_expiration")
        && let Some(seconds) = entry.parsed("a number with h, d, w, m or y", seconds)
    {
        let limit = Limit("mqtt.session_expiry_max", 1..=36_500 * 86_400, "s");
        entry.set_limit(plan, &limit, or_unlimited(seconds));
        entry.say(Outcome::Changed, "becomes mqtt.session_expiry_max, which 5.0 clients are told");
    }
}

fn seconds(text: &str) -> Option<i64> {
    const DAY: i64 = 86_400;
    let units =
        [('s', 1), ('h', 3600), ('d', DAY), ('w', 7 * DAY), ('m', 30 * DAY), ('y', 365 * DAY)];
    let read = |(unit, seconds): (char, i64)| {
        text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(seconds)
    };
    units.into_iter().find_map(read)
}
