//! `isthmus queries`

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::json_file::read_text;
use super::keys::ago;
use super::table::{cell, printable};
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::complain;
use isthmus_api::units::ByteSize;

/// How often a preview is asked for new rows.
const PREVIEW_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct QueriesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for the list, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<QueriesCommand>,
}

#[derive(Debug, Subcommand)]
enum QueriesCommand {
    /// List queries with their state, lag and last error
    List,
    /// Show a query's status, statistics and SQL
    Show(Named),
    /// Create a query. It runs with your permissions
    Create(Create),
    /// Check SQL, and list what it reads and writes; exits with 1 if it is invalid or a table is missing
    Check {
        /// A file with the SQL, or - for standard input
        file: PathBuf,
    },
    /// Run SQL and print its results as JSON lines, without writing them
    Preview {
        /// A file with the SQL, or - for standard input
        file: PathBuf,
        /// Stop after this many rows
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
    },
    /// Stop a query until it is resumed
    Pause(Named),
    /// Resume a paused query, or retry a failed one now
    Resume(Named),
    /// Delete a query with its state
    Delete(Named),
    /// List the connected SQL workers
    Workers,
}

#[derive(Debug, Args)]
struct Named {
    /// The query
    name: String,
}

#[derive(Debug, Args)]
struct Create {
    /// The query
    name: String,
    /// A file with the SQL, or - for standard input
    file: PathBuf,
    /// The memory limit, such as 512MiB; by default the broker's sql.memory_limit
    #[arg(long, value_name = "SIZE")]
    memory_limit: Option<ByteSize>,
    /// Run it with this user's permissions; for administrators
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Replace the query if it exists
    #[arg(long)]
    replace: bool,
    /// Allow changed SQL to discard open windows and joins
    #[arg(long)]
    discard_state: bool,
    /// Do not start it
    #[arg(long)]
    paused: bool,
}

const COLUMNS: [(&str, &str); 8] = [
    ("vhost", "vhost"),
    ("name", "name"),
    ("state", "state"),
    ("worker", "worker"),
    ("lag", "lag"),
    ("read", "counts.read"),
    ("written", "counts.written"),
    ("error", "error.message"),
];

const WORKER_COLUMNS: [(&str, &str); 5] = [
    ("name", "name"),
    ("user", "user"),
    ("local", "is_local"),
    ("queries", "queries"),
    ("max", "queries_max"),
];

pub(super) fn run(broker: &Broker, args: &QueriesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/queries/{vhost}/{}", segment(name));
    let act = |name, action| {
        let done = broker.old_post(&format!("{}/{action}", path(name)), &json!({}));
        done.map(|_| say(&format!("query {name} {action}d")))
    };
    match args.command.as_ref().unwrap_or(&QueriesCommand::List) {
        QueriesCommand::List => {
            let within = args.vhost.as_ref().map(|_| format!("/{vhost}")).unwrap_or_default();
            broker
                .old_get(&format!("/api/queries{within}"))
                .map(|list| broker.old_show(&list, &COLUMNS))
        }
        QueriesCommand::Show(Named { name }) => {
            broker.old_get(&path(name)).map(|it| show(broker, &it))
        }
        QueriesCommand::Create(args) => create(broker, &path(&args.name), args),
        QueriesCommand::Check { file } => check(broker, &vhost, file),
        QueriesCommand::Preview { file, rows } => preview(broker, &vhost, file, *rows),
        QueriesCommand::Pause(Named { name }) => act(name, "pause"),
        QueriesCommand::Resume(Named { name }) => act(name, "resume"),
        QueriesCommand::Delete(Named { name }) => {
            broker.delete(&path(name)).map(|()| say(&format!("query {name} deleted")))
        }
        QueriesCommand::Workers => {
            broker.old_get("/api/query-workers").map(|list| broker.old_show(&list, &WORKER_COLUMNS))
        }
    }
}

