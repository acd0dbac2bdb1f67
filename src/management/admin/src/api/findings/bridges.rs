//! Bridges. A problem is reported for the bridge, and not for its source queue.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::super::bridges::{is_failing, is_paused, source_queue};
use super::finding::{About, Finding, GRACE, Kind, Name, Severity};
use super::queues::Roles;
use super::trend::Growth;
use super::words::{duration, growing, messages, quoted};

/// A failure that outlasts this is unlikely to pass by itself.
const URGENT_AFTER: Duration = Duration::from_secs(300);

/// The values of the label `state` in `isthmus_bridges`.
const GROUPS: [&str; 3] = ["running", "paused", "failing"];

#[derive(Debug, Default)]
pub(super) struct Checks(HashMap<Name, Track>);

/// A bridge that is further behind a stream with shards is reported.
const LAG_MAX: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Default)]
struct Track {
    growth: Growth,
    failing_since: Option<Instant>,
}

fn text<'b>(bridge: &'b Value, field: &str) -> &'b str {
    bridge[field].as_str().unwrap_or_default()
}

/// Messages in flight count too: a failing bridge holds them.
fn backlog(bridge: &Value) -> u64 {
    ["backlog", "in_flight"].iter().filter_map(|field| bridge[*field].as_u64()).sum()
}

impl Checks {
    pub(super) fn check(
        &mut self,
        bridges: &[Value],
        is_paused_after_restore: bool,
        now: Instant,
    ) -> Vec<Finding> {
        let mut before = std::mem::take(&mut self.0);
        let mut found = Vec::new();
        // The pause after a restore has its own finding.
        for bridge in bridges.iter().filter(|one| !(is_paused_after_restore && is_paused(one))) {
            let name: Name = (text(bridge, "vhost").into(), text(bridge, "name").into());
            let mut track = before.remove(&name).unwrap_or_default();
            if let Some(finding) = track.check(bridge, About::Bridge(name.clone()), now) {
                let is_stream = bridge["source_queue"]["type"] == "stream";
                let about = if is_stream { About::Stream } else { About::Queue };
                let related = source_queue(bridge).map(about).into_iter().collect();
                found.push(Finding { related, ..finding });
            }
            self.0.insert(name, track);
        }
        found
    }
}

impl Track {
    fn check(&mut self, bridge: &Value, about: About, now: Instant) -> Option<Finding> {
        let (name, backlog) = (text(bridge, "name"), backlog(bridge));
        let growth = self.growth.of_backlog(backlog, now);
        self.failing_since = is_failing(bridge).then(|| self.failing_since.unwrap_or(now));
        if let Some(since) = self.failing_since {
            let is_long = now.duration_since(since) >= URGENT_AFTER;
            return Some(failure(bridge, about).graded(Severity::Urgent, is_long));
        }
        if is_paused(bridge) {
            let finding = Finding::new(
                Kind::BridgePaused,
                about,
                format!("Bridge {name} is paused"),
                format!("{} waiting at its source.", messages(backlog, "is", "are")),
                "Resume the bridge to forward them.",
            );
            return (backlog > 0).then_some(finding.after(GRACE));
        }
        // An idle bridge has a backlog only of messages that its filter leaves to others.
        let reason = match growth.filter(|_| bridge["state"] != "idle") {
            Some(rate) => growing(rate, backlog),
            // Kinesis reports no backlog.
            None => {
                let lag = Duration::try_from_secs_f64(bridge["lag_seconds"].as_f64()?).ok();
                let lag = lag.filter(|lag| *lag >= LAG_MAX && bridge["state"] != "idle")?;
                format!("It is {} behind its source stream.", duration(lag))
            }
        };
        let advice = match text(bridge, "state") {
            "throttled" => "AWS is throttling its requests. Raise the quota of the destination.",
            _ => "Check the destination and the network, or raise src-prefetch-count.",
        };
        let title = format!("Bridge {name} is falling behind");
        Some(Finding::new(Kind::BridgeFallsBehind, about, title, reason, advice))
    }
}

