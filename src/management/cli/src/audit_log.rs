//! The audit log.

use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use isthmus_api::audit_log::{AuditChange, AuditEntry, AuditLogStatus};
use isthmus_api::definitions::ImportReport;
use isthmus_api::units::{ByteSize, TimeSpan};
use isthmus_model::unix_ms;
use serde_json::json;

use super::{Broker, ManageError, Target};
use crate::api_client::Reply;
use crate::confirm::counted;
use crate::streams::time_text;
use crate::table::{printable, table};

const PATH: &str = "/api/activity";

#[derive(Debug, Args)]
pub struct AuditLogArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<AuditLogCommand>,
}

#[derive(Debug, Subcommand)]
enum AuditLogCommand {
    /// List entries, newest first
    List(Selection),
    /// Show the changes of an entry
    Show {
        /// The entry's ID
        id: u64,
    },
    /// Restore the definitions that an entry has deleted within the last hour
    Restore {
        /// The entry's ID
        id: u64,
    },
    /// Show the size and limits, and how many entries were not stored
    Status,
}

#[derive(Debug, Default, Args)]
struct Selection {
    /// Only entries of this age or newer, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = crate::units::duration)]
    since: Option<Duration>,
    /// Only entries whose user, address or changes contain this text
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// The maximum number of entries
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

impl Selection {
    fn matches(&self, entry: &AuditEntry) -> bool {
        let age = Duration::from_millis(unix_ms(SystemTime::now()).saturating_sub(entry.timestamp));
        let wanted = self.filter.as_deref().unwrap_or_default().to_lowercase();
        let author = [entry.user.clone(), entry.address.clone()];
        let mut texts = author.into_iter().chain(entry.changes.iter().map(describe));
        self.since.is_none_or(|since| age <= since)
            && texts.any(|text| text.to_lowercase().contains(&wanted))
    }
}

fn describe(change: &AuditChange) -> String {
    let AuditChange { kind, vhost, name, messages, .. } = change;
    let place = if vhost.is_empty() { String::new() } else { format!(" in {vhost}") };
    let verb = change.verb();
    match messages.map(|count| counted(count, "message")) {
        Some(messages) if kind == "messages" => format!("{verb} {messages} of queue {name}{place}"),
        Some(messages) => format!("{verb} {kind} {name}{place} with {messages}"),
        None => format!("{verb} {kind} {name}{place}"),
    }
}

pub(super) fn run(broker: &Broker, args: &AuditLogArgs) -> Result<(), ManageError> {
    match &args.command {
        None => list(broker, &Selection::default()),
        Some(AuditLogCommand::List(selection)) => list(broker, selection),
        Some(AuditLogCommand::Show { id }) => show(broker, *id),
        Some(AuditLogCommand::Restore { id }) => restore(broker, *id),
        Some(AuditLogCommand::Status) => status(broker),
    }
}

fn list(broker: &Broker, selection: &Selection) -> Result<(), ManageError> {
    let mut entries = broker.get_rows::<AuditEntry>(PATH)?;
    entries.retain(|entry| selection.matches(entry));
    entries.truncate(selection.limit.unwrap_or(usize::MAX));
    let text = table!(entries, |entry| {
        "id" => entry.id,
        "time" => time_text(entry.timestamp),
        "user" => entry.user,
        "address" => entry.address,
        "changes" => entry.changes_count,
        "first change" => entry.changes.first().map(describe),
    });
    broker.show(&Reply { body: (), json: json!(entries) }, &text);
    Ok(())
}

fn show(broker: &Broker, id: u64) -> Result<(), ManageError> {
    let entry = broker.get_rows::<AuditEntry>(PATH)?.into_iter().find(|entry| entry.id == id);
    let entry = entry.ok_or_else(|| {
        ManageError::Usage(format!("no audit log entry {id}; see `isthmus audit-log list`"))
    })?;
    let AuditEntry { timestamp, user, address, protocol, changes, changes_count, .. } = &*entry;
    let mut lines =
        vec![format!("{} by {user} from {address} ({protocol})", time_text(*timestamp))];
    for change in changes {
        lines.push(describe(change));
        lines.extend(change.values.iter().map(|value| format!("  {}", value.describe())));
    }
    if *changes_count > changes.len() {
        lines.push(format!("and {} more", changes_count - changes.len()));
    }
    broker.show(&entry, &Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n"));
    Ok(())
}

fn restore(broker: &Broker, id: u64) -> Result<(), ManageError> {
    let report =
        broker.post_for::<Option<ImportReport>>(&format!("{PATH}/{id}/undo"), &json!({}))?;
    let left_out = Vec::from_iter(report.iter().flat_map(|report| &report.left_out));
    if !broker.json {
        crate::definitions::report(&[], &left_out);
    }
    let others = if left_out.is_empty() { "" } else { " other" };
    broker.show(&report, &format!("the{others} definitions are restored, without messages"));
    Ok(())
}

fn status(broker: &Broker) -> Result<(), ManageError> {
    let status = broker.get::<AuditLogStatus>("/api/activity/status")?;
    let text = table!([&status], |status| {
        "entries" => status.entries,
        "size" => ByteSize::rounded(status.bytes),
        "size limit" => ByteSize(status.bytes_max).to_string(),
        "retention" => TimeSpan::secs(status.retention_seconds).to_string(),
        "pending" => status.pending,
        "evicted" => status.evicted,
        "dropped" => status.dropped,
    });
    broker.show(&status, &text);
    Ok(())
}
