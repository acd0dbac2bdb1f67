//! `isthmus queries`

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use isthmus_api::common::Object;
use isthmus_api::queries::{
    PutQuery, QueryCheck, QueryColumn, QueryEndpoint, QueryInput, QueryOutput, QueryPreview,
    QueryPreviewPage, QuerySemantics, QuerySql, QueryState, QueryStatus, QueryWarning, QueryWorker,
};
use isthmus_api::units::ByteSize;
use serde_json::{Value, json};

use super::json_file::read_text;
use super::keys::time_ago;
use super::table::{cell, printable, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::complain;
use crate::conditions::{IF_ABSENT, IF_EXISTS, with_query};
use crate::trash::Deletion;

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
    Create {
        #[command(flatten)]
        query: Definition,
        /// Replace the query if it exists
        #[arg(long)]
        replace: bool,
    },
    /// Update a query's SQL and settings
    Update(Definition),
    /// Check SQL, and list what it reads and writes; exits with 1 if it is invalid or a table is missing
    Check(Script),
    /// Run SQL and print its results as JSON lines, without writing them
    Preview {
        #[command(flatten)]
        script: Script,
        /// Stop after this many rows
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
    },
    /// Stop a query until it is resumed
    Pause(Named),
    /// Resume a paused query, or retry a failed one now
    Resume(Named),
    /// Delete a query with its state
    Delete {
        /// The query
        name: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// List the connected SQL workers
    Workers,
}

#[derive(Debug, Args)]
struct Named {
    /// The query
    name: String,
}

#[derive(Debug, Args)]
struct Script {
    /// A file with the SQL, or - for standard input
    file: PathBuf,
    /// How the SQL is evaluated; can only be flink, which is the default
    #[arg(long)]
    semantics: Option<QuerySemantics>,
}

impl Script {
    fn read(&self) -> Result<QuerySql, ManageError> {
        Ok(QuerySql { sql: read_text(&self.file)?, semantics: self.semantics })
    }
}

#[derive(Debug, Args)]
struct Definition {
    /// The query
    name: String,
    #[command(flatten)]
    script: Script,
    /// The memory limit, such as 512MiB; by default the broker's sql.memory_limit
    #[arg(long, value_name = "SIZE")]
    memory_limit: Option<ByteSize>,
    /// Run it with this user's permissions; for administrators
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Allow the change to discard open windows and joins, or the position in a stream
    #[arg(long)]
    discard_state: bool,
    /// Allow the change to discard unread messages and unwritten results
    #[arg(long)]
    discard_backlog: bool,
    /// Do not start it
    #[arg(long)]
    paused: bool,
}

pub(super) fn run(broker: &Broker, args: &QueriesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/queries/{vhost}/{}", segment(name));
    let act = |name, action| {
        let done = broker.post(&format!("{}/{action}", path(name)), &Object::new());
        done.map(|()| say(&format!("query {name} {action}d")))
    };
    match args.command.as_ref().unwrap_or(&QueriesCommand::List) {
        QueriesCommand::List => {
            let within = args.vhost.as_ref().map(|_| format!("/{vhost}")).unwrap_or_default();
            list(broker, &format!("/api/queries{within}"))
        }
        QueriesCommand::Show(Named { name }) => broker.get(&path(name)).map(|it| show(broker, &it)),
        QueriesCommand::Create { query, replace } => {
            put(broker, &path(&query.name), query, *replace)
        }
        QueriesCommand::Update(query) => {
            broker.require(&path(&query.name))?;
            put(broker, &path(&query.name), query, true)
        }
        QueriesCommand::Check(script) => check(broker, &vhost, script),
        QueriesCommand::Preview { script, rows } => preview(broker, &vhost, script, *rows),
        QueriesCommand::Pause(Named { name }) => act(name, "pause"),
        QueriesCommand::Resume(Named { name }) => act(name, "resume"),
        QueriesCommand::Delete { name, deletion } => {
            deletion
                .confirm
                .ask(broker, &format!("Delete query '{name}' with its state and backlog"))?;
            broker
                .delete(&deletion.permanent.path(&path(name)))
                .map(|()| say(&format!("query {name} deleted")))
        }
        QueriesCommand::Workers => workers(broker),
    }
}

fn list(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let queries = broker.get::<Vec<QueryStatus>>(path)?;
    let text = table!(queries, |query| {
        "vhost" => query.vhost,
        "name" => query.name,
        "state" => query.state,
        "worker" => query.worker,
        "lag" => query.lag,
        "read" => query.counts.read,
        "written" => query.counts.written,
        "error" => query.error.as_ref().map(|error| &error.message),
    });
    broker.show(&queries, &text);
    Ok(())
}

fn workers(broker: &Broker) -> Result<(), ManageError> {
    let workers = broker.get::<Vec<QueryWorker>>("/api/query-workers")?;
    let text = table!(workers, |worker| {
        "name" => worker.name,
        "user" => worker.user,
        "local" => worker.is_local,
        "queries" => worker.queries,
        "max" => worker.queries_max,
    });
    broker.show(&workers, &text);
    Ok(())
}

fn put(broker: &Broker, path: &str, args: &Definition, replace: bool) -> Result<(), ManageError> {
    let QuerySql { sql, semantics } = args.script.read()?;
    let body = PutQuery {
        sql,
        semantics,
        memory_limit_bytes: args.memory_limit.map(|size| size.0),
        owner: args.owner.clone(),
        discard_state: args.discard_state,
        discard_backlog: args.discard_backlog,
        paused: args.paused.then_some(true),
    };
    let exists = broker.api.answer("GET", path, None)?.0 == 200;
    if exists && !replace {
        let why = format!(
            "query '{}' exists; use `isthmus queries update`, or add --replace",
            printable(&args.name)
        );
        return Err(ManageError::Usage(why));
    }
    let path = with_query(path, [if exists { IF_EXISTS } else { IF_ABSENT }]);
    let reply = broker.put_for::<Option<QueryWarning>>(&path, &body)?;
    say(&format!("query {} {}", args.name, if exists { "replaced" } else { "created" }));
    if let Some(QueryWarning { warning }) = &reply.body {
        complain(&printable(warning));
    }
    Ok(())
}

fn show_tables<'a>(inputs: impl Iterator<Item = &'a QueryInput>, outputs: &[QueryOutput]) {
    let line = |label: &str, endpoint: &QueryEndpoint| {
        say(&format!("{label:16} {} {}", cell(&endpoint.connector), cell(&endpoint.name)));
    };
    inputs.for_each(|input| line("reads", &input.source));
    outputs.iter().flat_map(|output| &output.target).for_each(|target| line("writes", target));
}