fn failure(bridge: &Value, about: About) -> Finding {
    let state = text(bridge, "state");
    let (what, cause, advice) = match state {
        "refused" => (
            "was refused",
            "",
            "Fix its address, credentials or permissions. The bridge keeps retrying.",
        ),
        "unroutable" => (
            "cannot route a message",
            "",
            "Bind a queue at the destination, or change the bridge's unroutable setting.",
        ),
        "full" => (
            "is waiting for a full queue",
            "",
            "Check the consumers of the destination queue, or raise its limit.",
        ),
        "blocked" => (
            "is blocked",
            "The destination has a memory or disk alarm.",
            "Resolve the alarm at the destination.",
        ),
        "stalled" => (
            "is stalled",
            "The destination is not confirming messages.",
            "Check the destination and the network, or restart the bridge.",
        ),
        _ => ("is failing", "", "Check that both ends are reachable. The bridge keeps retrying."),
    };
    let mut reason = match bridge["reason"].as_str() {
        Some(error) => quoted(error),
        None => cause.to_owned(),
    };
    // The error begins with the end that has failed.
    if let Some(first) = reason.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    if backlog(bridge) > 0 {
        reason += &format!(" {} waiting.", messages(backlog(bridge), "is", "are"));
    }
    let (kind, grace) = match state {
        "refused" => (Kind::BridgeRefused, Duration::ZERO),
        _ => (Kind::BridgeFailing, GRACE),
    };
    let title = format!("Bridge {} {what}", text(bridge, "name"));
    Finding::new(kind, about, title, reason, advice).after(grace)
}

/// The queues that bridges consume from, and those that get their dead letters.
pub(super) fn queue_roles(bridges: &[Value]) -> Roles {
    let dead_letter_queue = |bridge: &Value| -> Option<Name> {
        Some((text(bridge, "vhost").into(), bridge["dead_letter_queue"].as_str()?.into()))
    };
    Roles {
        bridge_sources: bridges.iter().filter_map(source_queue).collect(),
        dead_letter_queues: bridges.iter().filter_map(dead_letter_queue).collect(),
    }
}

/// All bridges together, for `/metrics`, which shows no names.
#[derive(Debug)]
pub(super) struct Totals {
    pub(super) by_state: BTreeMap<&'static str, u64>,
    pub(super) backlog: u64,
    pub(super) rate: u64,
}

impl Default for Totals {
    fn default() -> Totals {
        Totals { by_state: GROUPS.map(|group| (group, 0)).into(), backlog: 0, rate: 0 }
    }
}

impl Totals {
    pub(super) fn of(bridges: &[Value]) -> Totals {
        let ([running, paused, failing], mut totals) = (GROUPS, Totals::default());
        for bridge in bridges {
            let group = match (is_failing(bridge), is_paused(bridge)) {
                (true, _) => failing,
                (_, true) => paused,
                _ => running,
            };
            *totals.by_state.entry(group).or_default() += 1;
            totals.backlog += backlog(bridge);
            totals.rate += bridge["rate"].as_u64().unwrap_or(0);
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The findings after five minutes in `state`, with a backlog that grows by `rate`.
    fn found(state: &str, rate: u64, is_restored: bool) -> Vec<(Kind, Severity)> {
        let (start, mut checks) = (Instant::now(), Checks::default());
        let [.., last] = [0, 150, 300].map(|seconds| {
            let bridge = json!({ "name": "b", "state": state, "backlog": seconds * rate });
            checks.check(&[bridge], is_restored, start + Duration::from_secs(seconds))
        });
        last.iter().map(|finding| (finding.kind, finding.severity)).collect()
    }

    #[test]
    fn each_state_has_its_finding() {
        assert_eq!(found("running", 0, false), []);
        assert_eq!(found("running", 2, false), [(Kind::BridgeFallsBehind, Severity::Warning)]);
        assert_eq!(found("idle", 2, false), []);
        assert_eq!(found("retrying", 0, false), [(Kind::BridgeFailing, Severity::Urgent)]);
        assert_eq!(found("paused", 0, false), []);
        assert_eq!(found("paused", 2, false), [(Kind::BridgePaused, Severity::Warning)]);
        assert_eq!(found("paused", 2, true), []);
    }
}
