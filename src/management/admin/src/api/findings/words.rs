//! Numbers in the texts of findings.

use std::time::Duration;

/// A count with its noun, such as `1,200 messages`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    let mut digits = count.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The same as the subject of a sentence, such as `1 message is`.
pub(crate) fn messages(count: u64, singular: &str, plural: &str) -> String {
    format!("{} {}", counted(count, "message"), if count == 1 { singular } else { plural })
}

/// The reason of a finding about a growing backlog.
pub(crate) fn growing(rate: f64, backlog: u64) -> String {
    let (decimals, waiting) = (usize::from(rate < 10.0), messages(backlog, "is", "are"));
    format!("The backlog is growing by {rate:.decimals$} messages/s; {waiting} waiting.")
}

pub(crate) fn bytes(count: u64) -> String {
    let (mut value, mut unit) = (count as f64, "B");
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            break;
        }
        (value, unit) = (value / 1024.0, larger);
    }
    let decimals = usize::from(value < 10.0 && unit != "B");
    format!("{value:.decimals$} {unit}")
}

pub(crate) fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..60 => counted(seconds, "second"),
        seconds @ 60..7_200 => counted(seconds / 60, "minute"),
        seconds @ 7_200..172_800 => counted(seconds / 3_600, "hour"),
        seconds => counted(seconds / 86_400, "day"),
    }
}

/// Somebody else's error as the end of a sentence. A remote peer decides how long it is.
pub(crate) fn quoted(error: &str) -> String {
    const CHARS_MAX: usize = 300;
    match error.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &error[..end]),
        None => format!("{}.", error.trim_end_matches(['.', ' ', '\n'])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        let counts = [1, 999, 1_000, 1_234_567].map(|count| counted(count, "day"));
        assert_eq!(counts, ["1 day", "999 days", "1,000 days", "1,234,567 days"]);
        assert_eq!([bytes(512), bytes(8_400), bytes(20 << 30)], ["512 B", "8.2 KiB", "20 GiB"]);
        let times = [59, 60, 7_200].map(|seconds| duration(Duration::from_secs(seconds)));
        assert_eq!(times, ["59 seconds", "1 minute", "2 hours"]);
        assert_eq!(quoted("refused."), "refused.");
        assert_eq!(quoted(&"ü".repeat(999)).chars().count(), 301);
    }
}
