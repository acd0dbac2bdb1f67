//! Bridges. A problem is reported for the bridge, and not for its source queue.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use isthmus_api::bridges::{
    BridgeSourceType, BridgeState, BridgeStatus, BridgeType, FunctionFailure,
};

use crate::api::findings::finding::{About, Finding, GRACE, Kind, Name, Severity};
use crate::api::findings::trend::Growth;
use crate::api::findings::words::{counted, duration, growing, messages, quoted};
use crate::resources::queues::findings::Roles;

/// A failure that outlasts this is unlikely to pass by itself.
const URGENT_AFTER: Duration = Duration::from_secs(300);

/// Throttling is a failure once nothing has passed for this many seconds.
const THROTTLED_AFTER_S: f64 = 5.0;

/// The values of the label `state` in `isthmus_bridges`.
const GROUPS: [&str; 3] = ["running", "paused", "failing"];

#[derive(Debug, Default)]
pub(crate) struct Checks(HashMap<Name, Track>);

/// A bridge that is further behind a stream with shards is reported.
const LAG_MAX: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Default)]
struct Track {
    growth: Growth,
    failing_since: Option<Instant>,
    /// Since when its function has failed every invocation, or blocked a shard or group.
    halted_since: Option<Instant>,
}

fn source_queue(bridge: &BridgeStatus) -> Option<Name> {
    bridge.source_queue.as_ref().map(|queue| (queue.vhost.clone(), queue.name.clone()))
}

/// Messages in flight count too: a failing bridge holds them.
fn backlog(bridge: &BridgeStatus) -> u64 {
    bridge.backlog.unwrap_or(0) + bridge.in_flight
}

