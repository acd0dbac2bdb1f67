//! `isthmus status`

use clap::{Args, ValueEnum};
use isthmus_api::bridges::{BridgeState, BridgeStatus};
use isthmus_api::field;
use isthmus_api::health::{Finding, FindingList, FindingSeverity, HealthReport, NodeRole};
use isthmus_api::nodes::NodeDetails;
use isthmus_api::overview::Overview;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::objects::uptime;
use super::streams::time_text;
use super::table::{cell, table};
use super::{Broker, ManageError, Target, encryption, say};
use crate::api_client::{ApiError, Reply};

/// Bridges that are listed; `isthmus bridges` lists all.
const BRIDGES_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Also test the master keys, and exit with 1 if there is a finding of at least this severity
    #[arg(long, value_name = "SEVERITY", num_args = 0..=1, default_missing_value = "warning")]
    check: Option<Threshold>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Threshold {
    Warning,
    Urgent,
}

impl Threshold {
    fn is_reached_by(self, finding: &Finding) -> bool {
        match finding.severity {
            _ if finding.muted_until.is_some() => false,
            FindingSeverity::Urgent => true,
            FindingSeverity::Warning => matches!(self, Threshold::Warning),
            FindingSeverity::Note => false,
        }
    }
}

pub(super) fn status(broker: &Broker, args: &StatusArgs) -> Result<(), ManageError> {
    let (code, health_json) = broker.api.answer("GET", "/health/ready", None)?;
    let health = HealthReport::deserialize(&health_json).ok();
    let overview = broker.get::<Overview>("/api/overview")?;
    let (nodes, nodes_json) = get_list::<NodeDetails>(broker, "/api/nodes")?;
    // Before the findings, which then include the result.
    let has_unverified_key = args.check.is_some()
        && encryption::may_be_encrypted(&nodes)
        && !encryption::test_master_keys(broker)?;
    let report: Option<Reply<FindingList>> = match args.check {
        Some(_) => Some(broker.get("/api/findings")?),
        None => get_optional(broker, "/api/findings")?,
    };
    let (bridges, bridges_json) = get_list(broker, "/api/bridges")?;
    let findings = report.as_ref().map(|report| report.findings.as_slice());
    // The finding follows a few seconds later, which is too late for a rolling restart.
    let is_node_down = nodes.iter().any(|node| !node.running);
    if broker.json {
        let all = json!({
            "health": health_json,
            "overview": overview.json,
            "findings": report.as_ref().map(|report| &report.json[field!(FindingList, findings)]),
            "nodes": nodes_json,
            "bridges": bridges_json,
        });
        say(&format!("{all:#}"));
    } else {
        say(&format!("{:<12} {}", "url", broker.url));
        show_summary(code == 200, health.as_ref(), &overview, findings, is_node_down);
        if let Some(state) = encryption::summary(&nodes) {
            say(&format!("{:<12} {state}", "encryption"));
        }
        show_nodes(&nodes);
        show_bridges(&bridges);
        if let Some(report) = &report {
            show_findings(report);
        }
        if overview.paused_after_restore {
            say("\nCOPIED, PROMOTED, OR RESTORED FROM A BACKUP: bridges and outgoing deliveries \
                 are paused.");
            say("Once the original broker is stopped, run `isthmus resume-outgoing`.");
        }
    }
    let is_serving = code == 200 && health.is_some_and(|health| health.alarms.is_empty());
    let fails = |check: Threshold| {
        findings.unwrap_or_default().iter().any(|one| check.is_reached_by(one))
            || ((is_node_down || has_unverified_key) && matches!(check, Threshold::Warning))
    };
    if is_serving && !args.check.is_some_and(fails) { Ok(()) } else { Err(ManageError::Unwell) }
}

/// `None` if the request fails: it may need a tag that the overview does not.
fn get_optional<T: DeserializeOwned>(
    broker: &Broker,
    path: &str,
) -> Result<Option<Reply<T>>, ManageError> {
    match broker.get(path) {
        Err(error @ ManageError::Api(ApiError::Unexpected { .. })) => Err(error),
        reply => Ok(reply.ok()),
    }
}

/// The rows of an optional list, and its JSON.
fn get_list<T: DeserializeOwned>(
    broker: &Broker,
    path: &str,
) -> Result<(Vec<T>, Value), ManageError> {
    Ok(get_optional(broker, path)?.map(|reply| (reply.body, reply.json)).unwrap_or_default())
}

