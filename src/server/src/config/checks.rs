//! Checks of single values.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use super::{ByteSize, TimeSpan};

/// The range of timeouts for requests to other servers.
pub(super) const REQUEST_TIMEOUT: RangeInclusive<&str> = "100ms"..="1m";

pub(super) fn empty_or(text: &str, check: fn(&str) -> Result<(), String>) -> Result<(), String> {
    if text.is_empty() { Ok(()) } else { check(text) }
}

pub(super) fn vhost_name(name: &str) -> Result<(), String> {
    // AMQP 0-9-1 sends it as a short string.
    if (1..=255).contains(&name.len()) && !name.contains(char::is_control) {
        Ok(())
    } else {
        Err("must be 1 to 255 bytes without control characters".to_owned())
    }
}

pub(super) fn queue_type(kind: &str) -> Result<(), String> {
    match kind {
        "classic" | "quorum" | "stream" => Ok(()),
        _ => Err("must be \"classic\", \"quorum\" or \"stream\"".to_owned()),
    }
}

pub(super) fn not_empty(path: &Path) -> Result<(), String> {
    if path.as_os_str().is_empty() { Err("must not be empty".to_owned()) } else { Ok(()) }
}

pub(super) fn scrub_rate(rate: ByteSize) -> Result<(), String> {
    // At a lower rate a large backlog would never be verified to its end.
    let (least, most) = (ByteSize::mib(1), ByteSize::gib(64));
    if rate.0 == 0 || (least..=most).contains(&rate) {
        Ok(())
    } else {
        Err(format!("must be 0, which turns it off, or from {least} to {most}, not {rate}"))
    }
}

/// Whole seconds in 16 bits, as MQTT sends its keep alive.
pub(super) fn keep_alive(span: TimeSpan) -> Result<(), String> {
    let (secs, max) = (span.0.as_secs(), u64::from(u16::MAX));
    if span.0 == Duration::from_secs(secs) && secs <= max {
        Ok(())
    } else {
        Err(format!("must be whole seconds from 0s to {max}s, not {span}"))
    }
}
