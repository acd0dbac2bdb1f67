//! `isthmus status`

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use super::objects::uptime;
use super::table::{self, cell};
use super::{Broker, ManageError, Target, encryption, say};

/// Bridges that are listed; `isthmus bridges` lists all.
const BRIDGES_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Also exit with 1 if there is a finding of at least this severity
    #[arg(long, value_name = "SEVERITY", num_args = 0..=1, default_missing_value = "warning")]
    check: Option<Threshold>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Threshold {
    Warning,
    Urgent,
}

impl Threshold {
    fn is_reached_by(self, finding: &Value) -> bool {
        finding["severity"] == "urgent"
            || (finding["severity"] == "warning" && matches!(self, Threshold::Warning))
    }
}

pub(super) fn status(broker: &Broker, args: &StatusArgs) -> Result<(), ManageError> {
    let (code, health) = broker.api.answer("GET", "/health/ready", None)?;
    let overview = broker.old_get("/api/overview")?;
    // These need a tag, or a release, that the rest does not. Only a check cannot do without.
    let report = match broker.old_get("/api/findings") {
        Err(error) if args.check.is_some() => return Err(error),
        report => report.unwrap_or_default(),
    };
    let [nodes, bridges] =
        ["/api/nodes", "/api/bridges"].map(|path| broker.old_get(path).unwrap_or_default());
    let findings = &report["findings"];
    // The finding follows a few seconds later, which is too late for a rolling restart.
    let is_node_down = rows(&nodes).iter().any(|node| node["running"] == false);
    if broker.json {
        let all = json!({
            "health": health,
            "overview": overview,
            "findings": findings,
            "nodes": nodes,
            "bridges": bridges,
        });
        say(&format!("{all:#}"));
    } else {
        show_summary(code == 200, &health, &overview, findings, is_node_down);
        if let Some(state) = encryption::summary(rows(&nodes)) {
            say(&format!("{:<12} {state}", "encryption"));
        }
        show_nodes(rows(&nodes));
        show_bridges(rows(&bridges));
        show_findings(&report);
        if overview["paused_after_restore"] == true {
            say(
                "\nPROMOTED, OR RESTORED FROM A BACKUP: bridges and outgoing deliveries are paused.",
            );
            say("Once the original broker is stopped, run `isthmus resume-outgoing`.");
        }
    }
    let is_serving = code == 200 && health["alarms"].as_array().is_some_and(Vec::is_empty);
    let fails = |check: Threshold| {
        rows(findings).iter().any(|one| check.is_reached_by(one))
            || (is_node_down && matches!(check, Threshold::Warning))
    };
    if is_serving && !args.check.is_some_and(fails) { Ok(()) } else { Err(ManageError::Unwell) }
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn show_summary(
    is_ready: bool,
    health: &Value,
    overview: &Value,
    findings: &Value,
    is_node_down: bool,
) {
    let number = |path: &str| cell(overview.pointer(path).unwrap_or(&Value::Null));
    let alarms = match cell(&health["alarms"]) {
        none if none.is_empty() => "none".to_owned(),
        alarms => format!("{alarms}: publishers are blocked"),
    };
    let in_streams = overview["stream_totals"]["messages"].as_u64().unwrap_or(0);
    let in_queues =
        |field: &str| cell(&overview["queue_totals"][field].as_u64().map(|all| all - in_streams));
    let mut messages = format!(
        "{} ({} ready, {} unacknowledged)",
        in_queues("messages"),
        in_queues("messages_ready"),
        number("/queue_totals/messages_unacknowledged"),
    );
    if in_streams > 0 {
        messages += &format!(", and {in_streams} in streams");
    }
    let count = |severity| rows(findings).iter().filter(|one| one["severity"] == severity).count();
    let verdict = match (count("urgent"), count("warning")) {
        _ if findings.is_null() => "unknown".to_owned(),
        (0, 0) if is_node_down => "a node is down".to_owned(),
        (0, 0) => "ok".to_owned(),
        (urgent, 1) => format!("{urgent} urgent, 1 warning"),
        (urgent, warnings) => format!("{urgent} urgent, {warnings} warnings"),
    };
    let state = if is_ready { "serving clients" } else { "not serving clients" };
    for (what, value) in [
        ("state", format!("{state} ({})", cell(&health["role"]))),
        ("health", verdict),
        ("version", cell(&health["version"])),
        ("running for", uptime(health["uptime_s"].as_u64().unwrap_or(0))),
        ("alarms", alarms),
        ("connections", number("/object_totals/connections")),
        ("queues", number("/object_totals/queues")),
        ("consumers", number("/object_totals/consumers")),
        ("messages", messages),
    ] {
        say(&format!("{what:<12} {value}"));
    }
}

fn show_table(rows: &[Value], columns: &[(&str, &str)]) {
    say(&format!("\n{}", table::text(rows, columns).trim_end()));
}

/// A node without a cluster is covered by the summary.
fn show_nodes(nodes: &[Value]) {
    if nodes.iter().all(|node| node["cluster_role"].is_null()) {
        return;
    }
    let with_state = |node: &Value| {
        let mut row = node.clone();
        row["state"] = match ["running", "mem_alarm", "disk_free_alarm"].map(|is| node[is] == true)
        {
            [false, ..] => "down",
            [_, true, _] => "memory alarm",
            [.., true] => "disk alarm",
            _ => "running",
        }
        .into();
        row
    };
    let columns = [
        ("node", "name"),
        ("role", "cluster_role"),
        ("state", "state"),
        ("lag", "log_entries_behind"),
        ("version", "version"),
    ];
    show_table(&nodes.iter().map(with_state).collect::<Vec<_>>(), &columns);
}

fn show_bridges(bridges: &[Value]) {
    if bridges.is_empty() {
        return;
    }
    let mut first = bridges.to_vec();
    first.sort_by_key(|bridge| bridge["state"] == "running" || bridge["state"] == "idle");
    first.truncate(BRIDGES_MAX);
    for bridge in &mut first {
        let in_flight = bridge["in_flight"].as_u64().unwrap_or(0);
        bridge["backlog"] = bridge["backlog"].as_u64().map(|backlog| backlog + in_flight).into();
    }
    let columns = [
        ("bridge", "name"),
        ("vhost", "vhost"),
        ("state", "state"),
        ("backlog", "backlog"),
        ("rate/s", "rate"),
    ];
    show_table(&first, &columns);
    if bridges.len() > BRIDGES_MAX {
        say(&format!("and {} more: see `isthmus bridges`", bridges.len() - BRIDGES_MAX));
    }
}

fn show_findings(report: &Value) {
    for finding in rows(&report["findings"]) {
        let vhost = &finding["about"]["vhost"];
        let place = if vhost.is_null() || vhost == "/" {
            String::new()
        } else {
            format!(" (virtual host {})", cell(vhost))
        };
        let severity = cell(&finding["severity"]).to_uppercase();
        say(&format!("\n{severity:<8} {}{place}", cell(&finding["title"])));
        for field in ["reason", "advice"] {
            say(&format!("{:<8} {}", "", cell(&finding[field])));
        }
    }
    if let Some(omitted @ 1..) = report["omitted"].as_u64() {
        say(&format!("\nand {omitted} more of the same kinds"));
    }
}
