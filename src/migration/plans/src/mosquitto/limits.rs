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

fn or_unlimited(number: i64) -> i64 {
    if number > 0 { number } else { i64::MAX }
}

/// The limits of a connected client's queue, and those of an offline client's. The former are never
/// low, because that queue also holds bursts, which Mosquitto does not count.
const QUEUE_LIMITS: [(&str, Limit, Limit); 2] = [
    (
        "max_queued_messages",
        Limit("mqtt.queue_messages_max", 100_000..=1_000_000_000, ""),
        Limit("mqtt.offline_messages_max", 1..=1_000_000_000, ""),
    ),
    (
        "max_queued_bytes",
        Limit("mqtt.queue_bytes_max", 1 << 30..=1 << 40, ""),
        Limit("mqtt.offline_bytes_max", 1..=1 << 40, ""),
    ),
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
    let inflight = number("max_inflight_messages").map_or(INFLIGHT, |(_, n)| n).clamp(0, 65_535);
    // Unacknowledged messages return to the queue, while Mosquitto counts them separately.
    for ((key, limit, offline), extra) in QUEUE_LIMITS.iter().zip([inflight, 0]) {
        let Some((entry, number)) = number(key) else { continue };
        entry.set_limit(plan, limit, or_unlimited(number));
        let is_low = or_unlimited(number) < *limit.1.start();
        let detail = if is_low && entries.iter().any(|entry| entry.key == "acl_file") {
            format!(
                "becomes {} = {}: messages that the ACL forbids count too, so a lower limit could \
                 drop permitted ones. See {}",
                limit.0,
                limit.1.start(),
                offline.0
            )
        } else if is_low {
            entry.set_limit(plan, offline, number + extra);
            let connected = limit.1.start();
            format!("becomes {}. A connected client can queue {connected}", offline.0)
        } else {
            format!("becomes {}; forbidden and requeued messages count too", limit.0)
        };
        entry.say(Outcome::Changed, detail);
    }
    if let Some((entry, bytes)) = number("message_size_limit") {
        let limit = Limit("mqtt.payload_bytes_max", 1..=16 << 20, "");
        entry.set_limit(plan, &limit, or_unlimited(bytes));
        let detail =
            "becomes mqtt.payload_bytes_max. A packet above 16 MiB disconnects its publisher";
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
            entry.set(plan, "mqtt.queue_qos0_subscriptions", true);
            let detail = "becomes mqtt.queue_qos0_messages and mqtt.queue_qos0_subscriptions. A \
                          restart drops the messages that were published with QoS 0";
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