fn show_summary(
    is_ready: bool,
    health: Option<&HealthReport>,
    overview: &Overview,
    findings: Option<&[Finding]>,
    is_node_down: bool,
) {
    // A standby's or replica's own alarms do not tell whether the leader blocks publishers.
    let follows = health.is_some_and(|it| matches!(it.role, NodeRole::Standby | NodeRole::Replica));
    let mut kinds = findings.unwrap_or_default().iter().map(|one| one.kind.as_str());
    let is_blocked = follows && kinds.any(|kind| matches!(kind, "memory_alarm" | "disk_alarm"));
    let alarms = match cell(&health.map(|health| &health.alarms)) {
        none if none.is_empty() && is_blocked => "none here; publishers are blocked".to_owned(),
        none if none.is_empty() => "none".to_owned(),
        alarms if follows && !is_blocked => format!("{alarms} on this node"),
        alarms => format!("{alarms}: publishers are blocked"),
    };
    let in_streams = overview.stream_totals.messages;
    let mut messages = format!(
        "{} ({} ready, {} unacknowledged)",
        overview.queue_totals.messages.saturating_sub(in_streams),
        overview.queue_totals.messages_ready.saturating_sub(in_streams),
        overview.queue_totals.messages_unacknowledged,
    );
    if in_streams > 0 {
        messages += &format!(", and {in_streams} in streams");
    }
    let (muted, active): (Vec<_>, Vec<_>) =
        findings.unwrap_or_default().iter().partition(|one| one.muted_until.is_some());
    let count = |severity| active.iter().filter(|one| one.severity == severity).count();
    let mut verdict = match (count(FindingSeverity::Urgent), count(FindingSeverity::Warning)) {
        _ if findings.is_none() => "unknown".to_owned(),
        (0, 0) if is_node_down => "a node is down".to_owned(),
        (0, 0) => "ok".to_owned(),
        (urgent, 1) => format!("{urgent} urgent, 1 warning"),
        (urgent, warnings) => format!("{urgent} urgent, {warnings} warnings"),
    };
    if !muted.is_empty() {
        verdict += &format!(", {} muted", muted.len());
    }
    let state = if is_ready { "serving clients" } else { "not serving clients" };
    let reason = health.and_then(|health| health.reason.as_ref());
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    for (what, value) in [
        ("state", format!("{state} ({}){reason}", cell(&health.map(|health| &health.role)))),
        ("health", verdict),
        ("version", cell(&health.map(|health| &health.version))),
        ("running for", uptime(health.map_or(0, |health| health.uptime_s))),
        ("alarms", alarms),
        ("connections", overview.object_totals.connections.to_string()),
        ("queues", overview.object_totals.queues.to_string()),
        ("consumers", overview.object_totals.consumers.to_string()),
        ("messages", messages),
    ] {
        say(&format!("{what:<12} {value}"));
    }
}

fn show_table(text: &str) {
    say(&format!("\n{}", text.trim_end()));
}

/// A node without a cluster is covered by the summary.
fn show_nodes(nodes: &[NodeDetails]) {
    if nodes.iter().all(|node| node.replication.is_none()) {
        return;
    }
    let state =
        |node: &NodeDetails| match (node.running, node.stats.mem_alarm, node.stats.disk_free_alarm)
        {
            (false, ..) => "down",
            (_, true, _) => "memory alarm",
            (.., true) => "disk alarm",
            _ => "running",
        };
    let problems = |node: &NodeDetails| {
        node.replication.as_ref().map(|it| it.problems.join(", ")).filter(|text| !text.is_empty())
    };
    show_table(&table!(nodes, |node| {
        "node" => node.name,
        "role" => node.replication.as_ref().map(|it| it.cluster_role),
        "state" => problems(node).unwrap_or_else(|| state(node).to_owned()),
        "lag" => node.replication.as_ref().and_then(|it| it.log_entries_behind),
        "version" => node.stats.version,
    }));
}

fn show_bridges(bridges: &[BridgeStatus]) {
    if bridges.is_empty() {
        return;
    }
    let mut first = Vec::from_iter(bridges);
    first.sort_by_key(|bridge| matches!(bridge.state, BridgeState::Running | BridgeState::Idle));
    first.truncate(BRIDGES_MAX);
    show_table(&table!(first, |bridge| {
        "bridge" => bridge.name,
        "vhost" => bridge.vhost,
        "state" => bridge.state,
        "backlog" => bridge.backlog.map(|backlog| backlog + bridge.in_flight),
        "rate/s" => bridge.rate,
    }));
    if bridges.len() > BRIDGES_MAX {
        say(&format!("and {} more: see `isthmus bridges`", bridges.len() - BRIDGES_MAX));
    }
}

fn show_findings(report: &FindingList) {
    for finding in &report.findings {
        let place = match finding.about.vhost.as_deref() {
            None | Some("/") => String::new(),
            Some(vhost) => format!(" (virtual host {})", cell(vhost)),
        };
        if let Some(until) = finding.muted_until {
            say(&format!(
                "\n{:<8} {}{place}, until {}",
                "MUTED",
                cell(&finding.title),
                time_text(until)
            ));
            continue;
        }
        let severity = finding.severity.name().to_uppercase();
        say(&format!("\n{severity:<8} {}{place}", cell(&finding.title)));
        for text in [&finding.reason, &finding.advice] {
            say(&format!("{:<8} {}", "", cell(text)));
        }
    }
    if report.omitted > 0 {
        say(&format!("\nand {} more of the same kinds", report.omitted));
    }
}
