//! Limits and intervals.

use crate::conf::{Entry, Limit, last};
use crate::{Outcome, Plan};

/// Mosquitto's 0 is no limit.
const LIMITS: [(&str, Limit); 6] = [
    ("max_inflight_messages", Limit("mqtt.inflight_max", 1..=65_535, "")),
    ("max_queued_messages", Limit("mqtt.queue_messages_max", 1..=1_000_000_000, "")),
    ("max_queued_bytes", Limit("mqtt.queue_bytes_max", 1024..=1 << 40, "")),
    ("max_packet_size", Limit("mqtt.packet_bytes_max", 1024..=16 << 20, "")),
    ("message_size_limit", Limit("limits.message_bytes_max", 1024..=512 << 20, "")),
    ("global_max_connections", Limit("limits.connections_max", 1..=1_000_000, "")),
];

pub(super) fn plan(entries: &[Entry], plan: &mut Plan) {
    let number = |key| last(entries, key).and_then(|entry| Some((entry, entry.number()?)));
    for (key, limit) in &LIMITS {
        let Some((entry, number)) = number(key) else { continue };
        entry.set_limit(plan, limit, if number > 0 { number } else { i64::MAX });
        if key.starts_with("max_queued") {
            let detail = "a full queue drops its oldest message, where Mosquitto drops the newest";
            entry.say(Outcome::Changed, format!("becomes {}; {detail}", limit.0));
        }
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
        Some((entry, 0)) => entry.set(plan, "mqtt.sys_interval", "off"),
        Some((entry, n)) => entry.set_limit(plan, &Limit("mqtt.sys_interval", 1..=3600, "s"), n),
        None => {}
    }
    if let Some(entry) = last(entries, "persistent_client_expiration")
        && let Some(seconds) = entry.parsed("a number with h, d, w, m or y", seconds)
    {
        let limit = Limit("mqtt.session_expiry_max", 1..=36_500 * 86_400, "s");
        entry.set_limit(plan, &limit, if seconds > 0 { seconds } else { i64::MAX });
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