fn show(broker: &Broker, query: &Reply<QueryStatus>) {
    if broker.json {
        return say(&format!("{:#}", query.json));
    }
    let line = |label: &str, text: String| say(&format!("{label:16} {text}"));
    line("vhost", cell(&query.vhost));
    line("name", cell(&query.name));
    line("state", cell(&query.state));
    line("owner", cell(&query.owner));
    line("worker", cell(&query.worker));
    line("restarts", cell(&query.restarts));
    line("lag", cell(&query.lag));
    line("overtaken", cell(&query.overtaken));
    let label = if query.state == QueryState::Paused { "reason" } else { "error" };
    line(label, cell(&query.error.as_ref().map(|error| &error.message)));
    line("watermark", cell(&query.watermark_ms.and_then(time_ago)));
    if let Some(stall) = &query.watermark_held_by {
        line("held back by", printable(&stall.to_string()));
    }
    line("last commit", cell(&query.last_commit_ms.and_then(time_ago)));
    line("state size", ByteSize::rounded(query.state_bytes));
    line("memory", ByteSize::rounded(query.memory_bytes));
    line("memory limit", ByteSize::rounded(query.memory_limit_bytes));
    for (label, count) in query.counts.by_result() {
        line(label, count.to_string());
    }
    show_tables(query.inputs.iter().map(|status| &status.input), &query.outputs);
    line("rejected records", cell(&query.rejected_stream));
    say("");
    for line in query.sql.lines() {
        say(&printable(&line.replace('\t', "    ")));
    }
}

fn check(broker: &Broker, vhost: &str, script: &Script) -> Result<(), ManageError> {
    let body = script.read()?;
    let plan = broker.post_for::<QueryCheck>(&format!("/api/query-checks/{vhost}"), &body)?;
    if broker.json {
        say(&format!("{:#}", plan.json));
    } else {
        show_tables(plan.inputs.iter(), &plan.outputs);
    }
    plan.warning.as_ref().map_or(Ok(()), |warning| Err(ManageError::Usage(cell(warning))))
}

fn preview(broker: &Broker, vhost: &str, script: &Script, rows: u64) -> Result<(), ManageError> {
    let previews = format!("/api/query-previews/{vhost}");
    let started = broker.post_for::<QueryPreview>(&previews, &script.read()?)?;
    let path = format!("{previews}/{}", segment(&started.id));
    let result = follow(broker, &path, &started.outputs, rows);
    // It would also end by itself.
    broker.delete(&path).ok();
    result
}

/// Prints results to standard output, and rejected records to standard error.
fn follow(
    broker: &Broker,
    path: &str,
    outputs: &[QueryOutput],
    mut left: u64,
) -> Result<(), ManageError> {
    let mut after = 0;
    loop {
        let page = broker.get::<QueryPreviewPage>(&format!("{path}?after={after}"))?;
        let skipped = page.next.saturating_sub(after + page.rows.len() as u64);
        if skipped > 0 {
            complain(&format!("skipped {skipped} rows: a preview keeps only the latest"));
        }
        for row in &page.rows {
            let Some(output) = row.output else {
                complain(&format!("rejected: {}", cell(&row.row)));
                continue;
            };
            let columns = outputs.get(output).map_or(&[][..], |output| &output.columns);
            say(&in_order(&row.row, columns));
            left -= 1;
            if left == 0 {
                return Ok(());
            }
        }
        match page.state {
            QueryState::Running => after = page.next,
            QueryState::Finished => return Ok(()),
            _ => return Err(ManageError::Usage(cell(&page.body.error.map(|error| error.message)))),
        }
        std::thread::sleep(PREVIEW_EVERY);
    }
}

/// The JSON of a row, with its fields in the order of the columns.
fn in_order(row: &Value, columns: &[QueryColumn]) -> String {
    let place = |name: &str| columns.iter().position(|column| column.name == name);
    let mut fields = Vec::from_iter(row.as_object().into_iter().flatten());
    fields.sort_by_key(|(name, _)| place(name));
    let fields = fields.iter().map(|(name, value)| format!("{}:{value}", json!(name)));
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}