fn create(broker: &Broker, path: &str, args: &Create) -> Result<(), ManageError> {
    let body = json!({
        "sql": read_text(&args.file)?,
        "memory_limit_bytes": args.memory_limit.map(|size| size.0),
        "owner": args.owner,
        "discard_state": args.discard_state,
        "paused": args.paused.then_some(true),
    });
    let exists = broker.api.answer("GET", path, None)?.0 == 200;
    if exists && !args.replace {
        let why = format!("query '{}' exists; add --replace to change it", printable(&args.name));
        return Err(ManageError::Usage(why));
    }
    broker.old_put(path, &body)?;
    say(&format!("query {} {}", args.name, if exists { "replaced" } else { "created" }));
    Ok(())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Prints the inputs and outputs of a plan or a query.
fn show_tables(plan: &Value) {
    for (label, list, field) in [("reads", "inputs", "source"), ("writes", "outputs", "target")] {
        let endpoints = items(&plan[list]).iter().map(|table| &table[field]);
        for endpoint in endpoints.filter(|endpoint| !endpoint.is_null()) {
            say(&format!(
                "{label:16} {} {}",
                cell(&endpoint["connector"]),
                cell(&endpoint["name"])
            ));
        }
    }
}

fn show(broker: &Broker, query: &Value) {
    if broker.json {
        return say(&format!("{query:#}"));
    }
    let line = |label: &str, value: &Value| say(&format!("{label:16} {}", cell(value)));
    let size = |field: &str| query[field].as_u64().map(ByteSize::rounded).into();
    for field in ["vhost", "name", "state", "owner", "worker", "restarts", "lag"] {
        line(field, &query[field]);
    }
    line("error", &query["error"]["message"]);
    line("watermark", &ago(&query["watermark_ms"]));
    line("last commit", &ago(&query["last_commit_ms"]));
    line("state size", &size("state_bytes"));
    line("memory", &size("memory_bytes"));
    line("memory limit", &size("memory_limit_bytes"));
    for count in ["read", "written", "late", "unreadable", "failed", "missed"] {
        line(count, &query["counts"][count]);
    }
    show_tables(query);
    line("rejected records", &query["rejected_stream"]);
    say("");
    for line in query["sql"].as_str().unwrap_or_default().lines() {
        say(&printable(&line.replace('\t', "    ")));
    }
}

fn check(broker: &Broker, vhost: &str, file: &Path) -> Result<(), ManageError> {
    let body = json!({ "sql": read_text(file)? });
    let plan = broker.old_post(&format!("/api/query-checks/{vhost}"), &body)?;
    if broker.json {
        say(&format!("{plan:#}"));
    } else {
        show_tables(&plan);
    }
    plan.get("warning").map_or(Ok(()), |warning| Err(ManageError::Usage(cell(warning))))
}

fn preview(broker: &Broker, vhost: &str, file: &Path, rows: u64) -> Result<(), ManageError> {
    let previews = format!("/api/query-previews/{vhost}");
    let started = broker.old_post(&previews, &json!({ "sql": read_text(file)? }))?;
    let path = format!("{previews}/{}", segment(started["id"].as_str().unwrap_or_default()));
    let result = follow(broker, &path, &started["outputs"], rows);
    // It would also end by itself.
    broker.delete(&path).ok();
    result
}

/// Prints results to standard output, and rejected records to standard error.
fn follow(broker: &Broker, path: &str, outputs: &Value, mut left: u64) -> Result<(), ManageError> {
    let mut after = 0;
    loop {
        let page = broker.old_get(&format!("{path}?after={after}"))?;
        let next = page["next"].as_u64().unwrap_or(after);
        let skipped = next.saturating_sub(after + items(&page["rows"]).len() as u64);
        if skipped > 0 {
            complain(&format!("skipped {skipped} rows: a preview keeps only the latest"));
        }
        for row in items(&page["rows"]) {
            let Some(output) = row["output"].as_u64() else {
                complain(&format!("rejected: {}", cell(&row["row"])));
                continue;
            };
            say(&in_order(&row["row"], items(&outputs[output as usize]["columns"])));
            left -= 1;
            if left == 0 {
                return Ok(());
            }
        }
        match page["state"].as_str() {
            Some("running") => after = next,
            Some("finished") => return Ok(()),
            _ => return Err(ManageError::Usage(cell(&page["error"]["message"]))),
        }
        std::thread::sleep(PREVIEW_EVERY);
    }
}

/// The JSON of a row, with its fields in the order of the columns.
fn in_order(row: &Value, columns: &[Value]) -> String {
    let place = |name: &str| columns.iter().position(|column| column["name"] == name);
    let mut fields = Vec::from_iter(row.as_object().into_iter().flatten());
    fields.sort_by_key(|(name, _)| place(name));
    let fields = fields.iter().map(|(name, value)| format!("{}:{value}", json!(name)));
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}