impl Checks {
    pub(crate) fn check(
        &mut self,
        bridges: &[BridgeStatus],
        is_paused_after_restore: bool,
        now: Instant,
    ) -> Vec<Finding> {
        let mut before = std::mem::take(&mut self.0);
        let mut found = Vec::new();
        // The pause after a restore has its own finding.
        for bridge in
            bridges.iter().filter(|one| !(is_paused_after_restore && one.state.is_paused()))
        {
            let name: Name = (bridge.vhost.as_str().into(), bridge.name.as_str().into());
            let mut track = before.remove(&name).unwrap_or_default();
            let about = About::Bridge(name.clone());
            if let Some(finding) = track.check(bridge, about, now) {
                let kind = bridge.source_queue.as_ref().and_then(|queue| queue.kind);
                let is_stream = kind == Some(BridgeSourceType::Stream);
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
    fn check(&mut self, bridge: &BridgeStatus, about: About, now: Instant) -> Option<Finding> {
        let (name, backlog) = (bridge.name.as_str(), backlog(bridge));
        let growth = self.growth.of_backlog(backlog, now);
        let is_throttled = bridge.state == BridgeState::Throttled
            && bridge.last_progress_seconds >= THROTTLED_AFTER_S;
        let function = bridge.function_failure.as_ref();
        // A failing function has a finding of its own, with other advice.
        let is_failing = bridge.state.is_failing()
            && function.is_none_or(|it| bridge.reason.as_ref() != Some(&it.error));
        self.failing_since =
            (is_failing || is_throttled).then(|| self.failing_since.unwrap_or(now));
        if let Some(since) = self.failing_since {
            let is_long = now.duration_since(since) >= URGENT_AFTER;
            return Some(failure(bridge, about).graded(Severity::Urgent, is_long));
        }
        let is_halted =
            |it: &&FunctionFailure| it.consecutive_invocations > 0 || it.blocked_count > 0;
        self.halted_since = function.filter(is_halted).map(|_| self.halted_since.unwrap_or(now));
        // A few bad messages must not hide a growing backlog.
        if let Some(function) = function.filter(|it| is_halted(it) || growth.is_none()) {
            let is_long = self.halted_since.is_some_and(|since| now - since >= URGENT_AFTER);
            return Some(
                function_failure(bridge, function, about).graded(Severity::Urgent, is_long),
            );
        }
        // No backlog shows what it misses: its source may be remote, or an exchange.
        if bridge.state.is_paused() && bridge.owner.is_none() && bridge.kind == BridgeType::Dynamic
        {
            return Some(Finding::new(
                Kind::BridgePaused,
                about,
                format!("Bridge {name} is paused"),
                "It was imported and has not been started, so it forwards nothing.",
                "Resume it when no other broker runs it. To run the bridges of a definitions \
                 file, set definitions.start_bridges.",
            ));
        }
        if bridge.state.is_paused() {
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
        let reason = match growth.filter(|_| bridge.state != BridgeState::Idle) {
            Some(rate) => growing(rate, backlog),
            // Kinesis reports no backlog.
            None => {
                let lag = Duration::try_from_secs_f64(bridge.lag_seconds?).ok();
                let lag = lag.filter(|lag| *lag >= LAG_MAX && bridge.state != BridgeState::Idle)?;
                format!("It is {} behind its source stream.", duration(lag))
            }
        };
        let advice = match bridge.state {
            BridgeState::Throttled => {
                "AWS is throttling its requests. Raise the quota of the destination."
            }
            _ => "Check the destination and the network, or raise src-prefetch-count.",
        };
        let title = format!("Bridge {name} is falling behind");
        Some(Finding::new(Kind::BridgeFallsBehind, about, title, reason, advice))
    }
}

fn failure(bridge: &BridgeStatus, about: About) -> Finding {
    let state = bridge.state;
    let (what, cause, advice) = match state {
        BridgeState::Refused => (
            "was refused",
            "",
            "Fix its address, credentials or permissions. The bridge keeps retrying.",
        ),
        BridgeState::Unroutable => (
            "cannot route a message",
            "",
            "Later messages wait behind it. Bind a queue at the destination, or set the bridge's \
             unroutable key to drop or dead-letter.",
        ),
        BridgeState::Full => (
            "is waiting for a full queue",
            "",
            "Check the consumers of the destination queue, or raise its limit.",
        ),
        BridgeState::Blocked => (
            "is blocked",
            "The destination has a memory or disk alarm.",
            "Resolve the alarm at the destination.",
        ),
        BridgeState::Throttled => {
            ("is throttled", "", "Raise the quota at AWS. The bridge keeps retrying.")
        }
        BridgeState::Stalled => (
            "is stalled",
            "The destination is not confirming messages.",
            "Check the destination and the network, or restart the bridge.",
        ),
        _ => ("is failing", "", "Check that both ends are reachable. The bridge keeps retrying."),
    };
    let mut reason = match bridge.reason.as_deref() {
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
        BridgeState::Refused => (Kind::BridgeRefused, Duration::ZERO),
        _ => (Kind::BridgeFailing, GRACE),
    };
    let title = format!("Bridge {} {what}", bridge.name);
    Finding::new(kind, about, title, reason, advice).after(grace)
}

fn function_failure(bridge: &BridgeStatus, failure: &FunctionFailure, about: About) -> Finding {
    let is_api = bridge.ends.dest_protocol.as_deref() == Some("http");
    let (what, call) = if is_api { ("API", "request") } else { ("function", "invocation") };
    let FunctionFailure { error, consecutive_invocations, blocked_count, blocked, .. } = failure;
    let mut reasons = Vec::new();
    if *consecutive_invocations > 0 {
        let invocations = counted((*consecutive_invocations).into(), call);
        reasons.push(format!("The last {invocations} failed."));
    }
    if *blocked_count > 0 {
        let names: Vec<_> = blocked.iter().map(|name| quoted(name)).collect();
        let names: Vec<_> = names.iter().map(|name| name.trim_end_matches('.')).collect();
        let more = match blocked_count - blocked.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        reasons.push(format!("Blocked shards or message groups: {}{more}.", names.join(", ")));
    }
    if reasons.is_empty() {
        reasons.push("Some messages fail on every attempt, and have no retry limit.".to_owned());
    }
    reasons.push(format!("Last error: {}", quoted(error)));
    let advice = "Check its logs. To dead-letter a message that cannot be processed, set \
                  dest-max-receive-count on the bridge.";
    let title = format!("The {what} of bridge {} is failing", bridge.name);
    Finding::new(Kind::FunctionFailing, about, title, reasons.join(" "), advice).after(GRACE)
}

/// The queues that bridges consume from, and those that get their dead letters.
pub(crate) fn queue_roles(bridges: &[BridgeStatus]) -> Roles {
    let dead_letter_queue = |bridge: &BridgeStatus| -> Option<Name> {
        Some((bridge.vhost.as_str().into(), bridge.dead_letter_queue.as_deref()?.into()))
    };
    Roles {
        bridge_sources: (bridges.iter()).filter_map(source_queue).collect(),
        dead_letter_queues: bridges.iter().filter_map(dead_letter_queue).collect(),
    }
}

/// All bridges together, for `/metrics`, which shows no names.
#[derive(Clone, Debug)]
pub(crate) struct Totals {
    pub(crate) by_state: BTreeMap<&'static str, u64>,
    pub(crate) backlog: u64,
    pub(crate) rate: u64,
}

impl Default for Totals {
    fn default() -> Totals {
        Totals { by_state: GROUPS.map(|group| (group, 0)).into(), backlog: 0, rate: 0 }
    }
}

impl Totals {
    pub(crate) fn of(bridges: &[BridgeStatus]) -> Totals {
        let ([running, paused, failing], mut totals) = (GROUPS, Totals::default());
        for bridge in bridges {
            let group = match (bridge.state.is_failing(), bridge.state.is_paused()) {
                (true, _) => failing,
                (_, true) => paused,
                _ => running,
            };
            *totals.by_state.entry(group).or_default() += 1;
            totals.backlog += backlog(bridge);
            totals.rate += bridge.rate;
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings after five minutes in `state`, with a backlog that grows by `rate`.
    fn found(state: BridgeState, rate: u64, is_restored: bool) -> Vec<(Kind, Severity)> {
        let (start, mut checks) = (Instant::now(), Checks::default());
        let [.., last] = [0, 150, 300].map(|seconds| {
            let (backlog, owner) = (Some(seconds * rate), Some("admin".to_owned()));
            let bridge = BridgeStatus { state, backlog, owner, ..Default::default() };
            checks.check(&[bridge], is_restored, start + Duration::from_secs(seconds))
        });
        last.iter().map(|finding| (finding.kind, finding.severity)).collect()
    }

    #[test]
    fn each_state_has_its_finding() {
        assert_eq!(found(BridgeState::Running, 0, false), []);
        assert_eq!(
            found(BridgeState::Running, 2, false),
            [(Kind::BridgeFallsBehind, Severity::Warning)]
        );
        assert_eq!(found(BridgeState::Idle, 2, false), []);
        assert_eq!(
            found(BridgeState::Retrying, 0, false),
            [(Kind::BridgeFailing, Severity::Urgent)]
        );
        assert_eq!(found(BridgeState::Paused, 0, false), []);
        assert_eq!(found(BridgeState::Paused, 2, false), [(Kind::BridgePaused, Severity::Warning)]);
        assert_eq!(found(BridgeState::Paused, 2, true), []);
    }

    #[test]
    fn a_bad_message_hides_a_growing_backlog_only_if_it_blocks_others() {
        for (blocked_count, rate, expected) in [
            (0, 0, (Kind::FunctionFailing, Severity::Warning)),
            (0, 2, (Kind::BridgeFallsBehind, Severity::Warning)),
            (1, 2, (Kind::FunctionFailing, Severity::Urgent)),
        ] {
            let (start, mut checks) = (Instant::now(), Checks::default());
            let [.., last] = [0, 150, 300].map(|seconds| {
                let bridge = BridgeStatus {
                    state: BridgeState::Running,
                    backlog: Some(seconds * rate),
                    function_failure: Some(FunctionFailure {
                        since: 0,
                        error: "bad".to_owned(),
                        consecutive_invocations: 0,
                        blocked_count,
                        blocked: Vec::new(),
                    }),
                    ..Default::default()
                };
                checks.check(&[bridge], false, start + Duration::from_secs(seconds))
            });
            assert_eq!((last[0].kind, last[0].severity), expected);
        }
    }

    #[test]
    fn an_imported_bridge_is_reported_without_a_backlog() {
        let bridge = BridgeStatus { state: BridgeState::Paused, ..Default::default() };
        let found = Checks::default().check(&[bridge], false, Instant::now());
        let kinds: Vec<_> = found.iter().map(|finding| finding.kind).collect();
        assert_eq!(kinds, [Kind::BridgePaused]);
    }
}
